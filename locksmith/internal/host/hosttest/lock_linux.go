package hosttest

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// HoldLock locks a file until it is closed. Unlike the lock of a process, this kind is visible to the same process.
func HoldLock(t *testing.T, path string) *os.File {
	t.Helper()
	Write(t, path, "")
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
