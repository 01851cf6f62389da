//go:build unix

package main

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// newCommand prepares a command that a child runs.
func newCommand(argv []string) *exec.Cmd { return exec.Command(argv[0], argv[1:]...) }

// forward sends a signal to the child, or to its process group. Without an own group, the terminal has already sent
// os.Interrupt to the child.
func (c *child) forward(s os.Signal) {
	switch {
	case s == syscall.SIGTSTP: // Ctrl-Z
	case c.SysProcAttr != nil && c.SysProcAttr.Setpgid:
		_ = syscall.Kill(-c.Process.Pid, s.(syscall.Signal)) // fails if all processes have ended, which is fine
	case s != os.Interrupt:
		_ = c.Process.Signal(s) // fails if the process has ended
	}
}

// ownGroup makes the command the leader of a new process group. Call it before the command starts.
func ownGroup(c *exec.Cmd) {
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
}

// forwardedSignals are the signals that coordctl passes on to a command. It also catches Ctrl-Z, but does not pass it on:
// coordctl must not stop while the command runs.
var forwardedSignals = []os.Signal{
	os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGTSTP,
}

// groupPoll is the delay between checks for the end of a group whose last processes are not coordctl's children.
const groupPoll = 10 * time.Millisecond

// awaitGroup returns when no process of a group remains. The group's leader must have ended and been waited for.
func awaitGroup(group int) {
	for {
		if _, err := syscall.Wait4(-group, nil, 0, nil); err == nil || errors.Is(err, syscall.EINTR) {
			continue // coordctl may have more children in the group
		}
		if err := syscall.Kill(-group, 0); errors.Is(err, syscall.ESRCH) {
			return
		}
		time.Sleep(groupPoll)
	}
}
