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

func TestCheckFileNameOfSiblings(t *testing.T) {
	for sibling, isRefused := range map[string]bool{
		"app": true, "app.conf": true, "app.ENV": true, "app.env.txt": true, "app.timer.env": true, "lock-leader@app.env": true,

		"app.v2.env": false, "app.conf.env": false, "app2.env": false, "App.env": false, "lock-leader@app2.env": false,
		"app.pem": false, "app/password": false, "app.env~": false, ".app.env.swp": false, "app.env.dpkg-old": false, "app.env.bak": false,
	} {
		dir := t.TempDir()
		own, path := filepath.Join(dir, "app.env"), filepath.Join(dir, sibling)
		testenv.Must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		testenv.Must(t, os.WriteFile(path, []byte("LOCKSMITHCTL_NAME=a\n"), 0o600))
		if err := CheckFileName(own, nil, "lock-leader@app"); (err != nil) != isRefused {
			t.Errorf("%s: the error is %v, want one: %t", sibling, err, isRefused)
		}
		testenv.Must(t, CheckFileName(own, []string{"LOCKSMITHCTL_NAME=a"}, "lock-leader@app")) // a drop-in names the file

		testenv.Must(t, os.WriteFile(own, []byte("LOCKSMITHCTL_NAME=b\n"), 0o600))
		testenv.Must(t, CheckFileName(own, nil, "lock-leader@app"))
	}
}
