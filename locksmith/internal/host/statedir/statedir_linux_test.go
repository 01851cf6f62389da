package statedir

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

func TestStateDirWritesThroughNoLink(t *testing.T) {
	for name, link := range map[string]func(target, name string) error{"symbolic": os.Symlink, "hard": os.Link} {
		t.Run(name, func(t *testing.T) {
			dir, other := Dir(t.TempDir()), filepath.Join(t.TempDir(), "other")
			testenv.Must(t, os.WriteFile(other, []byte("untouched"), 0o600))
			testenv.Must(t, link(other, dir.Path("list")))
			testenv.Must(t, link(other, dir.Path("list.new")))

			testenv.Must(t, dir.Write("list", "new"))
			if text, _, err := dir.Read("list"); string(text) != "new" {
				t.Errorf("the file has %q, %v", text, err)
			}
			if text, err := os.ReadFile(other); string(text) != "untouched" {
				t.Errorf("the target of the link has %q, %v", text, err)
			}
		})
	}
}

func TestStateDirGivesFilesToItsOwner(t *testing.T) {
	testenv.NeedRoot(t)
	const agent = 4711
	dir := Dir(t.TempDir())
	testenv.Must(t, os.Chown(string(dir), agent, agent))

	testenv.Must(t, dir.Write("list", "new"))
	var info syscall.Stat_t
	testenv.Must(t, syscall.Stat(dir.Path("list"), &info))
	if info.Uid != agent {
		t.Errorf("the file belongs to user %d, so the agent cannot read it", info.Uid)
	}
}

func TestIsInMemory(t *testing.T) {
	for dir, want := range map[string]bool{"/dev/shm": true, "/var/tmp": false, "/proc": false, "/no/such": false} {
		if got := isInMemory(dir); got != want {
			t.Errorf("isInMemory(%s) = %t", dir, got)
		}
	}
}
