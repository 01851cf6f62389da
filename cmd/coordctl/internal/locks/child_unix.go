//go:build unix

package locks

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// hasUnreadInput reports whether standard input is a pipe, a socket or a file with data left. It reads nothing.
func hasUnreadInput() bool {
	n, err := unix.IoctlGetInt(syscall.Stdin, fionread)
	return err == nil && n != 0 // the count overflows for a large file
}
