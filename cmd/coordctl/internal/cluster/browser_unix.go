//go:build unix

package cluster

import (
	"os/exec"
	"syscall"
)

// ownGroup makes the command the leader of a new process group. Call it before the command starts.
func ownGroup(c *exec.Cmd) {
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
}
