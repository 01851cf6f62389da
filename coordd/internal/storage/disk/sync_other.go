//go:build !linux

package disk

import "os"

// syncData flushes the whole file: not every system has fdatasync.
func syncData(f *os.File) error { return f.Sync() }
