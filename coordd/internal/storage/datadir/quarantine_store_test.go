package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

func TestQuarantinedStoreIsNotOverwritten(t *testing.T) {
	l := Layout{Data: t.TempDir()}
	if err := os.MkdirAll(l.Snap(), 0o700); err != nil {
		t.Fatal(err)
	}
	var dirs []string
	for n := range maxQuarantinedStores + 2 {
		if err := os.WriteFile(l.Store(), []byte{byte(n)}, 0o600); err != nil {
			t.Fatal(err)
		}
		dir, err := l.QuarantineStore(disk.OS(), 7, 1)
		if err != nil {
			t.Fatal(err)
		}
		dirs = append(dirs, dir)
	}
	for n, want := range []byte{0, 1, 2, 3, 6, 6, 6} {
		if got, err := os.ReadFile(filepath.Join(dirs[n], "db")); err != nil || got[0] != want {
			t.Errorf("%s has store %v, want %d: %v", dirs[n], got, want, err)
		}
	}
}
