//go:build unix

package main

import (
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// ownGroup makes the command the leader of a new process group. Call it before the command starts.
func ownGroup(c *exec.Cmd) {
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
}

// hasUnreadInput reports whether standard input is a pipe, a socket or a file with data left. It reads nothing.
func hasUnreadInput() bool {
	n, err := unix.IoctlGetInt(syscall.Stdin, fionread)
	return err == nil && n != 0 // the count overflows for a large file
}
