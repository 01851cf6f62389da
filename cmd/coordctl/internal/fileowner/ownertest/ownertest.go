// Package ownertest prepares and checks the owners of files in tests.
package ownertest

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/cmd/coordctl/internal/fileowner"
	"github.com/coordd/coordd/e2e/testenv"
)

// Expect fails the test unless the named files in dir belong to want.
func Expect(t *testing.T, want fileowner.Account, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		info, err := os.Stat(filepath.Join(dir, name))
		testenv.Must(t, err)
		if got := fileowner.Of(info); got != want {
			t.Errorf("%s belongs to %#v, want %#v", name, got, want)
		}
	}
}

// TempDir returns an empty directory with an owner.
func TempDir(t *testing.T, owner fileowner.Account) string {
	t.Helper()
	testenv.NeedRoot(t)
	dir := t.TempDir()
	testenv.Must(t, os.Chown(dir, owner.UID, owner.GID))
	return dir
}
