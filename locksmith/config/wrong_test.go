package config

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/recipes/input"
)

// TestWrongSettings: each error names the setting and where it was set.
func TestWrongSettings(t *testing.T) {
	for _, test := range []struct{ file, want string }{
		{"stor: {}", ":1: stor: there is no such setting; valid here: store, machine"},
		{"store:\n  endpoint: http://a:1", ":2: store.endpoint: there is no such setting; valid here: endpoints"},
		{"windows:\n- start: 02:00\n  length: 1h\n  timezone: UTC", ":4: windows[0].timezone: there is no such setting"},
		{"poll: 1s\nstore: {}\npoll: 2s", ":3: poll: it is set twice; the first is in line 1"},
		{"store: {prefix: a, prefix: b}", ":1: store.prefix: it is set twice"},
		{"- poll", ":1: expected settings"},
		{"poll", ":1: expected settings"},
		{"poll: 1s\n---\npoll: 2s", "only one YAML document"},
		{"poll: [", ":1: "},
		{"poll: 5s\nmachine: {zone: B\xfcro}", etc + ": invalid leading UTF-8 octet: save the file as UTF-8, including its comments; line 2: character 18 is not UTF-8"},
		{"poll: 5s\n# B\xfcro", etc + ": invalid leading UTF-8 octet: save the file as UTF-8"},
		{"p\x00o\x00l\x00l\x00", etc + ": control characters are not allowed"},
		{"\tpoll: 1s", etc + ": found character that cannot start any token; line 1: character 1 is a tab (U+0009)"},
		{"poll: 5s\nstrategy: \x01", etc + ": control characters are not allowed; line 2: character 11 is a control character"},
		{"poll:\u00a05s", etc + ":1: character 6 is a no-break space"},
		{"machine:\n  group:\u00a0web", etc + ":2: machine: character 7 is a no-break space"},
		{"poll:\u00a05s\nstrategy: off", "line 1: character 6 is a no-break space"},
		{"health:\n  units:\n    -\u00a0nginx", "health.units: character 2 is a no-break space"},
		{"machine:\n\u00a0 group: web", etc + `:2: "\u00a0 group": character 1 is a no-break space`},
		{"machine:\n  group\u200b: web", etc + `:2: machine."group\u200b": character 6 is a zero-width space`},
		{"machine: {group: \"we\tb\"}", etc + ":1: machine.group: character 3 is a tab"},
		{"store: {username: a, password: \"x\u00a0y\"}", etc + ":1: store.password: character 2 is a no-break space"},
		{"a: &a [x]\nb: *a", ":1: anchors and aliases are not allowed"},
		{"store: {<<: {prefix: x}}", ":1: store.<<: there is no such setting"},
		{"poll: !!str 5s", ":1: tags are not allowed"},
		{"? [poll]\n: 5s", "there is no such setting"},

		{"kubernetes: {node: a}", "kubernetes.drain: it is false, but other kubernetes settings need it"},
		{"kubernetes: {blocking_pods: [a=b], drain_flags: [--force]}", "kubernetes.drain: it is false"},
		{"kubernetes: {drain: true, node: Pool-A}", `:1: kubernetes.node: "Pool-A" is not the name of a node`},
		{"kubernetes: {drain: true, kubeconfig: .kube/config}", ":1: kubernetes.kubeconfig: "},
		{"kubernetes: {drain: true, drain_flags: [--grace-period, 60]}", `:1: kubernetes.drain_flags[1]: "60" must be --flag or --flag=value`},
		{"kubernetes: {drain: true, reboot_delay: 5m}", ":1: kubernetes.reboot_delay: 5m must be 0s or more, and below hooks.timeout"},
		{"kubernetes: {blocking_pods: ['app=db, app=web']}", "matches no pod, since a comma means and: write 'app in (db,web)'"},
		{"kubernetes: {blocking_pods: ['']}", ":1: kubernetes.blocking_pods[0]: it is empty"},

		{"poll:", ":1: poll: it has no value"},
		{"windows:", ":1: windows: it has no value"},
		{"windows: [~]", ":1: windows[0]: it has no value"},
		{"store: {endpoints: [null]}", ":1: store.endpoints[0]: it has no value"},
		{"poll: 5", `:1: poll: "5" needs a unit`},
		{"poll: soon", `:1: poll: "soon" is not a duration`},
		{"poll: [5s]", ":1: poll: expected a duration such as 30s or 1h30m"},
		{"poll: {}", ":1: poll: expected a duration"},
		{"poll: -1s", ":1: poll: -1s must be from 10ms to 1h"},
		{"poll: 2h", ":1: poll: 2h must be"},
		{"machine: {stage: one}", `:1: machine.stage: "one" is not a whole number`},
		{"machine: {stage: 1.5}", `:1: machine.stage: "1.5" is not a whole number`},
		{"machine: {stage: -1}", ":1: machine.stage: -1 must be from 0 to 99"},
		{"machine: {stage: 99999999999999999999}", ":1: machine.stage: "},
		{"machine: {ephemeral: true, stage: 0}", ":1: machine.stage: a machine with machine.ephemeral"},
		{"machine: {ephemeral: true, store_member: n1}", ":1: machine.ephemeral: a member of the store cannot come and go"},
		{"machine: {priority: -1}", ":1: machine.priority: -1 must be"},
		{"machine:\n  group: {{ role }}", ":2: machine.group: {{ … }} is a variable that nothing has replaced"},
		{"machine: {group: [a]}", ":1: machine.group: expected a text"},
		{"machine: {group: \"\"}", ":1: machine.group: it is empty"},
		{"machine: {group: \"a\\nb\"}", ":1: machine.group: "},
		{"machine: {zone: " + strings.Repeat("z", 257) + "}", ":1: machine.zone: 257 bytes"},
		{"machine: {id_file: machine-id}", `:1: machine.id_file: "machine-id" must be an absolute path`},
		{"machine: {boot_id_file: \"\"}", ":1: machine.boot_id_file: "},
		{"machine: {store_member: \"\"}", ":1: machine.store_member: "},
		{"machine: [id]", ":1: machine: expected a block of settings"},
		{"machine: me", ":1: machine: expected a block of settings"},

		{"store:\n  endpoints: []", ":2: store.endpoints: it is empty"},
		{"store:\n  endpoints:\n  - http://a:1\n  - ftp://b:2", `:4: store.endpoints[1]: "ftp://b:2" must begin with http://`},
		{"store: {endpoints: [\"http://a\"]}", ":1: store.endpoints[0]: "},
		{"store: {endpoints: [\"http://:1\"]}", ":1: store.endpoints[0]: "},
		{"store: {endpoints: [\"http://a:1/v2\"]}", ":1: store.endpoints[0]: "},
		{"store: {endpoints: [\"a:0\"]}", ":1: store.endpoints[0]: "},
		{"store: {endpoints: [\"http://a:99999\"]}", ":1: store.endpoints[0]: "},
		{"store: {cert_file: /c}", "store.key_file: required by store.cert_file"},
		{"store: {key_file: /k}", "store.cert_file: required by store.key_file"},
		{"store: {ca_file: ca.pem}", `:1: store.ca_file: "ca.pem" must be an absolute path`},
		{"store: {password_file: /p}", ":1: store.password_file: store.username is missing"},
		{"store: {password: x}", ":1: store.password: store.username is missing"},
		{"store: {prefix: /a}", ":1: store.prefix: "},
		{"store: {prefix: \"\"}", ":1: store.prefix: "},
		{"store: {timeout: 1ms}", ":1: store.timeout: 1ms must be"},

		{"strategy: best-effort", ":1: strategy: best-effort is not supported: use etcd-lock, or reboot"},
		{"strategy: etcdlock", `:1: strategy: "etcdlock" must be etcd-lock, reboot or off`},
		{"reboot: {method: kexec}", `:1: reboot.method: "kexec" must be reboot or soft-reboot`},
		{"reboot: {command: [\"\", now]}", ":1: reboot.command[0]: it is empty"},
		{"reboot: {command: systemctl reboot}", ":1: reboot.command: expected a list"},
		{"reboot: {command: [kexec], method: soft-reboot}", ":1: reboot.method: it has no effect"},
		{"reboot: {timeout: 0s}", ":1: reboot.timeout: 0s must be"},
		{"reboot: {back_off: -5m}", ":1: reboot.back_off: -5m must be"},
		{"metrics: {listen: localhost}", `:1: metrics.listen: "localhost" must be host:port`},
		{"metrics: {listen: \":http\"}", `:1: metrics.listen: "http" is not a port`},

		{"triggers: {sentinel_file: reboot}", ":1: triggers.sentinel_file: "},
		{"triggers: {sentinel_file: \"\"}", "triggers: no trigger is set"},
		{"rollouts: {restart: [nginx.servce]}", `:1: rollouts.restart[0]: "nginx.servce" is not a full unit name`},
		{"rollouts: {restart: [locksmithd.service]}", ":1: rollouts.restart[0]: the agent cannot check its own restart"},
		{"rollouts: {reboot: true}\nstrategy: reboot", "rollouts: a rollout takes slots"},
		{"triggers: {sentinel_command: check}", ":1: triggers.sentinel_command: expected a list"},
		{"triggers: {sentinel_command: [\"\"]}", ":1: triggers.sentinel_command: "},
		{"triggers: {needrestart: maybe}", `:1: triggers.needrestart: "maybe" is not true or false`},
		{"triggers: {update-engine: true}", ":1: triggers.update-engine: there is no such setting; valid here: sentinel_file"},
		{"blockers:\n  users:\n    grace: -5m", ":3: blockers.users.grace: -5m must not be negative"},
		{"blockers:\n  users: {blocks: true}", ":2: blockers.users.blocks: there is no such setting; valid here: block"},
		{"blockers: {commands: [check]}", ":1: blockers.commands[0]: expected a list"},
		{"blockers: {commands: [[check], []]}", ":1: blockers.commands[1]: "},
		{"blockers: {prometheus: {url: \"prometheus:9090\"}}", ":1: blockers.prometheus.url: "},
		{"blockers: {prometheus: {ignore: a}}", "blockers.prometheus.url: "},
		{"blockers: {prometheus: {url: \"http://p:9090\", only: \"(\"}}", ":1: blockers.prometheus.only: "},
		{"blockers: {prometheus: {url: \"http://p:9090\", only: \"a)(b\"}}", ":1: blockers.prometheus.only: error parsing regexp: unexpected ): `a)(b`"},
		{"blockers: {prometheus: {url: \"http://p:9090\", ignore: \"(a\"}}", ":1: blockers.prometheus.ignore: error parsing regexp: missing closing ): `(a`"},
		{"blockers: {timeout: 121s}", ":1: blockers.timeout: 2m1s must be above 0s and at most 2m"},
		{"blockers: {timeout: 0s}", ":1: blockers.timeout: 0s must be above 0"},
		{"hooks: {before: [[drain], [\"\"]]}", ":1: hooks.before[1]: "},
		{"hooks: {after: [undrain]}", ":1: hooks.after[0]: expected a list"},
		{"hooks: {after: [[\"\"]]}", ":1: hooks.after[0]: the program's name is missing"},
		{"hooks: {timeout: -1s}", ":1: hooks.timeout: "},
		{"health: {units: [nginx.servce]}", `:1: health.units[0]: "nginx.servce" is not a full unit name`},
		{"health:\n  http:\n  - url: ftp://a/", ":3: health.http[0].url: "},
		{"health:\n  http:\n  - url: http://a/\n    status: ok", `:4: health.http[0].status: "ok" is not a whole number`},
		{"health: {tcp: [localhost]}", ":1: health.tcp[0]: "},
		{"health: {exec: [[]]}", ":1: health.exec[0]: "},
		{"health: {units: [.service]}", ":1: health.units[0]: "},
		{"health: {units: [a b.service]}", ":1: health.units[0]: "},
		{"health: {units: [../x.service]}", ":1: health.units[0]: "},
		{"health: {units: [x.conf]}", ":1: health.units[0]: "},
		{"health: {units: [\"\"]}", ":1: health.units[0]: "},
		{"health: {http: [{url: \"http://h\", status: 99}]}", ":1: health.http[0].status: 99 must be from 200 to 599"},
		{"health: {tcp: [\":22\"]}", `:1: health.tcp[0]: ":22" has no host`},
		{"health: {timeout: 0s}", ":1: health.timeout: "},
		{"health: {ignore_units: [/srv/data]}", `:1: health.ignore_units[0]: "/srv/data" is neither a full unit name`},
		{"health: {stable_for: -1s}", ":1: health.stable_for: "},
		{"health: {deadline: -1s}", ":1: health.deadline: "},

		{"windows: {start: 02:00}", ":1: windows: expected a list"},
		{"windows: [02:00]", ":1: windows[0]: expected a block of settings"},
		{"windows:\n- length: 2h", ":2: windows[0].start: "},
		{"windows:\n- start: 2\n  length: 2h", `:2: windows[0].start: "2" can mean 02:00 or 14:00`},
		{"windows:\n- start: 02:00\n  length: 5m", ":3: windows[0].length: 5m must be longer than expected_duration (5m)"},
		{"windows:\n- start: 02:00\n  length: 2h\n- start: 02:00\n  length: 200h", ":5: windows[1].length: "},
		{"windows:\n- start: 02:00\n  length: 2h\n  days:\n  - mon\n  - noday", `:6: windows[0].days[1]: "noday" is not a day`},
		{"windows:\n- start: 02:00\n  length: 2h\n  zone: Berlin", `:4: windows[0].zone: "Berlin" is not a time zone`},
		{"blackouts:\n- from: 2026-12-20\n  to: 2026-12-20", ":3: blackouts[0].to: "},
		{"blackouts:\n- to: 2026-12-20", ":2: blackouts[0].from: "},
		{"expected_duration: -1m", ":1: expected_duration: -1m must not be negative"},
		{"jitter: 25h", ":1: jitter: 1d1h must be from 0s to 1d"},
	} {
		wrong(t, Input{Root: tree(t, map[string]string{etc: test.file})}, test.file, test.want)
	}
}

