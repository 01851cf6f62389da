package disk

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// syncData flushes content and length, but not times: if no block was allocated, the journal has nothing
// to write.
func syncData(f *os.File) error {
	fd := int(f.Fd())
	err := retryInterrupted(func() error { return unix.Fdatasync(fd) })
	runtime.KeepAlive(f)
	return err
}
