package config

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestRestartVariables(t *testing.T) {
	root := t.TempDir()
	dir := filepath.Join(root, "etc/locksmith")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"restart.env":            "LOCKSMITHCTL_WAIT=2h\nLOCKSMITHCTL_CHECK=all\nLOCKSMITHD_GROUP=db\n",
		"restart-web.env":        "# its own\nLOCKSMITHCTL_CHECK='curl -f x'\n",
		"restart-db.service.env": "LOCKSMITHCTL_CHECK=\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for unit, check := range map[string]string{"web": "curl -f x", "web.service": "curl -f x", "db": "", "web.socket": "all"} {
		got, _, err := RestartVariables(root, unit)
		if want := "LOCKSMITHCTL_CHECK=" + check + ";LOCKSMITHCTL_WAIT=2h"; err != nil || strings.Join(got, ";") != want {
			t.Errorf("%s gets %q, %v; want %s", unit, got, err, want)
		}
	}
}

const webFile = "etc/locksmith/restart-web.env"

func TestReadRestart(t *testing.T) {
	got, err := ReadRestart(tree(t, map[string]string{
		unitVariables:               "LOCKSMITHCTL_ENDPOINT=a:1\nLOCKSMITHCTL_CHECK=probe -q\nLOCKSMITHCTL_MEMBER=auto\n",
		"etc/locksmith/restart.env": "LOCKSMITHCTL_STABLE_FOR=1s\nLOCKSMITHCTL_DEADLINE=15m\n",
		webFile:                     "LOCKSMITHCTL_STABLE_FOR=2 min\nLOCKSMITHCTL_MEMBER=none\n",
	}), "web.service")
	want := Restart{Check: []string{"probe", "-q"}, Member: "none", StableFor: 2 * time.Minute, Deadline: 15 * time.Minute}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestRestartWarnsOfMistakesThatKeepTheCheck(t *testing.T) {
	const check = "LOCKSMITHCTL_CHECK=probe\n"
	for _, c := range []struct{ text, check, warning string }{
		{check + "CHECK_URL=http://a\nOWNER=web\nLOCKSMITHD_REBOOT_COMMAND=x\n#CHECK=x", "probe", ""},
		{check + "don't remove LOCKSMITHCTL_CHECK", "probe", ":2: the line is ignored"},
		{"check with the web team", "", ":1: the line is ignored"},
		{check + "LOCKSMITHCTL_ETCD_PASSWORD hunter2", "probe", ":2: the line is ignored"},
		{check + "OWNER=\"web team\n#" + check, "probe", `:2: the quote " is not closed`},
		{check + "OWNER='web\nLOCKSMITHCTL_WAIT=2h", "probe", "LOCKSMITHCTL_WAIT: not set here"},
		{check + "STABLE_FOR=1m", "probe", "write LOCKSMITHCTL_STABLE_FOR"},
		{check + "CHECK=deep", "probe", "write LOCKSMITHCTL_CHECK"},
		{"HEALTH_URL=http://a", "", "write LOCKSMITHCTL_CHECK"},
		{check + "LOCKSMITHCTL_CHECK_TIMEOUT=5s", "probe", "ignores it"},
		{check + "LOCKSMITHCTL_DEADLINE=5", "probe", "needs a unit"},
		{check + "LOCKSMITHCTL_DEADLINE=1m\nLOCKSMITHCTL_DEADLINE=2m", "probe", "overrides"},
		{"LOCKSMITHCTL_CHECK=\"probe -q\n", "probe -q", "is not closed"},
		{`LOCKSMITHCTL_CHECK=probe -A "a"`, `probe -A "a"`, "needs a shell"},
		{"LOCKSMITHCTL_CHECK=probe >/dev/null 2>&1", "probe >/dev/null 2>&1", "needs a shell"},
		{"LOCKSMITHCTL_CHECK=probe # ops", "probe # ops", "put a comment"},
	} {
		got, err := ReadRestart(tree(t, map[string]string{webFile: c.text}), "web")
		said := strings.Join(got.Warnings, "\n")
		if err != nil || strings.Join(got.Check, " ") != c.check {
			t.Errorf("%q: the check is %q, %v; want %s", c.text, got.Check, err, c.check)
		}
		if !strings.Contains(said, c.warning) || c.warning == "" && said != "" || strings.Contains(said, "hunter2") {
			t.Errorf("%q: the warnings are %q, want %q", c.text, said, c.warning)
		}
	}
}

func TestRestartRefusesMistakesThatDropACheck(t *testing.T) {
	for _, text := range []string{
		"CHECK=false", "export check=probe", "LOCKSMITH_CHECK=probe", "LOCKSMITHD_CHECK=probe", "locksmithctl_check=probe",
		"LOCKSMITHCTL_CHEK=probe", "LOCKSMITHCTL_HEALTH=probe", "LOCKSMITHCTL_CHECK=a\nLOCKSMITHCTL_CHECK2=b",
		"LOCKSMITHCTL_CHECK: false", "LOCKSMITHCTL_CHECK curl http://a/?b=c", "\u200bLOCKSMITHCTL_CHECK=probe",
		"Environment=LOCKSMITHCTL_CHECK=probe", "declare -x LOCKSMITHCTL_CHECK=probe",
		"OWNER=\"web\nLOCKSMITHCTL_CHECK=probe", "A=b\\\nLOCKSMITHCTL_CHECK=probe",
		`LOCKSMITHCTL_CHECK=probe "a" | grep b`, "LOCKSMITHCTL_CHECK=a; b", "L\x00",
		"LOCKSMITHCTL_CHECK=a\nLOCKSMITHCTL_CHECK=b", "LOCKSMITHCTL_CHECK=a\nLOCKSMITHCTL_CHECK=",
	} {
		if got, err := ReadRestart(tree(t, map[string]string{webFile: text}), "web"); err == nil || !strings.Contains(err.Error(), webFile) {
			t.Errorf("%q: got %+v, %v; want an error that names the file", text, got, err)
		}
	}
}

func TestRestartNamesAFileThatIsNotRead(t *testing.T) {
	got, err := ReadRestart(tree(t, map[string]string{"etc/locksmith/restart_web.env": "A=b", "etc/locksmith/proxy.env": "A=b"}), "web")
	if err != nil || len(got.Warnings) != 1 || !strings.Contains(got.Warnings[0], "restart_web.env is not read") {
		t.Errorf("got %q, %v", got.Warnings, err)
	}
}
