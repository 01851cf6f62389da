package triggers

import (
	"errors"
	"testing"

	"github.com/coordd/coordd/locksmith/internal/host/filelock"
	"github.com/coordd/coordd/locksmith/internal/host/hosttest"
)

func TestDNFDuringTransaction(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	// While dnf runs, the file "next" becomes the lock.
	hosttest.FakePrograms(t, map[string]string{
		"dnf": `[ ! -e next ] || mv next lock; printf '* %s\nReboot is required\n' "$NAME"; exit 1`,
		"rpm": `[ $1 != --eval ] || echo "$PWD/lock"`,
	})
	var h Triggers
	want := func(when, why string, wantErr error) {
		t.Helper()
		if r, err := h.askDNF(t.Context()); r.Why != why || !errors.Is(err, wantErr) {
			t.Errorf("%s: askDNF returned %q, %v; want %q, %v", when, r.Why, err, why, wantErr)
		}
	}
	t.Setenv("NAME", "glibc")
	file := hosttest.HoldLock(t, "next")
	want("a transaction begins while dnf answers", "", filelock.ErrTransaction)
	file.Close()
	want("it has ended", "glibc", nil)

	file = hosttest.HoldLock(t, "lock")
	want("a transaction begins after an answer", "", filelock.ErrTransaction)
	t.Setenv("NAME", "kernel")
	file.Close()
	want("it has ended too", "kernel", nil)
}
