package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/cmd/internal/supervisor"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes"
)

// child is a command that runs while coordctl holds a lock or another hold.
type child struct {
	supervisor.Command
	Err     error       // why the program was not found
	options *runOptions // of the hold
	stderr  io.Writer

	started  bool
	yielded  bool // it got TERM because another client asked for the release
	finished bool // it ran to its own end, with or without success
}

// newChild prepares a command that runs under the hold that o describes.
func newChild(r request, o *runOptions, command []string) *child {
	c := &child{options: o, stderr: r.stderr}
	c.Args, c.Margin, c.Grace = command, o.killMargin(), o.killAfter
	c.Path, c.Err = supervisor.LookPath(command[0])
	return c
}

// newRunChild prepares a command of coordctl run. It gets no terminal input, because its process group is not in the
// foreground.
func newRunChild(r request, o *runOptions, command []string) *child {
	c := newChild(r, o, command)
	if !logging.IsTerminal(os.Stdin) {
		c.Stdin = os.Stdin
	}
	c.Group = supervisor.AwaitedGroup
	return c
}

// run runs the child while coordctl has the hold, and passes signals on to it. It returns exitStatusError when the child
// has ended, or errLost if the hold did not last. Without a hold, the child runs until it ends.
func (c *child) run(hold *recipes.Hold, signals ...os.Signal) error {
	if c.Err != nil {
		return c.Err
	}
	c.Signals = signals
	result, err := c.supervise(hold)
	_, supervisorDied := errors.AsType[*supervisor.DiedError](err)
	if err != nil && !supervisorDied {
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
		return fmt.Errorf("%w: %w; %v %s", errLost, whyEnded(hold, result.Remaining), result.Action, c.Args[0])
	case supervisorDied:
		return withCode(exitSignalBase+int(syscall.SIGKILL), fmt.Errorf("%w; killed %s", err, c.Args[0]))
	case result.Status.ExitStatus() == 0 && hold != nil:
		if why := unreportedLoss(hold); why != nil {
			return fmt.Errorf("%w: %w; that was before the end of %s", errLost, why, c.Args[0])
		}
	}
	c.finished = !c.yielded && !result.Aborted()
	return exitStatusError(result.Status)
}

// supervise runs the child on another goroutine, so that a blocked standard error cannot delay signals and renewals.
func (c *child) supervise(hold *recipes.Hold) (result supervisor.Result, err error) {
	// Ctrl-C also ends the reader of a pipeline. A message to it must not end coordctl.
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)
	var asked <-chan struct{}
	if hold != nil {
		c.Lease, asked = hold, hold.ReleaseAsked()
	}
	stop, waiting, ended := make(chan struct{}), make(chan []supervisor.Process, 1), make(chan struct{})
	c.Stop, c.Waiting = stop, waiting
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
				c.yielded = true
				close(stop)
			}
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
	ctx, cancel := context.WithTimeout(context.Background(), verifyTimeout)
	defer cancel()
	if err := hold.Verify(ctx); errors.Is(err, recipes.ErrLost) {
		return whyLostOr(hold, err)
	}
	return nil
}

// whyEnded returns why the supervisor has ended a child whose hold had the given time left.
func whyEnded(hold *recipes.Hold, remaining time.Duration) error {
	late := fmt.Errorf("the cluster has not renewed the session in time, and another client may get the lock in %v", remaining.Round(time.Millisecond))
	if remaining > 0 {
		return late
	}
	return whyLostOr(hold, late)
}

// whyLostOr returns why the hold has ended or, if its context does not say that yet, the fallback.
func whyLostOr(hold *recipes.Hold, fallback error) error {
	if why := whyLost(hold); why != nil {
		return why
	}
	return fallback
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

// exitSignalBase plus the number of a signal is the exit code for a command that the signal has ended, as in a shell.
const exitSignalBase = 128

// exitStatusError converts a command's exit status into an exit code, with the text of exec.ExitError.
func exitStatusError(status syscall.WaitStatus) error {
	switch {
	case status.CoreDump():
		return withCode(exitSignalBase+int(status.Signal()), fmt.Errorf("signal: %v (core dumped)", status.Signal()))
	case status.Signaled():
		return withCode(exitSignalBase+int(status.Signal()), fmt.Errorf("signal: %v", status.Signal()))
	case status.ExitStatus() != 0:
		return withCode(status.ExitStatus(), fmt.Errorf("exit status %d", status.ExitStatus()))
	}
	return nil
}
