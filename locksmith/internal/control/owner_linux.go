package control

import (
	"os"
	"syscall"
)

// isOwn reports whether a directory belongs to the user of this process.
func isOwn(dir string) bool {
	var info syscall.Stat_t
	return syscall.Stat(dir, &info) == nil && int(info.Uid) == os.Geteuid()
}
