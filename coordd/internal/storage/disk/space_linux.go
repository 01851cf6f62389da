package disk

import (
	"math"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

func (osFS) Space(dir string) Space {
	var s unix.Statfs_t
	if err := retryInterrupted(func() error { return unix.Statfs(dir, &s) }); err != nil {
		return Space{}
	}
	// Network file systems without a limit report 8 EiB or more, with which sums would overflow.
	bytes := func(blocks uint64) int64 { return int64(min(float64(blocks)*float64(s.Frsize), math.MaxInt64/8)) }
	return Space{Free: bytes(s.Bavail), Total: bytes(s.Blocks)}
}

// Preallocate gives a range of a real file its blocks, also beyond its end. That changes neither its size nor its content.
func Preallocate(name string, offset, bytes int64) error {
	file, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close() // nothing was written
	return fallocate(file, unix.FALLOC_FL_KEEP_SIZE, offset, bytes)
}

func (f osFile) Allocate(size int64) error {
	if err := fallocate(f.File, 0, 0, size); err != nil {
		return &os.PathError{Op: "allocate", Path: f.Name(), Err: err}
	}
	return nil
}

func fallocate(f *os.File, mode uint32, offset, bytes int64) error {
	defer runtime.KeepAlive(f)
	return retryInterrupted(func() error { return unix.Fallocate(int(f.Fd()), mode, offset, bytes) })
}

func (osFS) Allocated(name string) int64 {
	const blockBytes = 512 // on every file system
	var s unix.Stat_t
	if err := retryInterrupted(func() error { return unix.Stat(name, &s) }); err != nil {
		return 0
	}
	return s.Blocks * blockBytes
}
