package config

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// TestDroppedLists replaces each list of the settings from each kind of source.
func TestDroppedLists(t *testing.T) {
	const base = `kubernetes: {drain: true}
blockers: {prometheus: {url: "http://localhost"}, alertmanager: {url: "http://localhost"}}
`
	special := map[string][2]string{
		"store.endpoints":        {"a:1", "b:1"},
		"health.tcp":             {"a:1", "b:1"},
		"health.http":            {"{url: 'http://a'}", "{url: 'http://b'}"},
		"windows":                {"{start: 2am, length: 1h}", "{start: 4am, length: 1h}"},
		"blackouts":              {"{from: 2030-01-01, to: 2030-01-02}", "{from: 2031-01-01, to: 2031-01-02}"},
		"kubernetes.drain_flags": {"--a", "--b"},
		"commands.obey":          {"all", "window"},
		"silence.matchers":       {"a=b", "c=d"},
	}
	refused := []string{
		"hooks.before", "hooks.after", "health.units", "health.http", "health.tcp", "health.exec",
		"blockers.commands", "blockers.prometheus.only", "blockers.alertmanager.only", "kubernetes.blocking_pods",
	}
	names, values := settingsOf(reflect.ValueOf(Config{}), "")
	for i, name := range names {
		if values[i].Kind() != reflect.Slice && !patternSettings().MatchString(name) {
			continue
		}
		entries := cmp.Or(special[name], [2]string{"a", "b"})
		if values[i].Type() == reflect.TypeFor[[][]string]() {
			entries = [2]string{"[a]", "[b]"}
		}
		file := func(list string) string {
			return strings.ReplaceAll(name, ".", ": {") + ": " + list + strings.Repeat("}", strings.Count(name, "."))
		}
		dropped := func(in Input, second, third string) []string {
			in.Root = tree(t, map[string]string{
				etc: base, etc + ".d/1.yaml": file("[" + entries[0] + "]"), etc + ".d/2.yaml": second, etc + ".d/3.yaml": third,
			})
			if name == "silence.matchers" {
				in.Environ = append(in.Environ, "LOCKSMITHD_SILENCE_URL=http://localhost")
			}
			if !slices.Contains(refused, name) {
				return load(t, in).Dropped
			}

			l, err := Load(in)
			if err != nil {
				return strings.Split(err.Error(), "\n")
			}
			if len(l.Dropped) > 0 {
				t.Errorf("%s gets only the warnings %q, want an error", name, l.Dropped)
			}
			return nil
		}
		other := "[" + entries[1] + "]"
		for source, got := range map[string][]string{
			"2.yaml:1":     dropped(Input{}, file(other), ""),
			Variable(name): dropped(Input{Environ: []string{Variable(name) + "=" + other}}, "", ""),
			"--set":        dropped(Input{Flags: []Override{{name, other, "--set"}}}, "", ""),
		} {
			earlier, later := "1.yaml:1 is dropped", source+" replaces"
			if slices.Contains(refused, name) {
				earlier, later = "1.yaml:1 sets", source+": "+name+": it would drop"
			}
			if len(got) != 1 || !strings.Contains(got[0], earlier) || !strings.Contains(got[0], later) {
				t.Errorf("%s, replaced by %s: %q, want one message with both places", name, source, got)
			}
		}
		both := file("[" + entries[1] + ", " + entries[0] + "]")
		if got := dropped(Input{}, file(other), both); len(got) > 0 && !strings.HasSuffix(name, "command") {
			t.Errorf("%s: the last file has all entries, but the warnings are %q", name, got)
		}
	}
}

func TestWindowOfCoreOSDropsOthers(t *testing.T) {
	root := tree(t, map[string]string{
		etc:                       "windows: [{start: 2am, length: 1h}]",
		"etc/flatcar/update.conf": "REBOOT_WINDOW_START=04:00\nREBOOT_WINDOW_LENGTH=1h\n",
	})
	if got := load(t, Input{Root: root}).Warnings; len(got) != 1 || !strings.Contains(got[0], "update.conf:1 replaces") {
		t.Errorf("the warnings are %q, want one about update.conf", got)
	}
}

func TestFlagWinsOverExclusiveVariables(t *testing.T) {
	l := load(t, Input{
		Root:    t.TempDir(),
		Environ: []string{"LOCKSMITHD_ETCD_USERNAME=bob", "LOCKSMITHD_STORE_SECRET_FILE=/secret"},
		Flags:   []Override{{"store.credentials", "/alice", "--set"}},
	})
	if s := l.Config.Store; s.Credentials != "/alice" || s.Username != "" || s.SecretFile != "" || len(l.Warnings) != 2 {
		t.Errorf("the store is %+v with the warnings %q, want only the folder, and two warnings", s, l.Warnings)
	}
}

