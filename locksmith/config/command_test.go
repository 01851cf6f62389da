package config

import (
	"fmt"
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

// readEverywhere gives a command, as a YAML list, to each place that takes one. It returns the errors by place.
func readEverywhere(t *testing.T, list string) map[string]error {
	errs := map[string]error{}
	_, errs["--check"] = ParseCommand(list)
	_, _, errs["stored check"] = ParseCheck(list)

	for setting, form := range map[string]string{
		"blockers.commands": "[%s]", "health.exec": "[%s]", "hooks.before": "[%s]", "hooks.after": "[%s]",
		"triggers.sentinel_command": "%s", "reboot.command": "%s",
	} {
		value := fmt.Sprintf(form, list)
		file := strings.Replace(setting, ".", ":\n  ", 1) + ": " + value
		_, errs[setting+" in a file"] = Load(Input{Root: tree(t, map[string]string{etc: file})})
		_, errs[setting+" in a variable"] = Load(Input{Root: t.TempDir(), Environ: []string{Variable(setting) + "=" + value}})
		_, errs[setting+" in a flag"] = Load(Input{Root: t.TempDir(), Flags: []Override{{setting, value, "--set"}}})
	}
	return errs
}

func TestCommandRunsAsWrittenOrIsRefused(t *testing.T) {
	const quote, join = "quote a value that begins with an exclamation mark", "write the whole script as one argument"
	for list, want := range map[string]string{
		`[sh, -c, ! test -e /run/backup]`:   quote,
		`[sh, -c, ! "test -e /run/backup"]`: quote,
		`[test, ! -e, /run/backup]`:         quote,
		`[test, !, -e, /run/backup]`:        quote,
		`[! test, -e, /run/backup]`:         quote,

		`[sh, -c, systemctl, is-active, x]`:                           join,
		`[/bin/dash, -ec, systemctl, is-active, x]`:                   join,
		`[bash, --norc, -euo, pipefail, -c, systemctl, is-active, x]`: join,
		`[bash, -c, -e, --, systemctl, is-active, x]`:                 join,
		`[/usr/bin/env, -i, A=b, bash, -lc, systemctl, is-active, x]`: join,
		`[sh, -c, echo drain a,b | nc lb 9]`:                          join,
		`[su, -s, /bin/sh, -c, "drain now", -, app]`:                  "",
		`[timeout, 5, busybox, sh, -c, systemctl, is-active, x]`:      join,

		`[sh, -c, "! test -e /run/backup"]`:          "",
		`[sh, -c, test ! -e /run/backup]`:            "",
		`[test, '!', -e, /run/backup]`:               "",
		`[sh, -c, "systemctl is-active x", name]`:    "",
		`[sh, -c, 'systemctl is-active "$1"', -, x]`: "",
		`[bash, -o, pipefail, -c, "a | b"]`:          "",
		`[bash, --norc, /check, -c, a, b, c]`:        "",
		`[grep, -c, a, b, c]`:                        "",
	} {
		for place, err := range readEverywhere(t, list) {
			if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s as %s: the error is %v, want %q", list, place, err, want)
			}
		}
	}
}

func TestSplitScriptInALine(t *testing.T) {
	const line = "sh -c systemctl is-active x"
	_, _, ofCheck := ParseCheck(line)
	_, ofVariable := Load(Input{Root: t.TempDir(), Environ: []string{"LOCKSMITHD_TRIGGERS_SENTINEL_COMMAND=" + line}})
	for _, err := range []error{ofCheck, ofVariable} {
		if err == nil || !strings.Contains(err.Error(), "write the whole script as one argument") {
			t.Errorf("the error is %v, want a refusal", err)
		}
	}
}

func TestExclamationMarkInBlockStyle(t *testing.T) {
	const start = "# Careful!\r\nblockers:\n  commands:\n    - - sh\n      - -c\n      - "
	_, err := Load(Input{Root: tree(t, map[string]string{etc: start + "! test -e /run/backup\n"})})
	if err == nil || !strings.Contains(err.Error(), "locksmithd.yaml:6: tags are not allowed") {
		t.Errorf("the error is %v, want a refusal of line 6", err)
	}

	l := load(t, Input{Root: tree(t, map[string]string{etc: start + "|-\n        ! test -e /run/backup\n"})})
	if got := l.Config.Blockers.Commands[0][2]; got != "! test -e /run/backup" {
		t.Errorf("the script is %q, want it with its exclamation mark", got)
	}
}
