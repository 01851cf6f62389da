package warnings

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRebootingUpdaters(t *testing.T) {
	const apt, dnf = "etc/apt/apt.conf.d/", "etc/dnf/automatic.conf"
	const dnf5, vendor = "etc/dnf/dnf5-plugins/automatic.conf", "usr/share/dnf5/dnf5-plugins/automatic.conf"
	for _, test := range []struct {
		files map[string]string
		want  string // "": nobody
	}{
		{nil, ""},
		{map[string]string{apt + "50unattended-upgrades": "//Unattended-Upgrade::Automatic-Reboot \"true\";\nUnattended-Upgrade::Automatic-Reboot-Time \"02:00\";\n"}, ""},
		{map[string]string{apt + "50unattended-upgrades": "// when\nUnattended-Upgrade::Automatic-Reboot \"true\";\n"}, "unattended-upgrades may reboot this machine without a slot: write Unattended-Upgrade::Automatic-Reboot \"false\"; in " + apt + "50unattended-upgrades:2"},
		{map[string]string{apt + "50": "Unattended-Upgrade {\n  Automatic-Reboot \"1\";\n};\n"}, apt + "50:2"},
		{map[string]string{apt + "50": "Unattended-Upgrade::Automatic-Reboot \"true\";\n", apt + "60": "Unattended-Upgrade::Automatic-Reboot \"false\";\n"}, ""},
		{map[string]string{dnf: "[commands]\n# reboot = when-changed\nreboot = never\n"}, ""},
		{map[string]string{dnf: "[commands]\nreboot = when-needed\n"}, "dnf-automatic may reboot this machine without a slot: write reboot = never in " + dnf + ":2"},
		{map[string]string{dnf: "reboot='when-changed'\n"}, dnf + ":1"},
		{map[string]string{dnf5: "reboot = when-needed\n", dnf: "reboot = never\n", vendor: "reboot = never\n"}, dnf5 + ":1"},
		{map[string]string{vendor: "reboot = when-needed\n", dnf: "[commands]\n"}, vendor + ":1"},
		{map[string]string{vendor: "reboot = when-needed\n", dnf: "reboot = never\n"}, ""},
	} {
		root := t.TempDir()
		for name, text := range test.files {
			if err := os.MkdirAll(filepath.Join(root, filepath.Dir(name)), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		got := strings.ReplaceAll(strings.Join(RebootingUpdaters(root), "\n"), root+"/", "")
		if test.want == "" && got != "" || !strings.HasSuffix(got, test.want) {
			t.Errorf("%q: RebootingUpdaters returned %q, want %q", test.files, got, test.want)
		}
	}
}
