package supervisor

import (
	"errors"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// now reads a monotonic clock that all processes share, and that runs while the machine is suspended.
func now() time.Duration {
	var t unix.Timespec
	if unix.ClockGettime(unix.CLOCK_BOOTTIME, &t) != nil {
		_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &t) // even a sandbox has this one, because Go needs it
	}
	return time.Duration(t.Nano())
}

// becomeSubreaper makes this process the parent of each descendant whose own parent ends.
func becomeSubreaper() (ok bool) { return unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == nil }

// dieWithParent makes the kernel kill a new process when its parent dies. It does not affect that process's children.
func dieWithParent(a *syscall.SysProcAttr) { a.Pdeathsig = syscall.SIGKILL }

// hasChildren reports whether this process has a child, dead or alive. It reaps none.
func hasChildren() bool {
	err := unix.Waitid(unix.P_ALL, 0, new(unix.Siginfo), unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil)
	return !errors.Is(err, unix.ECHILD)
}

// hasChildIn is hasChildren for the members of a process group.
func hasChildIn(group int) bool {
	return unix.Waitid(unix.P_PGID, group, new(unix.Siginfo), unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil) == nil
}
