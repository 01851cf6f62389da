package config

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// TestOrdinarySpellings: each file means the same as one in the spellings of the manual.
func TestOrdinarySpellings(t *testing.T) {
	const prometheus = "blockers: {prometheus: {url: 'http://p:9090', only: "
	for typed, plain := range map[string]string{
		"blockers: {min_uptime: 1w}":                         "blockers: {min_uptime: 168h}",
		"poll: 10 min\nmachine: {stage: 010}":                "poll: 10m\nmachine: {stage: 10}",
		"triggers: {dnf: 1}":                                 "triggers: {dnf: true}",
		"health: {units: [nginx, php8.2-fpm]}":               "health: {units: [nginx.service, php8.2-fpm.service]}",
		"rollouts:\n  restart: nginx, a.socket":              "rollouts: {restart: [nginx.service, a.socket]}",
		"store: {endpoints: 'http://a:1 http://b:2'}":        "store: {endpoints: [http://a:1, http://b:2]}",
		"windows: [{days: mon-fri, start: 2am, length: 1d}]": "windows: [{days: [mon-fri], start: 2am, length: 24h}]",
		prometheus + "[DiskFull, NodeDown]}}":                prometheus + "DiskFull|NodeDown}}",
	} {
		got, want := load(t, Input{Root: tree(t, map[string]string{etc: typed})}), load(t, Input{Root: tree(t, map[string]string{etc: plain})})
		if !reflect.DeepEqual(got.Config, want.Config) || len(got.Warnings) > 0 {
			t.Errorf("%s:\ngot  %+v, %q\nwant %+v", typed, got.Config, got.Warnings, want.Config)
		}
	}
}

// TestDoubtfulTexts: a name keeps its meaning, and a warning says what is wrong with it.
func TestDoubtfulTexts(t *testing.T) {
	for line, want := range map[string]string{
		"LOCKSMITHD_GROUP=db  # databases":                                                         `:1: machine.group: "db  # databases" has a comment`,
		"LOCKSMITHD_GROUP=“db”":                                                                    `machine.group: "“db”" has quotes`,
		"LOCKSMITHD_REBOOT_COMMAND=kexec # fast":                                                   "reboot.command: no shell reads it",
		`LOCKSMITHD_WINDOWS=[{start: "02:00", length: 3h, zone: EST}]`:                             "America/New_York",
		"LOCKSMITHD_SENTINEL_FILE=/run/reboot*":                                                    "not a pattern",
		`LOCKSMITHD_REBOOT_COMMAND=shutdown -r now "update"`:                                       "needs a shell",
		"LOCKSMITHD_REBOOT_COMMAND=restart && logger done":                                         "needs a shell",
		"LOCKSMITHD_TRIGGERS_SENTINEL_COMMAND=outdated >/dev/null":                                 "needs a shell",
		`LOCKSMITHD_HOOKS_BEFORE=[[drain, "|", logger]]`:                                           `hooks.before[0]: "|" needs a shell`,
		`LOCKSMITHD_HEALTH_EXEC=[[probe, "2>&1"]]`:                                                 `health.exec[0]: "2>&1" needs a shell`,
		"STRATEGY=off\nLOCKSMITHCTL_GROUP=db":                                                      ":1: STRATEGY is no setting: write LOCKSMITHD_STRATEGY",
		"LOCKSMITH_GROUP=db":                                                                       "write LOCKSMITHD_GROUP",
		"LOCKSMITHD_GROPU db":                                                                      ":1: the line is ignored",
		"LOCKSMITHD_ZONE=${RACK}":                                                                  `machine.zone: "${RACK}" has a variable`,
		"LOCKSMITHD_SENTINEL_FILE=/run/{{ name }}":                                                 `triggers.sentinel_file: "/run/{{ name }}" has a variable`,
		"LOCKSMITHD_BLOCKERS_PROMETHEUS_URL=http://p:1\nLOCKSMITHD_BLOCKERS_PROMETHEUS_ONLY=Node*": "can mean (Node*) or Node.*",
	} {
		l := load(t, Input{Root: tree(t, map[string]string{unitVariables: line})})
		if len(l.Warnings) != 1 || !strings.Contains(l.Warnings[0], want) {
			t.Errorf("%s: the warnings are %q, want %q", line, l.Warnings, want)
		}
	}
}

