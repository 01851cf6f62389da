package config

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // the tests do not depend on the time zones of the host

	"github.com/coordd/coordd/locksmith/internal/window"
)

// tree writes files below a temporary directory. A content that begins with ->
// makes a link.
func tree(t *testing.T, files map[string]string) (root string) {
	t.Helper()
	root = t.TempDir()
	for path, content := range files {
		path = filepath.Join(root, path)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		err := error(nil)
		if target, link := strings.CutPrefix(content, "-> "); link {
			err = os.Symlink(target, path)
		} else {
			err = os.WriteFile(path, []byte(content), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func load(t *testing.T, in Input) *Loaded {
	t.Helper()
	l, err := Load(in)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestDefaults(t *testing.T) {
	l := load(t, Input{Root: t.TempDir()})
	var want Config
	want.Defaults()
	if !reflect.DeepEqual(l.Config, want) {
		t.Errorf("the configuration is %+v, want %+v", l.Config, want)
	}
	if len(l.Origins) != 0 || len(l.Files) != 0 || len(l.Warnings) != 0 {
		t.Errorf("without files: origins %v, files %v, warnings %v; want none", l.Origins, l.Files, l.Warnings)
	}
}

const (
	etc    = "etc/locksmith/locksmithd.yaml"
	run    = "run/locksmith/locksmithd.yaml"
	usrLib = "usr/lib/locksmith/locksmithd.yaml"
)

// TestFiles: each file sets another group, which shows which file took effect.
func TestFiles(t *testing.T) {
	for name, test := range map[string]struct {
		files map[string]string
		group string
		read  []string
	}{
		"etc hides the others": {map[string]string{etc: "machine: {group: etc}", run: "machine: {group: run}", usrLib: "machine: {zone: lib}"},
			"etc", []string{etc}},
		"run hides usr": {map[string]string{run: "machine: {group: run}", usrLib: "machine: {group: lib}"}, "run", []string{run}},
		"usr alone":     {map[string]string{usrLib: "machine: {group: lib}"}, "lib", []string{usrLib}},
		"an empty file hides the others": {map[string]string{etc: "", usrLib: "machine: {group: lib}"},
			"default", nil},
		"a link to /dev/null hides the others": {map[string]string{etc: "-> /dev/null", usrLib: "machine: {group: lib}"}, "default", nil},
		"a link is followed":                   {map[string]string{etc: "-> ../other.yaml", "etc/other.yaml": "machine: {group: other}"}, "other", []string{etc}},
		"a file of comments hides the others":  {map[string]string{etc: "# nothing\n", usrLib: "machine: {group: lib}"}, "default", []string{etc}},
		"a drop-in of a later folder overrides the file": {map[string]string{etc: "machine: {group: etc}", usrLib + ".d/a.yaml": "machine: {group: drop-in}"},
			"drop-in", []string{etc, usrLib + ".d/a.yaml"}},
		"drop-ins of all folders, by name": {map[string]string{
			etc + ".d/10.yaml": "machine: {group: g10}", run + ".d/30.yaml": "machine: {group: g30}", usrLib + ".d/20.yaml": "machine: {group: g20}",
		}, "g30", []string{etc + ".d/10.yaml", usrLib + ".d/20.yaml", run + ".d/30.yaml"}},
		"drop-ins with the same name": {map[string]string{
			etc + ".d/a.yaml": "machine: {group: etc}", run + ".d/a.yaml": "machine: {group: run}", usrLib + ".d/a.yaml": "machine: {group: lib}",
		}, "etc", []string{etc + ".d/a.yaml"}},
		"hidden drop-ins": {map[string]string{
			etc + ".d/a.yaml": "", run + ".d/a.yaml": "machine: {group: run}",
			run + ".d/b.yaml": "-> /dev/null", usrLib + ".d/b.yaml": "machine: {group: lib}",
		}, "default", nil},
		"files that are not drop-ins": {map[string]string{
			etc + ".d/b.yaml~": "x", etc + ".d/.c.yaml": "x", etc + ".d/README": "x", etc + ".d/d.yaml.dpkg-old": "x", etc + ".d/e": "",
			etc + ".d/off/f.yml": "x", etc + ".bak": "x", "etc/locksmith/locksmithd.pem": "x", "etc/locksmith/new.yaml": "x",
		}, "default", nil},
	} {
		t.Run(name, func(t *testing.T) {
			root := tree(t, test.files)
			l := load(t, Input{Root: root})
			var read []string
			for _, path := range l.Files {
				read = append(read, strings.TrimPrefix(path, root+"/"))
			}
			if l.Config.Machine.Group != test.group || !slices.Equal(read, test.read) {
				t.Errorf("group %s from files %v, want %s from %v", l.Config.Machine.Group, read, test.group, test.read)
			}
			for path, content := range test.files {
				isEmpty := content == "" && strings.HasSuffix(path, ".yaml")
				if warned := slices.ContainsFunc(l.Warnings, func(w string) bool { return strings.HasPrefix(w, root+"/"+path+" is empty") }); warned != isEmpty {
					t.Errorf("%s: wrong warnings about empty files: %q", path, l.Warnings)
				}
			}
		})
	}
}

// TestMerge: blocks are merged, lists are replaced, and Origins has the place of each setting.
func TestMerge(t *testing.T) {
	root := tree(t, map[string]string{
		usrLib: "store:\n  endpoints: [http://a:1, http://b:2]\n  timeout: 7s\nwindows:\n- {start: 02:00, length: 2h}\n- {start: 04:00, length: 2h}\n",
		etc + ".d/50.yaml": "store:\n  endpoints:\n  - https://c:3\n  ca_file: /ca.pem\nmachine:\n" +
			"windows:\n- {start: \"05:00\", length: 1h, days: [sat, Sunday], zone: Europe/Berlin}\npoll: 10s\n",
		etc + ".d/60.yaml": "poll: 20s\n",
	})
	l := load(t, Input{Root: root})
	c := l.Config
	if !slices.Equal(c.Store.Endpoints, []string{"https://c:3"}) || c.Store.Timeout != 7*time.Second || c.Store.CAFile != "/ca.pem" ||
		c.Store.Prefix != "locksmith" || c.Poll != 20*time.Second {
		t.Errorf("the merged configuration is %+v", c)
	}
	want := window.Window{Days: []string{"sat", "Sunday"}, Start: "05:00", Length: time.Hour, Zone: "Europe/Berlin"}
	if len(c.Window.Windows) != 1 || !reflect.DeepEqual(c.Window.Windows[0], want) {
		t.Errorf("windows %+v, want %+v", c.Window.Windows, want)
	}
	dropIn := root + "/" + etc + ".d/50.yaml"
	origins := map[string]string{
		"store.endpoints": dropIn + ":2", "store.ca_file": dropIn + ":4", "store.timeout": root + "/" + usrLib + ":3",
		"windows": dropIn + ":6", "poll": root + "/" + etc + ".d/60.yaml:1",
	}
	if !maps.Equal(l.Origins, origins) {
		t.Errorf("origins %v, want %v", l.Origins, origins)
	}
}

// TestValues: the library alone would read the stage as 8, and refuse the quoted number and the boolean.
func TestValues(t *testing.T) {
	c := load(t, Input{Root: tree(t, map[string]string{etc: `
machine: {stage: 010, priority: "7", zone: 1.10}
triggers: {needrestart: "True"}
health:
  units: [getty@tty1.service, 'dev-disk-by\x2dlabel-data.device']
  http: [{url: 'https://[::1]:8443/', status: 204, contains: ok, ca_file: /ca.pem}]
  tcp: ['[::1]:22']
`})}).Config
	if m := c.Machine; m.Stage != 10 || m.Priority != 7 || m.Zone != "1.10" || !c.Triggers.Needrestart || c.Health.HTTP[0] != (HTTPCheck{"https://[::1]:8443/", 204, "ok", "/ca.pem"}) {
		t.Errorf("the configuration is %+v", c)
	}
}

func TestUpdateConfTurnsOnUpdateEngine(t *testing.T) {
	const image, own = "usr/share/flatcar/update.conf", "etc/flatcar/update.conf"
	for name, test := range map[string]struct {
		files map[string]string
		want  bool
	}{
		"only the file of the image":    {map[string]string{image: "GROUP=stable\n"}, true},
		"the file of the operator":      {map[string]string{own: "REBOOT_STRATEGY=etcd-lock\n"}, true},
		"the file of CoreOS":            {map[string]string{"etc/coreos/update.conf": ""}, true},
		"another trigger too":           {map[string]string{image: "GROUP=stable\n", etc: "triggers: {dnf: true}\n"}, true},
		"turned off in the settings":    {map[string]string{image: "GROUP=stable\n", etc: "triggers: {update_engine: false}\n"}, false},
		"turned off in update.conf":     {map[string]string{own: "LOCKSMITHD_TRIGGERS_UPDATE_ENGINE=false\n"}, false},
		"only the file of our own unit": {map[string]string{"etc/locksmith/locksmith.env": "LOCKSMITHD_GROUP=db\n"}, false},
	} {
		if got := load(t, Input{Root: tree(t, test.files)}).Config.Triggers.UpdateEngine; got != test.want {
			t.Errorf("%s: the trigger is %v, want %v", name, got, test.want)
		}
	}
}

// TestLayers: files, update.conf, the environment and the command line; later
// ones override earlier ones.
func TestLayers(t *testing.T) {
	root := tree(t, map[string]string{
		etc:                              "strategy: reboot\nmachine: {group: file, zone: file, hostname: file, stage: 1}\n",
		"usr/share/flatcar/update.conf":  "GROUP=stable\nSERVER=https://example.com/\nREBOOT_STRATEGY=off\nLOCKSMITHD_GROUP=image\n",
		"etc/flatcar/update.conf":        "REBOOT_STRATEGY=\"etcd-lock\"\nLOCKSMITHD_REBOOT_WINDOW_START='Thu 23:00'\n",
		"etc/coreos/update.conf":         "LOCKSMITHD_ENDPOINT=https://a:1,https://b:2\nREBOOT_WINDOW_START=ignored\n",
		"usr/share/coreos/update.conf":   "LOCKSMITHD_ENDPOINT=https://image:1\n",
		"somewhere/else/locksmithd.yaml": "machine: {zone: elsewhere}\n",
	})
	l := load(t, Input{Root: root,
		Environ: []string{
			"REBOOT_WINDOW_LENGTH=1h30m", "LOCKSMITHD_MACHINE_GROUP=env", "LOCKSMITHD_MACHINE_HOSTNAME=env", "LOCKSMITHD_REASON=", "HOME=/root",
			"LOCKSMITHD_REBOOT_COMMAND=/sbin/kexec -e", "LOCKSMITHD_DEBUG=true", "LOCKSMITHD_VERSION=1",
			`LOCKSMITHD_BLACKOUTS=[{from: 2026-12-20, to: 2027-01-02, reason: "the year's end"}]`, "LOCKSMITHD_SERVICE_HOST=10.0.0.1",
		},
		Flags: []Override{{"machine.group", "first", "--group"}, {"machine.group", "flag", "--group"}, {"machine.stage", "2", "--set"}},
	})
	c := l.Config
	if c.Strategy != StrategySlot || c.Machine.Zone != "file" || c.Machine.Hostname != "env" || c.Machine.Group != "flag" || c.Machine.Stage != 2 ||
		!slices.Equal(c.Store.Endpoints, []string{"https://a:1", "https://b:2"}) || !slices.Equal(c.Reboot.Command, []string{"/sbin/kexec", "-e"}) {
		t.Errorf("the configuration is %+v", c)
	}
	if w := c.Window.Windows; len(w) != 1 || w[0].Start != "23:00" || w[0].Length != 90*time.Minute || !slices.Equal(w[0].Days, []string{"Thu"}) {
		t.Errorf("the windows are %+v", w)
	}
	if b := c.Window.Blackouts; len(b) != 1 || b[0].From != "2026-12-20" || b[0].Reason != "the year's end" {
		t.Errorf("the blackouts are %+v", b)
	}
	for setting, origin := range map[string]string{
		"strategy": "REBOOT_STRATEGY in " + root + "/etc/flatcar/update.conf:1", "machine.zone": root + "/" + etc + ":2",
		"windows":         "LOCKSMITHD_REBOOT_WINDOW_START in " + root + "/etc/flatcar/update.conf:2",
		"store.endpoints": "LOCKSMITHD_ENDPOINT in " + root + "/etc/coreos/update.conf:1",
		"machine.group":   "--group", "machine.hostname": "environment variable LOCKSMITHD_MACHINE_HOSTNAME",
	} {
		if l.Origins[setting] != origin {
			t.Errorf("%s comes from %q, want %q", setting, l.Origins[setting], origin)
		}
	}
	if len(l.Warnings) != 1 || !strings.Contains(l.Warnings[0], "LOCKSMITHD_SERVICE_HOST") {
		t.Errorf("the warnings are %q, want one about LOCKSMITHD_SERVICE_HOST", l.Warnings)
	}

	for _, in := range []Input{
		{Root: root, File: root + "/somewhere/else/locksmithd.yaml"},
		{Root: root, Environ: []string{"LOCKSMITHD_CONFIG=" + root + "/somewhere/else/locksmithd.yaml", "LOCKSMITHD_GROUP="}},
	} {
		in.Environ = append(in.Environ, "LOCKSMITHD_REBOOT_WINDOW_LENGTH=1h", "LOCKSMITHD_GROUP=")
		if l := load(t, in); l.Config.Machine.Zone != "elsewhere" || l.Config.Machine.Group != "image" || len(l.Files) != 1 {
			t.Errorf("zone %s, group %s, files %v; want elsewhere, image and one file", l.Config.Machine.Zone, l.Config.Machine.Group, l.Files)
		}
	}
}

// TestNoSlotNoStore: a machine that needs no slot does not check the store's
// quorum, unless the configuration says so.
func TestNoSlotNoStore(t *testing.T) {
	for file, want := range map[string]bool{
		"": true, "strategy: reboot": false, "strategy: reboot\nblockers: {quorum: true}": true, "blockers: {quorum: false}": false,
	} {
		l := load(t, Input{Root: tree(t, map[string]string{etc: file})})
		if l.Config.Blockers.Quorum != want {
			t.Errorf("%q: quorum %t, want %t", file, l.Config.Blockers.Quorum, want)
		}
	}
}

// TestLists: a variable can give a list in several forms.
func TestLists(t *testing.T) {
	for text, want := range map[string][]string{
		"http://a:1":                  {"http://a:1"},
		" http://a:1 , http://b:2":    {"http://a:1", "http://b:2"},
		`["http://a:1", http://b:2]`:  {"http://a:1", "http://b:2"},
		"[http://a:1]\n":              {"http://a:1"},
		"  [ http://a:1,http://b:2 ]": {"http://a:1", "http://b:2"},
	} {
		l := load(t, Input{Root: t.TempDir(), Environ: []string{"LOCKSMITHD_STORE_ENDPOINTS=" + text}})
		if !slices.Equal(l.Config.Store.Endpoints, want) {
			t.Errorf("the list %q gives %q, want %q", text, l.Config.Store.Endpoints, want)
		}
	}
}

// TestRepeatedFlags: a list keeps all elements that repeated flags give.
func TestRepeatedFlags(t *testing.T) {
	root := tree(t, map[string]string{etc: "store: {endpoints: [http://file:1]}\n"})
	l := load(t, Input{Root: root, Flags: []Override{
		{"store.endpoints", "http://a:1", "--endpoint"}, {"hooks.before", "[[drain]]", "--set"}, {"store.endpoints", "http://b:1,http://c:1", "--endpoints"},
		{"hooks.before", "[[stop, x]]", "--set"}, {"reboot.command", "kexec -l", "--set"}, {"reboot.command", "kexec -e", "--set"},
	}})
	c := l.Config
	if got := fmt.Sprint(c.Store.Endpoints, c.Hooks.Before, c.Reboot.Command); got != "[http://a:1 http://b:1 http://c:1] [[drain] [stop x]] [kexec -e]" {
		t.Errorf("the repeated flags give %s", got)
	}
	wrong(t, Input{Root: root, Flags: []Override{{"store.endpoints", "http://a:1", "--endpoint"}, {"store.endpoints", "b", "--set"}}}, "a second endpoint", "--set: store.endpoints[1]: ")
}

func TestSecretsAreNotShown(t *testing.T) {
	root := tree(t, map[string]string{etc: "store: {username: root, password: hunter2}\n"})
	if err := os.Chmod(filepath.Join(root, etc), 0o644); err != nil {
		t.Fatal(err)
	}
	l := load(t, Input{Root: root})
	if c, err := l.Config.Store.ClientConfig(); err != nil || c.Password != "hunter2" {
		t.Errorf("ClientConfig failed or returned a wrong password: %v", err)
	}
	if len(l.Warnings) != 1 || !strings.Contains(l.Warnings[0], "store.password: "+root+"/"+etc) {
		t.Errorf("the warnings are %q, want one about the file's mode", l.Warnings)
	}
	yaml, err := written(l.WriteYAML)
	if err != nil {
		t.Fatal(err)
	}
	text, err := written(l.WriteJSON)
	if err != nil {
		t.Fatal(err)
	}
	shown := string(yaml) + string(text) + sprintAll(l.Config) + sprintAll(l.Config.Store.Password)
	if strings.Contains(shown, "hunter2") || strings.Contains(shown, "68756e7465723") || !strings.Contains(string(yaml), "(hidden)") {
		t.Errorf("the password is shown: %s", shown)
	}
	for _, wrong := range []string{
		"store: {username: root, password: [hunter2]}", "store: {password: hunter2}", "store: {endpoints: [http://root:hunter2@a:1]}",
		"store: {endpoints: [\"root:hunter2@a:1\"]}", "store: {endpoints: [\"http://root:hunter2@a:1:%\"]}", "store: {username: root, password: hunter2, password_file: /x}",
		"store: {username: root, password: {hunter2: 1}}",
	} {
		if _, err := Load(Input{Root: tree(t, map[string]string{etc: wrong})}); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: Load returned %v, want an error without the password", wrong, err)
		}
	}
}

func sprintAll(v any) string { return fmt.Sprintf("%v %+v %#v %s %q %x %d", v, v, v, v, v, v, v) }

func TestPasswordFile(t *testing.T) {
	root := tree(t, map[string]string{"password": "s3cret\r\nmore\n", "empty": "\n"})
	l := load(t, Input{Root: root, Environ: []string{"LOCKSMITHD_ETCD_USERNAME=root", "LOCKSMITHD_STORE_PASSWORD_FILE=" + root + "/password"}})
	if c, err := l.Config.Store.ClientConfig(); err != nil || c.Password != "s3cret" || c.Username != "root" || len(l.Warnings) != 0 {
		t.Errorf("username %v, error %v, warnings %q, or a wrong password", c.Username, err, l.Warnings)
	}
	if err := os.Chmod(root+"/password", 0o604); err != nil {
		t.Fatal(err)
	}
	l = load(t, Input{Root: root, Environ: []string{"LOCKSMITHD_ETCD_USERNAME=root", "LOCKSMITHD_STORE_PASSWORD_FILE=" + root + "/password"}})
	if len(l.Warnings) != 1 || !strings.Contains(l.Warnings[0], "store.password_file") {
		t.Errorf("the warnings are %q, want one about the file's mode", l.Warnings)
	}
	for _, file := range []string{"/empty", "/missing", ""} {
		s := Store{Username: "root", PasswordFile: root + file}
		if _, err := s.ClientConfig(); err == nil || !strings.HasPrefix(err.Error(), "store.password_file: ") {
			t.Errorf("password file %s: ClientConfig returned %v", s.PasswordFile, err)
		}
	}
}

func written(write func(io.Writer) error) ([]byte, error) {
	var out bytes.Buffer
	err := write(&out)
	return out.Bytes(), err
}

// TestShown: the output is a valid file with the same configuration, and it
// names the origin of each setting.
func TestShown(t *testing.T) {
	root := tree(t, map[string]string{etc: "store:\n  endpoints: [http://a:1]\nwindows:\n- {start: 02:00, length: 2h}\npoll: 10s\n"})
	l := load(t, Input{Root: root, Environ: []string{"REBOOT_STRATEGY=off"}})
	shown, err := written(l.WriteYAML)
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		"poll: 10s # " + root + "/" + etc + ":5", "strategy: \"off\" # environment variable REBOOT_STRATEGY", "  timeout: 5s # default",
		"windows: # " + root + "/" + etc + ":3", "blackouts: [] # default",
	} {
		if !strings.Contains(string(shown), line+"\n") {
			t.Errorf("%q is missing in\n%s", line, shown)
		}
	}
	again := load(t, Input{Root: tree(t, map[string]string{etc: string(shown)})})
	if got, want := fmt.Sprintf("%+v", again.Config), fmt.Sprintf("%+v", l.Config); got != want {
		t.Errorf("the output loads as %s, want %s", got, want)
	}
	if len(again.Origins) != len(Settings()) {
		t.Errorf("the output has %d settings, want %d", len(again.Origins), len(Settings()))
	}
	text, err := written(l.WriteJSON)
	if err != nil {
		t.Fatal(err)
	}
	var object struct {
		Config struct {
			Poll    string
			Windows []map[string]any
		}
		Origins map[string]string
	}
	if err := json.Unmarshal(text, &object); err != nil {
		t.Fatal(err)
	}
	if object.Config.Poll != "10s" || len(object.Config.Windows) != 1 || object.Origins["poll"] != root+"/"+etc+":5" {
		t.Errorf("the JSON output is wrong: %s", text)
	}
}

func TestFileInUTF16(t *testing.T) {
	file := "\xff\xfe" + strings.ReplaceAll("poll: 7s\r\n", "", "\x00")[1:]
	if l := load(t, Input{Root: tree(t, map[string]string{etc: file})}); l.Config.Poll != 7*time.Second {
		t.Errorf("poll is %v, want 7s", l.Config.Poll)
	}
}

// TestHiddenCharacters: settings mean what a person sees.
func TestHiddenCharacters(t *testing.T) {
	root := tree(t, map[string]string{
		etc: "\ufeffpoll: 7s\u00a0\r\nmachine: {group: web\u00a0, zone: \" rack\u00a07 \", stage: \"2\\t\"}\r\n" +
			"store: {username: me, password: \"\ufeff secret \"}\r\n" +
			"hooks: {before: [[\"drain\u00a0\", \"--wait\u200b\", \"\\t\", \"a\u00a0b\"]]}\r\n",
		"password": "\ufeff secret\u00a0\r\n",
		"bad":      "sec\u200bret\n",
	})
	l, err := Load(Input{Root: root, Environ: []string{
		"LOCKSMITHD_MACHINE_HOSTNAME=web-1\r", "LOCKSMITHD_REBOOT_WINDOW_START=02:00\u00a0", "LOCKSMITHD_REBOOT_WINDOW_LENGTH=1h\t",
	}})
	if err != nil {
		t.Fatal(err)
	}
	c := &l.Config
	if c.Poll != 7*time.Second || c.Machine.Group != "web" || c.Machine.Zone != "rack 7" || c.Machine.Stage != 2 || c.Machine.Hostname != "web-1" {
		t.Errorf("the settings are %v, %+v", c.Poll, c.Machine)
	}
	if len(c.Windows) != 1 || c.Windows[0].Length != time.Hour {
		t.Errorf("the windows are %+v", c.Windows)
	}
	if want := []string{"drain", "--wait", "\t", "a\u00a0b"}; !slices.Equal(c.Hooks.Before[0], want) {
		t.Errorf("the hook is %q, want %q", c.Hooks.Before[0], want)
	}
	if c.Store.Password != " secret " {
		t.Error("the password is another one")
	}
	c.Store.PasswordFile = root + "/password"
	if client, err := c.Store.ClientConfig(); err != nil || client.Password != " secret" {
		t.Errorf("the file has the password %q, %v", client.Password, err)
	}
	c.Store.PasswordFile = root + "/bad"
	if _, err := c.Store.ClientConfig(); err == nil || !strings.Contains(err.Error(), "/bad: character 4 is a zero-width space") {
		t.Errorf("a hidden character in the password: %v", err)
	}
}

func TestReadID(t *testing.T) {
	root := tree(t, map[string]string{"id": "4f2e81a0\n", "none": "uninitialized\n", "empty": "\n", "long": strings.Repeat("x", 300)})
	m := Machine{IDFile: root + "/id"}
	if id, err := m.ReadID(); err != nil || id != "4f2e81a0" {
		t.Errorf("ReadID() = %q, %v, want the id in the file", id, err)
	}
	m.ID = "given"
	if id, err := m.ReadID(); err != nil || id != "given" {
		t.Errorf("ReadID() = %q, %v, want the configured id", id, err)
	}
	for _, file := range []string{"none", "empty", "long", "missing", "."} {
		m := Machine{IDFile: filepath.Join(root, file)}
		if id, err := m.ReadID(); err == nil {
			t.Errorf("ReadID() = %q for file %s, want an error", id, file)
		}
	}
}
