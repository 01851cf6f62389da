// Package supervisor runs a command under a lease, and ends all its processes before the lease can expire.
//
// On Linux, the caller's program starts again as the supervisor:
//
//	caller ── lock-supervisor ── command ── descendants
//
// The supervisor is a subreaper: it adopts each descendant whose parent ends. So no process escapes it by a new process
// group, a new session or a double fork, and all have ended exactly when it has no child. The caller tells it over a
// socket when the lease expires. Each of the two covers the failure of the other:
//
//   - If the caller is frozen, the last expiry stands, and the supervisor ends all processes before it.
//   - If the caller dies, the socket closes, and the supervisor begins to end all processes at once.
//   - If the supervisor is stopped, the caller continues it.
//   - If the supervisor dies, the caller, which is a subreaper too, kills all processes.
//
// Without a controlling terminal, the command gets a process group of its own. With one, it joins the caller's group:
// see Terminal. Job control then stops the caller and the command together, but never the supervisor. If the
// command has processes that the supervisor may not kill, the job is continued, because they would outlive the lease.
//
// On other Unix systems, and on Linux without /proc, the supervisor is a goroutine of the caller. It then knows only the
// command and the command's own process group, and Ctrl-Z has no effect. On Windows, no command runs.
package supervisor

import (
	"context"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"
)

// Lease is the right to work for a limited time, such as a lock or a leadership.
type Lease interface {
	// Remaining returns how long the lease lasts without another renewal, or 0 once it is lost.
	Remaining() time.Duration
	// Context ends when the lease is lost.
	Context() context.Context
}

// Command is a program and the rules by which it ends. It inherits the caller's working directory, standard output,
// standard error, and all further descriptors that are not closed on exec.
type Command struct {
	Path  string   // see LookPath
	Args  []string // with the program's name
	Env   []string // empty: the caller's
	Stdin *os.File // nil: the null device

	Terminal *Terminal // see OpenTerminal
	// AwaitGroup makes the normal end that of the last descendant in the command's process group, instead of that of the
	// command's process.
	AwaitGroup bool

	Lease  Lease         // nil: the command has no deadline
	Margin time.Duration // between KILL and the expiry of the lease
	Grace  time.Duration // between TERM and KILL, but at most 5 s if the caller is dead; 0: no TERM

	// SignalWait is how long Run waits for a signal to the caller, if INT, TERM, HUP or QUIT has ended the command before the
	// caller got one. A shutdown signals the processes in any order.
	SignalWait time.Duration

	Notices Notices
	// Stop has the effect of a caught TERM when it is closed.
	Stop <-chan struct{}
	// Waiting receives, at most once, the processes that keep Run waiting after an interrupted command has exited. It
	// needs a buffer. From then on, a caught TERM or INT sends TERM to all of them.
	Waiting chan<- []Process
}

// Notices are written to standard error, each at most once, when a caller with a Terminal and a Lease is found stopped.
type Notices struct {
	Suspended   string // the command will be ended, unless the caller is continued in time
	Unstoppable string // the command could not be ended, so the caller and the command are continued
}

// Action is what the supervisor has done to all processes of a command.
type Action int

// The actions, in the order of escalation.
const (
	None Action = iota
	Terminated
	Killed
)

func (a Action) String() string { return [...]string{"none", "terminated", "killed"}[a] }

// Result tells how a command has ended.
type Result struct {
	Status    syscall.WaitStatus // of the command's process
	Action    Action             // taken because the lease was in danger or lost
	Remaining time.Duration      // of the lease at the time of Action
	Suspended bool               // the caller was stopped at the time of Action
	Survivors []Process          // outlive the lost lease, because the caller's user may not kill them
	// Interrupted says that the caller has got INT, TERM, HUP or QUIT, or has closed Stop. The signal that has ended the command
	// does not tell that: a script may have sent it to itself.
	Interrupted bool
}

// asksToEnd reports whether a signal is one with which people and systemd stop a program.
func asksToEnd(s syscall.Signal) bool {
	return slices.Contains([]syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT}, s)
}

// signalSet has one bit for each signal, as the masks in /proc do.
type signalSet uint64

func setOf(s syscall.Signal) signalSet { return 1 << (s - 1) }

func (set signalSet) has(s syscall.Signal) bool { return set&setOf(s) != 0 }

// Process is a descendant of a command.
type Process struct {
	PID  int
	Name string

	parent, group int
	startTicks    uint64 // distinguishes it from a later process with the same ID
	zombie        bool
	stopped       bool
	ignored       signalSet
}

func (p Process) String() string { return fmt.Sprintf("%q (pid %d)", p.Name, p.PID) }

// DiedError says that the supervisor has ended before the command. Run has then killed the command's processes.
type DiedError struct {
	State *os.ProcessState // of the supervisor
}

func (e *DiedError) Error() string { return fmt.Sprintf("the supervisor has died (%v)", e.State) }