func wrong(t *testing.T, in Input, what, want string) {
	t.Helper()
	l, err := Load(in)
	if err == nil || l != nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s:\nLoad returned %v, want an error with %q", what, err, want)
	}
}

func TestWrongVariables(t *testing.T) {
	for _, test := range []struct {
		environ []string
		want    string
	}{
		{[]string{"LOCKSMITHD_POLL=soon"}, `environment variable LOCKSMITHD_POLL: poll: "soon" is not a duration`},
		{[]string{"LOCKSMITHD_POLL=2h"}, "environment variable LOCKSMITHD_POLL: poll: 2h must be"},
		{[]string{"LOCKSMITHD_REBOOT_WINDOW_STRAT=02:00"}, "environment variable LOCKSMITHD_REBOOT_WINDOW_STRAT: there is no such setting"},
		{[]string{"REBOOT_STRATEGY=best-effort"}, "environment variable REBOOT_STRATEGY: strategy: best-effort is not supported: use etcd-lock"},
		{[]string{"REBOOT_WINDOW_START=02:00"}, "LOCKSMITHD_REBOOT_WINDOW_LENGTH is missing"},
		{[]string{"LOCKSMITHD_REBOOT_WINDOW_LENGTH=1h"}, "LOCKSMITHD_REBOOT_WINDOW_START is missing"},
		{[]string{"REBOOT_WINDOW_START=Mo 02:00", "REBOOT_WINDOW_LENGTH=1h"}, `environment variable REBOOT_WINDOW_START: start "Mo 02:00": "Mo" is not a day`},
		{[]string{"REBOOT_WINDOW_START=02:00", "REBOOT_WINDOW_LENGTH=60"}, `length: "60" needs a unit`},
		{[]string{"REBOOT_WINDOW_START=02:00", "REBOOT_WINDOW_LENGTH=5m"}, "environment variable REBOOT_WINDOW_LENGTH: windows[0].length: 5m must be longer"},
		{[]string{"LOCKSMITHD_ENDPOINT=http://a:1,b"}, "environment variable LOCKSMITHD_ENDPOINT: store.endpoints[1]: "},
		{[]string{"LOCKSMITHD_ENDPOINT="}, ""},
		{[]string{"LOCKSMITHD_WINDOWS=02:00"}, "environment variable LOCKSMITHD_WINDOWS: windows: expected a list"},
		{[]string{"LOCKSMITHD_WINDOWS=[{start: "}, "environment variable LOCKSMITHD_WINDOWS: windows: "},
		{[]string{"LOCKSMITHD_WINDOWS=[{begin: 1}]"}, "environment variable LOCKSMITHD_WINDOWS: windows[0].begin: there is no such setting"},
		{[]string{"LOCKSMITHD_MACHINE_STAGE=1,2"}, `environment variable LOCKSMITHD_MACHINE_STAGE: machine.stage: "1,2" is not a whole number`},
		{[]string{"LOCKSMITHD_STORE_CA_FILE=ca.pem"}, "environment variable LOCKSMITHD_STORE_CA_FILE: store.ca_file: "},
		{[]string{"LOCKSMITHD_CONFIG=/no/such/file"}, "/no/such/file"},
	} {
		in := Input{Root: t.TempDir(), Environ: test.environ}
		if test.want == "" {
			load(t, in)
			continue
		}
		wrong(t, in, test.environ[0], test.want)
	}
	for _, flag := range []struct{ setting, value, want string }{
		{"stores", "x", "--set: stores: there is no such setting"},
		{"store", "x", "--set: store: there is no such setting"},
		{"store.prefix.x", "x", "--set: store.prefix.x: there is no such setting"},
		{"", "x", "--set: : there is no such setting"},
		{"poll", "", `--set: poll: it is empty`},
		{"poll", "0s", "--set: poll: 0s must be"},
	} {
		wrong(t, Input{Root: t.TempDir(), Flags: []Override{{flag.setting, flag.value, "--set"}}}, flag.setting, flag.want)
	}
}

