package locks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/supervisor"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
)

// child is a command that runs while coordctl holds a lock or another hold.
type child struct {
	supervisor.Command
	Err       error       // why the program was not found
	options   *runOptions // of the hold
	stderr    io.Writer
	cancelled <-chan struct{} // is closed when its run is cancelled; nil if it is no job
	quiet     bool            // only the exit code tells how it has ended, as with flock; etcdctl lock also prints that

	started  bool
	yielded  bool // it got TERM because another client asked for the release, or cancelled the run
	finished bool // it ran to its own end, with or without success
}

// CtrlCError is an error after which coordctl ends by the signal INT, and not with an exit code. A shell takes any exit
// code as a sign that the program has dealt with Ctrl-C, and goes on with its script or loop.
type CtrlCError struct{ error }

func (e CtrlCError) Unwrap() error { return e.error }

// wrapping calls f, which waits for its turn and runs a child. It lets the child and coordctl's own parent see the terminal
// and the signals as if coordctl were not between them.
func (r request) wrapping(f func(request) error) (err error) {
	// The reader of a pipeline may end early. A message to it must neither end coordctl nor change the exit code.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	r.WrapsChild = true
	if r.terminal, err = supervisor.OpenTerminal(); err != nil {
		return err
	}
	defer r.terminal.Close()
	err = f(r)
	interrupted := errors.Is(err, errInterrupted) || exit.Code(err) == exit.SignalBase+int(syscall.SIGINT)
	if interrupted && r.terminal.InterruptedUnderShell() {
		return CtrlCError{err}
	}
	return err
}

// newChild prepares a command that runs under the hold that o describes. r comes from wrapping.
func newChild(r request, o *runOptions, command []string) *child {
	c := &child{options: o, stderr: r.Stderr}
	c.Args, c.Margin, c.Grace = command, o.killMargin(), o.killAfter
	c.Terminal = r.terminal
	c.Path, c.Err = supervisor.LookPath(command[0])
	return c
}

// newRunChild prepares a command of coordctl run.
func newRunChild(r request, o *runOptions, command []string) *child {
	c := newChild(r, o, command)
	c.Stdin = os.Stdin
	c.AwaitGroup = true
	c.quiet = true
	return c
}

// run runs the child while coordctl has the hold, and passes signals on to it. It returns exitStatusError when the child
// has ended, or errLost if the hold did not last. Without a hold, the child runs until it ends.
func (c *child) run(hold *recipes.Hold) error {
	if c.Err != nil {
		return c.Err
	}
	result, err := c.supervise(hold)
	_, supervisorDied := errors.AsType[*supervisor.DiedError](err)
	if err != nil && !supervisorDied {
		if errors.Is(err, os.ErrPermission) { // not wrapped: the general advice for this error is about reading and writing
			return exit.WithAdvice(errors.New(err.Error()), "this user may not execute "+c.Path+"; check its mode with ls -l")
		}
		if cause := setting.Script(c.Args); cause != nil {
			return fmt.Errorf("%w; %w", err, cause)
		}
		return err
	}
	c.started = true
	if len(result.Survivors) > 0 {
		fmt.Fprintln(c.stderr, "Warning: this user may not kill these processes, so they continue:", listProcesses(result.Survivors))
	}
	switch {
	case result.Action != supervisor.None:
		return fmt.Errorf("%w; %v %s", lost(c.options.resourceName(), whyEnded(hold, result)), result.Action, c.Args[0])
	case supervisorDied:
		return exit.WithCode(exit.SignalBase+int(syscall.SIGKILL), fmt.Errorf("%w; killed %s", err, c.Args[0]))
	case result.Status.ExitStatus() == 0 && hold != nil:
		if why := unreportedLoss(hold); why != nil {
			return fmt.Errorf("%w; that was before the end of %s", lost(c.options.resourceName(), why), c.Args[0])
		}
	}
	c.finished = !c.yielded && !result.Interrupted
	return exitStatusError(result.Status, c.quiet)
}

