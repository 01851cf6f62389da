package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

func TestCheckFileName(t *testing.T) {
	environ := []string{"LOCKSMITHCTL_TTL=30s", "LOCKSMITHCTL_CHECK=test -e /a"}
	for text, isRefused := range map[string]bool{
		"":                        false,
		"# LOCKSMITHCTL_NAME=a\n": false,
		"LOCKSMITHCTL_TTL=1m\nLOCKSMITHCTL_TTL=30s\nLOCKSMITHCTL_CHECK='test -e /a'\n": false, // a drop-in names the file

		"LOCKSMITHCTL_NAME=a\n":                       true,
		"LOCKSMITHCTL_TTL=1m\n":                       true,
		"LOCKSMITHCTL_TTL=30s\nLOCKSMITHCTL_NAME=a\n": true, // both files have the first line
	} {
		dir := t.TempDir()
		testenv.Must(t, CheckFileName(filepath.Join(dir, "app.env"), environ))
		testenv.Must(t, os.WriteFile(filepath.Join(dir, "app.service.env"), []byte(text), 0o600))
		testenv.Must(t, CheckFileName(filepath.Join(dir, "other.env"), environ))

		err := CheckFileName(filepath.Join(dir, "app.env"), environ)
		if (err != nil) != isRefused {
			t.Errorf("%q: the error is %v, want one: %t", text, err, isRefused)
		}
		if err != nil && !strings.Contains(err.Error(), "app.service.env is not read: move its settings to app.env") {
			t.Errorf("%q: the error is %v", text, err)
		}
	}
}
