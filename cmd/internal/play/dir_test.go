package play

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// TestKilledPlayground checks that the next playground removes the directory of a killed one, but not that of a running
// one.
func TestKilledPlayground(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	var dirs [2]*os.File
	for i := range dirs {
		var err error
		if dirs[i], err = newDir(); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dirs[i].Name(), "n1.log"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	killed, lives := dirs[0], dirs[1]
	killed.Close()
	next, err := newDir()
	if err != nil {
		t.Fatal(err)
	}
	defer next.Close()
	if _, err := os.Stat(killed.Name()); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the folder of the killed playground still exists: %v", err)
	}
	if _, err := os.Stat(lives.Name()); err != nil {
		t.Error(err)
	}
}
