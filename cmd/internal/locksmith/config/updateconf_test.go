package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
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
		got, err := RestartVariables(root, unit)
		if want := "LOCKSMITHCTL_CHECK=" + check + ";LOCKSMITHCTL_WAIT=2h"; err != nil || strings.Join(got, ";") != want {
			t.Errorf("%s gets %q, %v; want %s", unit, got, err, want)
		}
	}
}
