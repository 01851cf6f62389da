package disk

import (
	"math"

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

func (osFS) Allocated(name string) int64 {
	const blockBytes = 512 // on every file system
	var s unix.Stat_t
	if err := retryInterrupted(func() error { return unix.Stat(name, &s) }); err != nil {
		return 0
	}
	return s.Blocks * blockBytes
}
