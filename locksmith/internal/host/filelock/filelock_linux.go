package filelock

import (
	"os"

	"golang.org/x/sys/unix"
)

// Try locks a file until it is closed, like flock(1). It returns syscall.EWOULDBLOCK if another
// process holds the lock.
func Try(file *os.File) error { return unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB) }

// isWriteLocked reports whether another process holds a write lock of fcntl(2) on a file. It takes no lock, and needs only
// the right to read.
func isWriteLocked(path string) (bool, error) {
	file, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer file.Close()
	lock := unix.Flock_t{Type: unix.F_RDLCK}
	if err := unix.FcntlFlock(file.Fd(), unix.F_GETLK, &lock); err != nil {
		return false, &os.PathError{Op: "fcntl", Path: path, Err: err}
	}
	return lock.Type != unix.F_UNLCK, nil
}
