package worker

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func TestSecurityRepositories(t *testing.T) {
	for release, want := range map[string]bool{
		"Origin: Debian\nLabel: Debian-Security\nSuite: stable\n": true,
		"Origin: Ubuntu\nSuite: noble-security\nCodename: noble":  true,
		"Codename: bookworm-security\n":                           true,
		"Label: Debian\nSuite: stable-updates\n":                  false,
		"Description: not-security\nSuite: a-security-tool\n":     false,
	} {
		if got := len(securityListPrefixes(fstest.MapFS{"mirror_InRelease": {Data: []byte(release)}})) > 0; got != want {
			t.Errorf("%q counts as a security repository: %v", release, got)
		}
	}
}

func TestPinsAreReadAsAptDoes(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"main.conf", "b", "a.1.pref", "00-first", "old.dpkg-old", "backup~", ".hidden.pref"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	got, err := readPins(filepath.Join(dir, "main.conf"), dir)
	if want := []string{"main.conf", "00-first", "a.1.pref", "b", ""}; err != nil || !slices.Equal(strings.Split(got, "\n\n"), want) {
		t.Errorf("the pins are %q, %v; want %q", got, err, want)
	}

	if got, err := readPins(filepath.Join(dir, "absent"), os.DevNull); got != "" || err != nil {
		t.Errorf("without files, the pins are %q, %v", got, err)
	}
}