// TestAllErrors: one error lists all mistakes.
func TestAllErrors(t *testing.T) {
	root := tree(t, map[string]string{
		etc: "poll: soon\nstor: {}\n", etc + ".d/a.yaml": "machine: {stage: x, group: \"\"}\nexpected_duration: 5\nwindows: [{start: 2, length: 5m}]\n",
		etc + ".d/b.yaml": "[", etc + ".d/c.yml": "x", etc + ".d/d.yaml": "-> nowhere",
		"etc/coreos/update.conf": "REBOOT_STRATEGY off\n", "etc/flatcar/update.conf": "REBOOT_WINDOW_START=02:00\n",
	})
	_, err := Load(Input{Root: root, Environ: []string{"LOCKSMITHD_JITTER=x"}})
	wanted := []string{
		etc + ":1: poll: ", etc + ":2: stor: ", "a.yaml:1: machine.stage: ", "LOCKSMITHD_JITTER: jitter: ", "a.yaml:1: machine.group: it is empty",
		"a.yaml:2: expected_duration: ", "a.yaml:3: windows[0].start: ", "b.yaml:1: ", "c.yml: ", "d.yaml: ", "coreos/update.conf:1: REBOOT_STRATEGY: ", "LOCKSMITHD_REBOOT_WINDOW_LENGTH is missing",
	}
	for _, want := range wanted {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Load returned %v, want an error with %q", err, want)
		}
	}
	if err != nil && strings.Count(err.Error(), "\n")+1 != len(wanted) {
		t.Errorf("Load returned\n%v\nwant %d errors", err, len(wanted))
	}
}

