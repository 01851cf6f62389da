package warnings

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// warningsWith returns the subjects, or else the codes, of the warnings for a machine with these files and one active timer.
func warningsWith(t *testing.T, unit, timer string, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		testenv.Must(t, os.MkdirAll(filepath.Join(root, filepath.Dir(name)), 0o755))
		testenv.Must(t, os.WriteFile(filepath.Join(root, name), []byte(text), 0o600))
	}
	t.Setenv("APT_CONFIG", filepath.Join(root, "apt.conf"))
	var found []string
	for _, warning := range updateWarnings(t.Context(), unit, root, func(name string) bool { return name == timer }) {
		found = append(found, cmp.Or(warning.Subject, string(warning.Code)))
	}
	return strings.Join(found, " ")
}

func TestUpdateWarnings(t *testing.T) {
	const shipped, own = "locksmith-dnf-upgrade.service", "own.service"
	dnf := func(applies string) map[string]string {
		return map[string]string{"usr/bin/dnf": "", "etc/dnf/automatic.conf": "[commands]\napply_updates = " + applies}
	}
	for _, test := range []struct {
		unit, timer string
		files       map[string]string
		want        string
	}{
		{shipped, "", nil, "no-needrestart"},
		{shipped, "", map[string]string{"usr/sbin/needrestart": ""}, ""},
		{own, "apt-daily-upgrade.timer", nil, ""},
		{own, "", dnf("yes"), ""},
		{own, "dnf-automatic.timer", dnf("no"), ""},
		{own, "dnf5-automatic.timer", dnf("True"), "dnf5-automatic.timer"},
		{own, "dnf-automatic-install.timer", dnf("no"), "dnf-automatic-install.timer"},
	} {
		if got := warningsWith(t, test.unit, test.timer, test.files); got != test.want {
			t.Errorf("%+v: the warnings are %q", test, got)
		}
	}
}

func TestWarningOfUnattendedUpgrades(t *testing.T) {
	testenv.NeedProgram(t, "apt-config")
	const timer = "apt-daily-upgrade.timer"
	for settings, want := range map[string]string{
		``:                                    "",
		`Unattended-Upgrade "0";`:             "",
		`Unattended-Upgrade "7";`:             timer,
		`Unattended-Upgrade "1"; Enable "0";`: "",
	} {
		config := fmt.Sprintf("Dir::Etc %q;\nAPT::Periodic { %s };\n", t.TempDir(), settings)
		files := map[string]string{"usr/bin/unattended-upgrade": "", "apt.conf": config}
		if got := warningsWith(t, "own.service", timer, files); got != want {
			t.Errorf("with %q the warnings are %q, want %q", settings, got, want)
		}
	}
}

func TestWarningOfABlacklist(t *testing.T) {
	testenv.NeedProgram(t, "apt-config")
	for list, want := range map[string]string{``: "", `"postgresql-";`: "unread-blacklist"} {
		config := fmt.Sprintf("Dir::Etc %q;\nUnattended-Upgrade::Package-Blacklist { %s };\n", t.TempDir(), list)
		files := map[string]string{"usr/sbin/needrestart": "", "apt.conf": config}
		if got := warningsWith(t, "locksmith-apt-upgrade.service", "", files); got != want {
			t.Errorf("with %q the warnings are %q, want %q", list, got, want)
		}
	}
}
