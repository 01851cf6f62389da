//go:build unix

package backend

import (
	"errors"
	"fmt"
	"math"
	"os"

	"golang.org/x/sys/unix"
)

// lockShared takes bbolt's own lock for reading, or returns ErrInUse.
func lockShared(file *os.File) error {
	if err := unix.Flock(int(file.Fd()), unix.LOCK_SH|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		return ErrInUse
	} else if err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	return nil
}

// lockExclusive takes bbolt's own lock for writing. It waits for readers in other processes.
func lockExclusive(file *os.File) error { return unix.Flock(int(file.Fd()), unix.LOCK_EX) }

// duplicate returns another descriptor of an open file. Both share the lock.
func duplicate(file *os.File) (*os.File, error) {
	fd, err := unix.FcntlInt(file.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), file.Name()), nil
}

func unlock(file *os.File) {
	_ = unix.Flock(int(file.Fd()), unix.LOCK_UN) // fails only if there is no lock
}

// addressSpace returns how many bytes the process may map.
func addressSpace() uint64 {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_AS, &limit); err != nil {
		return math.MaxUint
	}
	return min(limit.Cur, math.MaxUint)
}

func freeBytes(dir string) (uint64, error) {
	var disk unix.Statfs_t
	err := unix.Statfs(dir, &disk)
	return disk.Bavail * uint64(disk.Bsize), err
}