func TestDroppedSingleEntries(t *testing.T) {
	for _, file := range []string{
		"triggers: {sentinel_file: /%s}",
		"notify: {format: json, url: 'http://%s'}",
		"notify: {format: json, url_file: /%s}",
		"rollouts: {update: %s.service}",
	} {
		for second, want := range map[string]int{"a": 0, "b": 1} {
			root := tree(t, map[string]string{etc: fmt.Sprintf(file, "a"), etc + ".d/2.yaml": fmt.Sprintf(file, second)})
			if got := load(t, Input{Root: root}).Dropped; len(got) != want {
				t.Errorf("%s with a and %s: %q, want %d warnings", file, second, got, want)
			}
		}
	}
}

func TestPlainEndpointsWinOverVariable(t *testing.T) {
	l := load(t, Input{
		Root:    t.TempDir(),
		Environ: []string{"LOCKSMITHD_STORE_CREDENTIALS=/alice"},
		Flags:   []Override{{"store.endpoints", "http://127.0.0.1:1", "--endpoints"}},
	})
	if folder := l.Config.Store.Credentials; folder != "" || len(l.Warnings) != 1 {
		t.Errorf("the folder is %q with the warnings %q, want none, and one warning", folder, l.Warnings)
	}
}

// TestNoSourceDropsAProtection covers the sources and settings that TestDroppedLists does not.
func TestNoSourceDropsAProtection(t *testing.T) {
	const (
		second     = etc + ".d/2.yaml"
		env        = "etc/locksmith/locksmith.env"
		drain      = "hooks: {before: [[drain]]}"
		drainVar   = "LOCKSMITHD_HOOKS_BEFORE=[[drain]]\n"
		tellVar    = "LOCKSMITHD_HOOKS_BEFORE=[[tell]]\n"
		prometheus = "blockers: {prometheus: {url: 'http://a', only: Down}}"
	)
	for name, c := range map[string]struct {
		files     map[string]string
		isRefused bool
	}{
		"an empty list":          {map[string]string{etc: drain, second: "hooks: {before: []}"}, true},
		"a drop-in of a package": {map[string]string{"usr/lib/locksmith/locksmithd.yaml.d/1.yaml": drain, second: "hooks: {before: [[tell]]}"}, true},
		"the unit's file":        {map[string]string{etc: drain, env: tellVar}, true},
		"update.conf":            {map[string]string{etc: drain, "etc/flatcar/update.conf": tellVar}, true},
		"two files of variables": {map[string]string{"etc/flatcar/update.conf": drainVar, env: tellVar}, true},
		"two lines":              {map[string]string{env: drainVar + tellVar}, true},
		"another Prometheus":     {map[string]string{etc: prometheus, second: "blockers: {prometheus: {url: 'http://b'}}"}, true},
		"no Alertmanager":        {map[string]string{etc: "blockers: {alertmanager: {url: 'http://a'}}", second: "blockers: {alertmanager: {url: ''}}"}, true},

		"a line that adds":      {map[string]string{env: drainVar + "LOCKSMITHD_HOOKS_BEFORE=[[tell], [drain]]\n"}, false},
		"all alerts block":      {map[string]string{etc: prometheus, second: "blockers: {prometheus: {only: ''}}"}, false},
		"a file that is hidden": {map[string]string{"usr/lib/locksmith/locksmithd.yaml.d/2.yaml": drain, second: "hooks: {before: [[tell]]}"}, false},
		"a read-only image":     {map[string]string{"usr/share/flatcar/update.conf": drainVar, env: tellVar}, false},
	} {
		_, err := Load(Input{Root: tree(t, c.files)})
		if (err != nil) != c.isRefused || err != nil && !strings.Contains(err.Error(), "it would drop") {
			t.Errorf("%s: the error is %v, want a refusal: %v", name, err, c.isRefused)
		}
	}
}

func TestSecondFileOfAUnitDropsNoCheck(t *testing.T) {
	root := tree(t, map[string]string{
		"etc/locksmith/restart-app.env":         "LOCKSMITHCTL_CHECK=a\n",
		"etc/locksmith/restart-app.service.env": "LOCKSMITHCTL_CHECK=b\n",
	})
	if _, err := ReadRestart(root, "app.service"); err == nil || !strings.Contains(err.Error(), "it would drop") {
		t.Errorf("the error is %v, want a refusal", err)
	}
}