// supervise runs the child on another goroutine, so that a blocked standard error cannot delay signals and renewals.
func (c *child) supervise(hold *recipes.Hold) (result supervisor.Result, err error) {
	var asked <-chan struct{}
	if hold != nil {
		c.Lease, asked = hold, hold.ReleaseAsked()
		c.Env = append(c.Env, c.options.enclosingHoldsWith(hold))
		c.Notices.Suspended = fmt.Sprintf("Warning: a stopped job does not renew %s, so %s will be ended in less than %ds; continue it with fg",
			c.options.lock, c.Args[0], c.options.ttlSeconds)
		c.Notices.Unstoppable = fmt.Sprintf("Warning: %s continues in the background and keeps %s, "+
			"because this user could not kill its processes if the lock expired; fg brings it back", c.Args[0], c.options.lock)
	}
	stop, waiting, ended := make(chan struct{}), make(chan []supervisor.Process, 1), make(chan struct{})
	c.Stop, c.Waiting = stop, waiting
	yield := sync.OnceFunc(func() {
		c.yielded = true
		close(stop)
	})
	go func() {
		defer close(ended)
		result, err = supervisor.Run(c.Command)
	}()
	for {
		select {
		case <-asked:
			asked = nil
			printReleaseRequest(c.stderr, hold.Asker())
			if c.options.yield {
				yield()
			}
		case <-c.cancelled:
			c.cancelled = nil
			yield()
		case processes := <-waiting:
			fmt.Fprintf(c.stderr, "coordctl: waiting for the processes that %s has left: %s; interrupt coordctl to signal them\n",
				c.Args[0], listProcesses(processes))
		case <-ended:
			return result, err
		}
	}
}

// maxListedProcesses bounds the processes that a message names.
const maxListedProcesses = 10

func listProcesses(processes []supervisor.Process) string {
	var names []string
	for _, p := range processes[:min(len(processes), maxListedProcesses)] {
		names = append(names, p.String())
	}
	if more := len(processes) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// verifyTimeout limits the delay after a command if the cluster does not answer.
const verifyTimeout = time.Second

// unreportedLoss returns why the hold was lost, if coordctl had not heard of that when the child ended.
func unreportedLoss(hold *recipes.Hold) error {
	if err := hold.Valid(); err != nil {
		return whyLostOr(hold, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), verifyTimeout)
	defer cancel()
	// A session that expires only during the call has outlasted the child.
	if err := hold.Verify(ctx); errors.Is(err, recipes.ErrLost) && !errors.Is(err, recipes.ErrSessionExpired) {
		return whyLostOr(hold, err)
	}
	return nil
}

// whyEnded returns why the supervisor has ended a child.
func whyEnded(hold *recipes.Hold, result supervisor.Result) error {
	if result.Suspended {
		return errors.New("coordctl was stopped for too long to renew the session")
	}
	remaining := result.Remaining
	late := fmt.Errorf("the cluster has not renewed the session in time, and another client may get the lock in %v",
		human.Duration(remaining.Round(time.Millisecond)))
	if remaining > 0 {
		return late
	}
	return whyLostOr(hold, late)
}

// whyLostOr returns why the hold has ended or, if its context does not say that yet, the fallback.
func whyLostOr(hold *recipes.Hold, fallback error) error {
	if cause := context.Cause(hold.Context()); cause != nil {
		return whyLost(hold, cause)
	}
	return whyLost(hold, fallback)
}

// Bounds of how long before a hold may expire the child gets KILL. That covers the time that the kernel needs, and
// late timers.
const (
	minKillMargin = 100 * time.Millisecond
	maxKillMargin = time.Second
)

// killMargin returns how long before the hold may expire the child gets KILL.
func (o *runOptions) killMargin() time.Duration {
	return min(max(time.Duration(o.ttlSeconds)*time.Second/20, minKillMargin), maxKillMargin)
}

// defaultKillAfter returns the time between TERM and KILL without --kill-after.
func (o *runOptions) defaultKillAfter() time.Duration {
	return time.Duration(cmp.Or(o.ttlSeconds, recipes.DefaultTTLSeconds)) * time.Second / 10
}

// exitStatusError converts a command's exit status into an exit code, with the text of exec.ExitError. With quiet, coordctl
// does not print that text.
func exitStatusError(status syscall.WaitStatus, quiet bool) error {
	code, err := status.ExitStatus(), fmt.Errorf("exit status %d", status.ExitStatus())
	if status.Signaled() {
		code, err = exit.SignalBase+int(status.Signal()), fmt.Errorf("signal: %v", status.Signal())
	}
	if status.CoreDump() {
		err = fmt.Errorf("%w (core dumped)", err)
	}

	if code == 0 {
		return nil
	}
	if quiet || status.Signaled() && status.Signal() == syscall.SIGPIPE { // routine in a pipeline, so shells do not report it either
		err = exit.Quietly(err)
	}
	return exit.WithCode(code, err)
}
