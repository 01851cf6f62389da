package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestParseCommand(t *testing.T) {
	for text, want := range map[string][]string{
		"":                                nil,
		"curl -fsS http://a/?b=1&c=2;d=3": {"curl", "-fsS", "http://a/?b=1&c=2;d=3"},
		"[ -e /run/ready ]":               {"[", "-e", "/run/ready", "]"},
		`[/bin/sh, -c, "a | grep -q b"]`:  {"/bin/sh", "-c", "a | grep -q b"},
		`[ sleep, 1 ]`:                    {"sleep", "1"},
	} {
		if got, err := ParseCommand(text); err != nil || !slices.Equal(got, want) {
			t.Errorf("ParseCommand(%q) = %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{
		"a | grep b", "a|grep b", "a && b", "a || b", "a; b", "a &", "a >/dev/null", "a 2>&1", "a < b", "test $(a) = b", "test `a` = b",
		`sh -c "a | b"`, `[a, "|", b]`, "[]", "[a, [b]]", "[a", "[a]: b",
	} {
		if got, err := ParseCommand(text); err == nil {
			t.Errorf("ParseCommand(%q) = %q, want an error", text, got)
		}
	}
}

func FuzzParseCommand(f *testing.F) {
	f.Add("a | b")
	f.Add(`[/bin/sh, -c, "a | b"]`)
	f.Fuzz(func(t *testing.T, text string) {
		if argv, err := ParseCommand(text); err == nil && slices.Contains(argv, "|") {
			t.Errorf("ParseCommand(%q) passes a pipe to a program", text)
		}
	})
}

func TestSettingsRefusePipes(t *testing.T) {
	for setting, value := range map[string]string{
		"health.exec": `[[redis-cli, ping, "|", grep, PONG]]`, "blockers.commands": `[[a, "&&", b]]`, "triggers.sentinel_command": "a|b",
		"reboot.command": `sh -c "systemctl reboot"`,
	} {
		_, err := Load(Input{Root: t.TempDir(), Flags: []Override{{setting, value, "--set"}}})
		if err == nil || !strings.Contains(err.Error(), "needs a shell") {
			t.Errorf("%s=%s: %v, want the advice to use a shell", setting, value, err)
		}
	}
}

// TestForReload checks that the copy of the unit's file in the environment does not hide changes of the file.
func TestForReload(t *testing.T) {
	in := Input{Root: t.TempDir(), Environ: []string{"LOCKSMITHD_GROUP=old", "LOCKSMITHD_ZONE=own"}}
	write := func(text string) {
		path := filepath.Join(in.Root, unitVariables)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("LOCKSMITHD_GROUP=old\n")
	in = in.ForReload()
	write("LOCKSMITHD_GROUP=new\n")
	loaded, err := Load(in)
	if err != nil {
		t.Fatal(err)
	}
	if m := loaded.Config.Machine; m.Group != "new" || m.Zone != "own" {
		t.Errorf("group %q and zone %q, want new and own", m.Group, m.Zone)
	}
}

func TestSelectorKeepsItsCommas(t *testing.T) {
	const selector = "app in (a,b),tier=db"
	c, err := Load(Input{Root: t.TempDir(), Flags: []Override{{"kubernetes.blocking_pods", selector, "--set"}}})
	if err != nil {
		t.Fatal(err)
	}
	if got := c.Config.Kubernetes.BlockingPods; len(got) != 1 || got[0] != selector {
		t.Errorf("the selectors are %q, want only %q", got, selector)
	}
}