func TestMisreadAndIgnoredSettingsAreNamed(t *testing.T) {
	token := filepath.Join(tree(t, map[string]string{"token": "s3cret # ops\n"}), "token")
	for _, c := range [][2]string{
		{"rollouts: {restart: true}", `:1: rollouts.restart: true is read as the name "true.service"`},
		{"rollouts: {restart: [ceph-mon@]}", "is a template"},
		{"health: {units: all}", "health.units: all is read as"},
		{"kubernetes: {blocking_pods: [yes]}", "kubernetes.blocking_pods: yes is read as"},
		{"machine: {store_member: false}", "turns nothing on or off"},
		{"blockers: {prometheus: {url: 'http://p', only: all}}", "turns nothing on or off"},
		{"blockers: {prometheus: {url: 'http://a:s3cret@p/ # ops'}}", "blockers.prometheus.url: a space"},
		{"blockers: {prometheus: {url: 'http://p', token_file: " + token + "}}", "several words"},
		{"health: {http: [{url: 'http://p/#/health'}]}", "health.http[0].url: # and what follows are not sent"},
		{"health: {http: [{url: 'http://p', ca_file: /ca}]}", ":1: health.http[0].ca_file has no effect"},
		{"machine: {id: a, id_file: /id}", "machine.id_file has no effect"},
		{"strategy: reboot\nmachine: {stage: 1}", ":2: machine.stage has no effect"},
		{"blockers: {users: {block: false, grace: 1h}}", "blockers.users.grace has no effect"},
		{"blockers: {users: {grace: 0s, message: bye}}", "blockers.users.message has no effect"},
		{"rollouts: {without_users: true}", "rollouts.without_users has no effect"},
	} {
		l := load(t, Input{Root: tree(t, map[string]string{etc: c[0]})})
		if len(l.Warnings) != 1 || !strings.Contains(l.Warnings[0], c[1]) || strings.Contains(l.Warnings[0], "s3cret") {
			t.Errorf("%s: the warnings are %q, want %q", c[0], l.Warnings, c[1])
		}
	}
}

func TestDoubtfulURLFile(t *testing.T) {
	for _, c := range []struct{ end, path, warning string }{
		{"\r\n# ops\r\n", "/s3cret", ""},
		{" # ops\n", "/s3cret", "notify.url_file: # and what follows are ignored"},
		{"\t#ops", "/s3cret", "ignored as a comment"},
		{" (ops)", "/s3cret (ops)", "a space"},
		{"/${KEY}", "/s3cret/${KEY}", "a variable"},
		{"\nhttp://b/s3cret", "/s3cret", "only the first line"},
	} {
		file := filepath.Join(t.TempDir(), "webhook")
		if err := os.WriteFile(file, []byte("http://a/s3cret"+c.end), 0o600); err != nil {
			t.Fatal(err)
		}
		l := load(t, Input{Root: tree(t, map[string]string{etc: "notify: {format: json, url_file: " + file + "}"})})
		if u, err := l.Config.Notify.ReadURL(); err != nil || u.Path != c.path {
			t.Errorf("%q: the URL is %v, %v; want the path %s", c.end, u, err, c.path)
		}
		if said := strings.Join(l.Warnings, "\n"); !strings.Contains(said, c.warning) || c.warning == "" && said != "" || strings.Contains(said, "s3cret") {
			t.Errorf("%q: the warnings are %q, want %q", c.end, said, c.warning)
		}
	}
}
