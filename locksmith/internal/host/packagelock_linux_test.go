package host

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"
)

func writeLockFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// holdLock locks a file until it is closed. Unlike the lock of a process, this kind is visible to the same process.
func holdLock(t *testing.T, path string) *os.File {
	t.Helper()
	writeLockFile(t, path, "")
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	if err := unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestCheckLocks(t *testing.T) {
	root := t.TempDir()
	want := func(when string, want error) {
		t.Helper()
		if err := checkLocks(filepath.Join(root, ".rpm.lock"), root); !errors.Is(err, want) {
			t.Errorf("%s: checkLocks returned %v, want %v", when, err, want)
		}
	}
	want("no files", nil)
	for _, name := range []string{".rpm.lock", dnf5Lock} {
		file := holdLock(t, filepath.Join(root, name))
		want(name+" is held", errTransaction)
		file.Close()
		want(name+" is released", nil)
	}
	writeLockFile(t, filepath.Join(root, dnf4Lock), strconv.Itoa(os.Getpid()))
	want("dnf4 runs", errTransaction)
	writeLockFile(t, filepath.Join(root, dnf4Lock), "99999999")
	want("dnf4 was killed", nil)
}

func TestDNFDuringTransaction(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	// While dnf runs, the file "next" becomes the lock.
	fakePrograms(t, map[string]string{
		"dnf": `[ ! -e next ] || mv next lock; printf '* %s\nReboot is required\n' "$NAME"; exit 1`,
		"rpm": `[ $1 != --eval ] || echo "$PWD/lock"`,
	})
	var h Host
	want := func(when, why string, wantErr error) {
		t.Helper()
		if r, err := h.askDNF(t.Context()); r.Why != why || !errors.Is(err, wantErr) {
			t.Errorf("%s: askDNF returned %q, %v; want %q, %v", when, r.Why, err, why, wantErr)
		}
	}
	t.Setenv("NAME", "glibc")
	file := holdLock(t, "next")
	want("a transaction begins while dnf answers", "", errTransaction)
	file.Close()
	want("it has ended", "glibc", nil)

	file = holdLock(t, "lock")
	want("a transaction begins after an answer", "", errTransaction)
	t.Setenv("NAME", "kernel")
	file.Close()
	want("it has ended too", "kernel", nil)
}

func TestHeldPackageLock(t *testing.T) {
	root := t.TempDir()
	for _, name := range []string{"var/lib/dpkg/lock-frontend", "var/lib/dpkg/lock", "var/lib/rpm/.rpm.lock"} {
		path := filepath.Join(root, name)
		file := holdLock(t, path)
		if got := heldPackageLock(root); got != path {
			t.Errorf("the held lock is %q, want %s", got, path)
		}
		if file.Close(); heldPackageLock(root) != "" {
			t.Errorf("%s still counts after its release", name)
		}
	}
}
