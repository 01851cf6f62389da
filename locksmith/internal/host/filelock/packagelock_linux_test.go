package filelock

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
)

func TestCheckTransaction(t *testing.T) {
	root := t.TempDir()
	want := func(when string, want error) {
		t.Helper()
		if err := CheckTransaction(filepath.Join(root, ".rpm.lock"), root); !errors.Is(err, want) {
			t.Errorf("%s: CheckTransaction returned %v, want %v", when, err, want)
		}
	}
	want("no files", nil)
	for _, name := range []string{".rpm.lock", dnf5Lock} {
		file := hosttest.HoldLock(t, filepath.Join(root, name))
		want(name+" is held", ErrTransaction)
		file.Close()
		want(name+" is released", nil)
	}
	hosttest.Write(t, filepath.Join(root, dnf4Lock), strconv.Itoa(os.Getpid()))
	want("dnf4 runs", ErrTransaction)
	hosttest.Write(t, filepath.Join(root, dnf4Lock), "99999999")
	want("dnf4 was killed", nil)
}

func TestHeldPackageLock(t *testing.T) {
	root := t.TempDir()
	for _, name := range []string{"var/lib/dpkg/lock-frontend", "var/lib/dpkg/lock", "var/lib/rpm/.rpm.lock"} {
		path := filepath.Join(root, name)
		file := hosttest.HoldLock(t, path)
		if got := HeldPackageLock(root); got != path {
			t.Errorf("the held lock is %q, want %s", got, path)
		}
		if file.Close(); HeldPackageLock(root) != "" {
			t.Errorf("%s still counts after its release", name)
		}
	}
}