func TestErrorsDoNotQuoteThePassword(t *testing.T) {
	for _, password := range []string{"hunter2\xe9", "hunter2\x00", "*hunter2", "!hunter2", "&hunter2", `"hunter2`} {
		_, err := Load(Input{Root: tree(t, map[string]string{etc: "store:\n  username: me\n  password: " + password + "\n"})})
		if err == nil || !strings.Contains(err.Error(), etc) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the password %q: %v, want an error with the file's name and without the password", password, err)
		}
	}
}

func TestWrongFiles(t *testing.T) {
	for name, files := range map[string]map[string]string{
		"too large":                         {etc: "#" + strings.Repeat("x", input.MaxTextBytes)},
		"a folder":                          {etc + "/x": ""},
		"a drop-in that is a folder":        {etc + ".d/a.yaml/x": ""},
		"a dangling link":                   {etc: "-> nowhere", usrLib: "poll: 1s"},
		"a drop-in that is a dangling link": {etc + ".d/a.yaml": "-> nowhere"},
		"a link to itself":                  {etc: "-> locksmithd.yaml"},
		"a drop-in folder that is a file":   {etc + ".d": "x"},
		"an open quote in update.conf":      {"etc/flatcar/update.conf": "REBOOT_STRATEGY=\"off\n"},
		"not UTF-8":                         {etc: "poll: \xff\n"},
	} {
		if _, err := Load(Input{Root: tree(t, files)}); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	root := tree(t, map[string]string{etc + ".d/x": ""})
	if err := syscall.Mkfifo(filepath.Join(root, etc), 0o600); err != nil {
		t.Fatal(err)
	}
	wrong(t, Input{Root: root}, "a pipe without a writer", "is not a regular file")
	if err := os.Remove(filepath.Join(root, etc)); err != nil {
		t.Fatal(err)
	}
	load(t, Input{Root: root})
}

// TestUpdateConf: the values are those that systemd 252 reads from an EnvironmentFile=.
func TestUpdateConf(t *testing.T) {
	text := "# REBOOT_A=x\n;REBOOT_A=1\n  \nREBOOT_A=plain\nREBOOT_B=\"double \\\"quoted\\\" \\n$\"\nREBOOT_C='single \"x\" \\'\n\tREBOOT_D = spaces at both ends \t\n" +
		"no assignment\nexport REBOOT_E=1\nREBOOT_F=two\\\nlines\nREBOOT_G=\"quoted\nlines\"\nREBOOT_H=\nREBOOT_I=a\\ b\\\nJ\nREBOOT_K=\"a\"'b' c # no comment\n" +
		"REBOOT_M=Anna's\nREBOOT_N=19\" rack\nREBOOT_O='Anna's server'\nGROUP='x\ny'\n# ends with \\\nREBOOT_P=x\\\\\nREBOOT_L=last"
	var d decoder
	variables := d.parseVariables("f", text)
	if len(d.errs) > 0 {
		t.Fatal(d.errs)
	}
	got := ""
	for _, v := range variables {
		got += strings.TrimPrefix(v.name, "REBOOT_") + "=" + v.value + "@" + v.origin[strings.LastIndex(v.origin, ":")+1:] + "|"
	}
	want := `A=plain@4|B=double "quoted" \n$@5|C=single "x" \@6|D=spaces at both ends@7|E=1@9|F=twolines@10|G=quoted
lines@12|H=@14|I=a bJ@15|K=abc # no comment@17|M=Anna's@18|N=19" rack@19|O=Annas server'@20|P=x\@24|L=last@25|`
	if got != want {
		t.Errorf("parseVariables returned\n%s, want\n%s", got, want)
	}
	for _, open := range []string{"A='x", "A=\"x\nB=1\n", "A=\"x\\"} {
		var d decoder
		if d.parseVariables("f", open); len(d.errs) == 0 || !strings.HasPrefix(d.errs[0].Error(), "f:1: A: ") {
			t.Errorf("parseVariables reported %v for the open quote in %q", d.errs, open)
		}
	}
}

// TestStrategyInUpdateConf: operators write the strategy "off" in many ways. Either
// the setting applies, or the agent does not start. So no machine reboots.
func TestStrategyInUpdateConf(t *testing.T) {
	const update = "etc/flatcar/update.conf"
	for _, text := range []string{
		"REBOOT_STRATEGY=off", "REBOOT_STRATEGY = 'off' \r\nGROUP=stable\r\n", "\ufeffREBOOT_STRATEGY=off\n", "export REBOOT_STRATEGY=\"off\"",
		"GROUP=stable\rREBOOT_STRATEGY=off\r", "MACHINE_ALIAS=Anna's server\nREBOOT_STRATEGY=off\nSERVER=https://a/ # Anna's",
		"MACHINE_ALIAS=19\" rack\nREBOOT_STRATEGY=off\nNOTE=22\" rack", "REBOOT_STRATEGY=reboot\nREBOOT_STRATEGY=off", "# why:\\\nREBOOT_STRATEGY=off",
		"# B\xfcro\nREBOOT_STRATEGY=off",
	} {
		if l := load(t, Input{Root: tree(t, map[string]string{update: text}), Environ: []string{"REBOOT_STRATEGY="}}); l.Config.Strategy != StrategyOff {
			t.Errorf("%q: the strategy is %s", text, l.Config.Strategy)
		}
	}
	for text, want := range map[string]string{
		"GROUP=stable\nREBOOT_STRATEGY off":                    ":2: REBOOT_STRATEGY: not set here",
		"REBOOT_STRATEGY: off":                                 ":1: REBOOT_STRATEGY: not set here",
		"reboot_strategy=off":                                  ":1: REBOOT_STRATEGY: not set here",
		"declare -x REBOOT_STRATEGY=off":                       ":1: REBOOT_STRATEGY: not set here",
		"GROUP=stable; REBOOT_STRATEGY=off":                    ":1: REBOOT_STRATEGY: not set here",
		"LOCKSMITHD_REASON=update; REBOOT_STRATEGY=off":        ":1: REBOOT_STRATEGY: not set here",
		"A=\"x\nREBOOT_STRATEGY=off\nB=\"":                     ":2: REBOOT_STRATEGY: not set here",
		"SERVER=https://a/\\\nREBOOT_STRATEGY=off":             ":2: REBOOT_STRATEGY: not set here",
		"MACHINE_ALIAS='Anna\nREBOOT_STRATEGY=off":             ":1: MACHINE_ALIAS: the quote ' is not closed",
		"REBOOT_STRATGY=off":                                   "REBOOT_STRATGY in ",
		"REBOOT_STRATEGY=off # for now":                        `:1: strategy: "off # for now" must be`,
		"REBOOT_STRATEGY=false":                                `:1: strategy: "false" must be`,
		"R\x00E\x00B\x00O\x00O\x00T\x00":                       "save it as UTF-8",
		"\xff\xfeR\x00E\x00B\x00O\x00O\x00T\x00":               "save it as UTF-8",
		"REBOOT_STRATEGY=off\nLOCKSMITHD_STRATEGY=etcd-lock\n": "remove one",
	} {
		wrong(t, Input{Root: tree(t, map[string]string{update: text})}, text, want)
	}
	load(t, Input{Root: tree(t, map[string]string{update: "SERVER=https://a/my_reboot_strategy/\nGROUP=beta # see REBOOT_STRATEGY\n"})})
}

// TestUnitVariables: the agent applies or reports lines that systemd skips in
// the unit's file of variables.
func TestUnitVariables(t *testing.T) {
	const text = "\ufeffREBOOT_STRATEGY=off\nLOCKSMITHCTL_WAIT=2h\nexport LOCKSMITHD_POLL=7s\nLOCKSMITHD_GROUP=file\n"
	l := load(t, Input{Root: tree(t, map[string]string{unitVariables: text}), Environ: []string{"LOCKSMITHD_GROUP=unit"}})
	if l.Config.Strategy != StrategyOff || l.Config.Poll != 7*time.Second || l.Config.Machine.Group != "unit" {
		t.Errorf("the configuration is %+v", l.Config)
	}
	root := tree(t, map[string]string{unitVariables: "LOCKSMITHD_POLL=soon\n"})
	_, err := Load(Input{Root: root, Environ: []string{"LOCKSMITHD_POLL=soon"}}) // systemd has set it
	if want := "LOCKSMITHD_POLL in " + root + unitVariables + `:1: poll: "soon" is not a duration such as 30s, 90m, 12h or 7d`; err == nil || err.Error() != want {
		t.Errorf("Load returned %v, want only %s", err, want)
	}
}

// TestMisnamedFiles: if the agent ignored a misnamed file, the defaults would
// apply, and they reboot the machine.
func TestMisnamedFiles(t *testing.T) {
	for _, name := range []string{
		etc + ".d/50-own.yml", etc + ".d/50-own.YAML", etc + ".d/50-own.yaml.txt", etc + ".d/50-own.conf", run + ".d/50-own",
		"etc/locksmith/locksmithd.yml", "etc/locksmith/locksmith.yaml", "etc/locksmith/locksmithd.yaml.txt", "etc/locksmith/locksmithd.conf",
		"etc/locksmith/locksmithd.yml.d/a.yaml", "etc/locksmith/locksmithd.d/a.yaml", "usr/lib/locksmith/Locksmithd.yaml",
	} {
		wrong(t, Input{Root: tree(t, map[string]string{name: "strategy: off\n"})}, name, ": wrong file name: use")
	}
}

// TestUnreadFiles: nothing reads these files, and a warning says so.
func TestUnreadFiles(t *testing.T) {
	const variables = "locksmith.env, or restart.env and restart-UNIT.env"
	for name, use := range map[string]string{
		"locksmithd.env": variables, "locksmith.env.txt": variables, "Locksmith.env": variables, "restart-nginx.env.txt": variables,
		"locksmith.env\u00a0": variables + "; character 14 is a no-break space (U+00A0)",
	} {
		in := Input{Root: tree(t, map[string]string{"etc/locksmith/" + name: "LOCKSMITHD_GROUP=web\n"})}
		l, err := Load(in)
		if err != nil || len(l.Warnings) != 1 || !strings.HasSuffix(l.Warnings[0], name+" is not read: wrong file name: use "+use) {
			t.Errorf("%q: Load returned %+v, %v, want a warning that ends with %q", name, l, err, use)
		}
		in.Environ = []string{"LOCKSMITHD_GROUP=web"} // a unit of the user reads it
		if l, err := Load(in); err != nil || len(l.Warnings) > 0 {
			t.Errorf("%q: Load returned %+v, %v, want no warning", name, l, err)
		}
	}
	l, err := Load(Input{Root: tree(t, map[string]string{"etc/locksmith/50-own.yaml": "poll: 1s\n"})})
	if err != nil || len(l.Warnings) != 1 || !strings.HasSuffix(l.Warnings[0], "50-own.yaml is not read: wrong file name: use locksmithd.yaml or locksmithd.yaml.d/*.yaml") {
		t.Errorf("a drop-in in the wrong folder: Load returned %+v, %v", l, err)
	}
	for _, name := range []string{"restart.env", "restart-nginx.env", "ca.pem", "locksmith.env.rpmnew", "README"} {
		if l, err := Load(Input{Root: tree(t, map[string]string{"etc/locksmith/" + name: "X=1\n"})}); err != nil || len(l.Warnings) > 0 {
			t.Errorf("%q: Load returned %+v, %v, want no warning", name, l, err)
		}
	}
}

func FuzzLoad(f *testing.F) {
	f.Add("store: {endpoints: [http://a:1]}\nwindows:\n- {start: 02:00, length: 2h, days: [mon], zone: UTC}\n", "A=b\nREBOOT_STRATEGY='off'\n", "windows", "[{start: 1:00}]")
	f.Add("blackouts: [{from: 2026-12-20, to: 2026-12-21}]\npoll: 5s", "REBOOT_WINDOW_START=\"Thu 23:00\"\nREBOOT_WINDOW_LENGTH=1h\n", "store.endpoints", "a:1,b:2")
	f.Add("? {a: b}\n: *x\n", "=\n\\\n\"", "reboot.command", "[[")
	f.Add("\xff\xfea\x00:\x00\x00\xd8", "# B\xfcro\n", "store.endpoints", "[\xff]")
	root := f.TempDir()
	for _, dir := range []string{"etc/locksmith", "etc/flatcar"} {
		if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
			f.Fatal(err)
		}
	}
	f.Fuzz(func(t *testing.T, file, update, setting, value string) {
		for path, content := range map[string]string{etc: file, "etc/flatcar/update.conf": update} {
			if err := os.WriteFile(filepath.Join(root, path), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		l, err := Load(Input{Root: root, Flags: []Override{{setting, value, "--set"}}})
		if err != nil {
			return
		}
		if err := l.Config.Validate(); err != nil {
			t.Errorf("the loaded configuration is invalid: %v", err)
		}
		schedule, err := window.New(l.Config.Window, "machine-1", time.UTC)
		if err != nil {
			t.Fatal(err)
		}
		for _, now := range []time.Time{{}, time.Unix(1e9, 0), time.Unix(1774747800, 0)} {
			if v := schedule.At(now, now); !v.Open && !v.Next.IsZero() && !schedule.At(v.Next, now).Open {
				t.Errorf("at %v the answer is %+v, but the window is closed at Next", now, v)
			}
		}
		if _, err := written(l.WriteYAML); err != nil {
			t.Error(err)
		}
		if _, err := written(l.WriteJSON); err != nil {
			t.Error(err)
		}
	})
}
