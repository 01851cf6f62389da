//go:build unix

package supervisor

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"
)

// killedStatus is the status of a process that KILL has ended.
const killedStatus = syscall.WaitStatus(syscall.SIGKILL)

// tree is the processes of a command. Its core gets the signals that the caller passes on. The core is the process group
// that the command leads, if any, and the command's processes in the caller's group. A command can have both: timeout(1)
// leaves the caller's group for one of its own.
type tree struct {
	placement  placement
	awaitGroup bool
	// separate says that the supervisor has its own process, whose descendants are all the command's. Otherwise only the
	// core is known.
	separate bool

	pid           int
	callersPGID   int           // with callersGroup; 0 if that group lies outside the PID namespace
	exitedAt      time.Duration // when the command's process was reaped, or 0
	ownGroupEnded bool          // from then on, pid may name another process or group
	coreEnded     bool
}

// newCmd prepares a process with this one's standard output and standard error.
func newCmd(path string, args []string, stdin *os.File, where placement) *exec.Cmd {
	c := &exec.Cmd{Path: path, Args: args, Stdout: os.Stdout, Stderr: os.Stderr}
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: where == ownGroup, Setsid: where == ownSession}
	if stdin != nil {
		c.Stdin = stdin
	}
	return c
}

func (t *tree) start(s spec, stdin *os.File) error {
	t.callersPGID = syscall.Getpgrp()
	err := t.spawn(s, stdin)
	if errors.Is(err, syscall.ENOEXEC) && isShellScript(s.Path) { // as execvp(3) does
		s.Args = append([]string{shell, "--", s.Path}, s.Args[1:]...)
		s.Path = shell
		err = t.spawn(s, stdin)
	}
	if err != nil {
		return err
	}
	if t.separate && t.placement == callersGroup {
		// The command has inherited the caller's group, and the supervisor must escape that group's signals. It leaves the
		// session too. A parent in the same session would keep the group from counting as orphaned, and Ctrl-Z would
		// then stop it even where no shell can continue it.
		_, _ = syscall.Setsid() // fails only for the leader of a group
	}
	return nil
}

func (t *tree) spawn(s spec, stdin *os.File) error {
	c := newCmd(s.Path, s.Args, stdin, t.placement)
	c.Env = s.Env
	dieWithParent(c.SysProcAttr)
	if err := c.Start(); err != nil {
		return err
	}
	t.pid = c.Process.Pid
	_ = c.Process.Release() // never fails on Unix; reap waits for the process
	return nil
}

// shell runs the scripts that name no interpreter.
const shell = "/bin/sh"

// isShellScript reports whether a file that the kernel cannot execute is meant for the shell. A program for another CPU
// is not, and neither is a script whose #! line has failed, for example after a byte-order mark.
func isShellScript(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	start := make([]byte, 256)
	n, _ := file.Read(start) // an empty file is a script, and the shell reports other errors
	line, _, _ := bytes.Cut(start[:n], []byte("\n"))
	line = bytes.TrimPrefix(line, []byte("\ufeff"))
	return !slices.Contains(line, 0) && !bytes.HasPrefix(line, []byte("#!"))
}

// reap collects the processes that have ended, and updates the state.
func (t *tree) reap(s *state) {
	const anyChild = -1
	childless := false
	if t.separate {
		childless = t.collect(anyChild, s)
	} else {
		t.collect(t.pid, s) // it may have left its group
		t.collect(-t.pid, s)
	}
	if s.Exited && !t.ownGroupEnded {
		t.ownGroupEnded = errors.Is(syscall.Kill(-t.pid, 0), syscall.ESRCH)
	}
	if t.ownGroupEnded && !t.coreEnded {
		t.coreEnded = childless || !t.remainsInCallersGroup()
	}
	s.Ended = t.coreEnded || (s.Exited && !t.awaitGroup)
	s.Empty = childless || (!t.separate && t.coreEnded)
}

// remainsInCallersGroup reports whether a descendant is in the caller's group. It asks the kernel about its children
// first, because a listing can miss a process whose parent has just ended.
func (t *tree) remainsInCallersGroup() bool {
	if !t.separate || t.placement != callersGroup {
		return false
	}
	return hasChildIn(t.callersPGID) || slices.ContainsFunc(t.list(), t.isInCallersGroup)
}

func (t *tree) isInCallersGroup(p Process) bool {
	return t.placement == callersGroup && p.group == t.callersPGID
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
	t.signalOwnGroup(s)
	t.signalInCallersGroup(s)
}

func (t *tree) signalOwnGroup(s syscall.Signal) {
	if !t.ownGroupEnded {
		_ = syscall.Kill(-t.pid, s) // fails if the command leads no group, or the processes are another user's
	}
}

// signalInCallersGroup signals the command's processes one by one, because the group has other members too.
func (t *tree) signalInCallersGroup(s syscall.Signal) {
	if t.placement != callersGroup {
		return
	}
	processes := t.list() // before any signal, to spare what a handler starts for its cleanup
	if group, err := syscall.Getpgid(t.pid); err == nil && group == t.callersPGID {
		t.signalCommand(s) // the list may lack the command
	}
	for _, p := range processes {
		isCommand := t.exitedAt == 0 && p.PID == t.pid
		if !isCommand && t.isInCallersGroup(p) {
			p.signal(s)
		}
	}
}

func (t *tree) signalCommand(s syscall.Signal) {
	if t.exitedAt == 0 {
		_ = syscall.Kill(t.pid, s) // fails if the process is another user's
	}
}

// list returns the command's processes, or none if the supervisor cannot tell them from the caller's.
func (t *tree) list() []Process {
	if !t.separate {
		return nil
	}
	return descendants(nil)
}

// others returns the processes outside the core.
func (t *tree) others() (found []Process) {
	for _, p := range t.list() {
		inOwnGroup := !t.ownGroupEnded && p.group == t.pid
		if !inOwnGroup && !t.isInCallersGroup(p) {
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

// killAll begins with the processes that need no listing, because that takes time on a large machine.
func (t *tree) killAll() {
	t.signalOwnGroup(syscall.SIGKILL)
	t.signalCommand(syscall.SIGKILL)
	for _, p := range t.list() {
		p.signal(syscall.SIGKILL)
	}
}
