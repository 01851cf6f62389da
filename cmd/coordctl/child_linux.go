package main

import (
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// adopt makes the kernel kill the command when coordctl dies for any reason; processes that the command has started
// survive. It also makes coordctl the parent of descendants whose own parent has ended, so that it can wait for them.
// Call it before the command starts.
func adopt(c *exec.Cmd) {
	c.SysProcAttr.Pdeathsig = syscall.SIGKILL
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // if this fails, awaitGroup polls
}
