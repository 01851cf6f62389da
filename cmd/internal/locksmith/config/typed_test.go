package config

import (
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
