//go:build unix

package supervisor

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// killedStatus is the status of a process that KILL has ended.
const killedStatus = syscall.WaitStatus(syscall.SIGKILL)

// tree is the processes of a command. Its core is the command's own process group or, without one, the command's process.
type tree struct {
	group Group
	// separate says that the supervisor has its own process, whose descendants are all the command's. Otherwise only the
	// core is known.
	separate bool

	pid       int
	exitedAt  time.Duration // when the command's process was reaped, or 0
	coreEnded bool          // from then on, pid may name another process
}

// newCmd prepares a process with this one's standard output and standard error.
func newCmd(path string, args []string, stdin *os.File, group Group) *exec.Cmd {
	c := &exec.Cmd{Path: path, Args: args, Stdout: os.Stdout, Stderr: os.Stderr}
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: group != CallersGroup}
	if stdin != nil {
		c.Stdin = stdin
	}
	return c
}

func (t *tree) start(s spec, stdin *os.File) error {
	c := newCmd(s.Path, s.Args, stdin, t.group)
	c.Env = s.Env
	dieWithParent(c.SysProcAttr)
	if err := c.Start(); err != nil {
		return err
	}
	if t.separate && t.group == CallersGroup {
		// The command has inherited the caller's group, and the supervisor must escape that group's signals. It leaves the
		// session too. A parent in the same session would keep the group from counting as orphaned, and Ctrl-Z would
		// then stop it even where no shell can continue it.
		_, _ = syscall.Setsid() // fails only for the leader of a group
	}
	t.pid = c.Process.Pid
	_ = c.Process.Release() // never fails on Unix; reap waits for the process
	return nil
}

// core returns the argument of kill and wait4 that names the core.
func (t *tree) core() int {
	if t.group == CallersGroup {
		return t.pid
	}
	return -t.pid
}

// reap collects the processes that have ended, and updates the state.
func (t *tree) reap(s *state) {
	const anyChild = -1
	childless := false
	if t.separate {
		childless = t.collect(anyChild, s)
	} else {
		t.collect(t.pid, s) // it may have left its group
		t.collect(t.core(), s)
	}
	if s.Exited && !t.coreEnded {
		t.coreEnded = t.group == CallersGroup || errors.Is(syscall.Kill(t.core(), 0), syscall.ESRCH)
	}
	s.Ended = t.coreEnded || s.Exited && t.group != AwaitedGroup
	s.Empty = childless || !t.separate && t.coreEnded
}

// collect reaps the children that have exited. target selects them, as in wait4. It reports whether no such child is left.
func (t *tree) collect(target int, s *state) (none bool) {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(target, &status, syscall.WNOHANG, nil)
		if err != nil || pid == 0 {
			return errors.Is(err, syscall.ECHILD)
		}
		if pid == t.pid && !s.Exited {
			s.Exited, s.Status, t.exitedAt = true, status, now()
		}
	}
}

// pollDelay returns when to call reap again. No SIGCHLD tells that the last process has left a group, or has ended as
// the child of another.
func (t *tree) pollDelay() time.Duration {
	if t.exitedAt == 0 || t.coreEnded {
		return maxDelay
	}
	return boundedDelay((now() - t.exitedAt) / 10)
}

// signal sends a signal to the core.
func (t *tree) signal(s syscall.Signal) {
	if !t.coreEnded {
		_ = syscall.Kill(t.core(), s) // fails if the processes have ended, or are another user's
	}
}

// others returns the processes outside the core.
func (t *tree) others() (found []Process) {
	if !t.separate {
		return nil
	}
	for _, p := range descendants(nil) {
		if inCore := p.PID == t.core() || p.group == -t.core(); t.coreEnded || !inCore {
			found = append(found, p)
		}
	}
	return found
}

// terminateAll sends TERM once to each process, and CONT so that a stopped one can handle it. It lists them first, to
// spare those that a handler starts for its cleanup.
func (t *tree) terminateAll() {
	others := t.others()
	t.signal(syscall.SIGTERM)
	t.signal(syscall.SIGCONT)
	terminate(others)
}

func terminate(processes []Process) {
	for _, p := range processes {
		p.signal(syscall.SIGTERM)
		p.signal(syscall.SIGCONT)
	}
}

// killAll begins with the core, because listing the others takes time on a large machine.
func (t *tree) killAll() {
	t.signal(syscall.SIGKILL)
	for _, p := range t.others() {
		p.signal(syscall.SIGKILL)
	}
}
