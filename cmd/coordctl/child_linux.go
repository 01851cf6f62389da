package main

import (
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// dieWithParent makes the kernel kill the command when coordctl dies for any reason. Processes that the command has
// started survive. Call it before the command starts.
func dieWithParent(c *exec.Cmd) { c.SysProcAttr.Pdeathsig = syscall.SIGKILL }

// adoptOrphans makes coordctl the parent of descendants whose own parent has ended, so that it can wait for them.
func adoptOrphans() {
	_ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) // if this fails, awaitGroup polls
}
