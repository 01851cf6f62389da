package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes"
)

// child is a command that runs while coordctl holds a lock or another hold.
type child struct {
	*exec.Cmd
	options      *runOptions // of the hold
	waitForGroup bool        // it ends only when its whole process group has ended

	why     error  // why run has told the child to end; nil: it has not
	did     string // "terminated" or "killed"
	yielded bool   // it got TERM because another client asked for the release
}

// newChild prepares a command that runs under the hold that o describes.
func newChild(r request, o *runOptions, command []string) *child {
	c := &child{Cmd: newCommand(command), options: o}
	c.Stdout, c.Stderr = r.stdout, r.stderr
	return c
}

// newRunChild prepares a command of coordctl run. It gets no terminal input, because its process group is not in the
// foreground.
func newRunChild(r request, o *runOptions, command []string) *child {
	c := newChild(r, o, command)
	if !logging.IsTerminal(os.Stdin) {
		c.Stdin = r.cmd.InOrStdin()
	}
	c.waitForGroup = true
	ownGroup(c.Cmd)
	adopt(c.Cmd)
	return c
}

// run runs the child while coordctl has the hold, and passes signals on to it. It returns childError when the child has
// ended, or errLost if it ended the child because of the hold. Without a hold, the child runs until it ends.
func (c *child) run(hold *recipes.Hold, signals ...os.Signal) error {
	// The child must die with coordctl, but the kernel kills it when the thread that started it ends.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	received := make(chan os.Signal, 8)
	signal.Notify(received, signals...)
	defer signal.Stop(received)
	if err := c.Start(); err != nil {
		if cause := setting.Script(c.Args); cause != nil {
			return fmt.Errorf("%w; %w", err, cause)
		}
		return err
	}
	ended := make(chan error, 1)
	go func() {
		err := c.Wait()
		if c.waitForGroup {
			awaitGroup(c.Process.Pid)
		}
		ended <- err
	}()
	var asked, lost <-chan struct{}
	var due <-chan time.Time
	if hold != nil {
		asked, lost, due = hold.ReleaseAsked(), hold.Context().Done(), time.After(0)
	}
	for {
		select {
		case s := <-received:
			c.forward(s)
		case <-asked:
			asked = nil
			printReleaseRequest(c.Stderr, hold.Asker())
			if c.options.yield {
				c.yielded = true
				c.forward(syscall.SIGTERM)
			}
		case <-lost:
			lost, due = nil, c.protect(hold)
		case <-due:
			due = c.protect(hold)
			if due == nil {
				lost = nil
			}
		case err := <-ended:
			if err == nil && c.why == nil && hold != nil {
				c.verify(hold)
			}
			if c.why != nil {
				return fmt.Errorf("%w: %w; %s %s", errLost, c.why, c.did, c.Args[0])
			}
			return childError(err)
		}
	}
}

// finished reports whether the child ran to its own end, with or without success. A crash is such an end; a signal that
// tells it to stop is not.
func (c *child) finished() bool {
	if c.ProcessState == nil || c.why != nil || c.yielded {
		return false
	}
	stops := []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGKILL}
	status, ok := c.ProcessState.Sys().(syscall.WaitStatus)
	return !ok || !status.Signaled() || !slices.Contains(stops, status.Signal())
}

// verifyTimeout limits the delay after a command if the cluster does not answer.
const verifyTimeout = time.Second

// verify notices a loss of the hold that was not reported before the child ended.
func (c *child) verify(hold *recipes.Hold) {
	ctx, cancel := context.WithTimeout(context.Background(), verifyTimeout)
	defer cancel()
	if err := hold.Verify(ctx); errors.Is(err, recipes.ErrLost) {
		c.why, c.did = whyLostOr(hold, err), "that was before the end of"
	}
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

// protect ends the child before another client can get what it holds. It returns a channel that tells when to check again
// if the session is not renewed, or nil once it has killed the child.
func (c *child) protect(hold *recipes.Hold) (again <-chan time.Time) {

	margin := min(max(time.Duration(c.options.ttlSeconds)*time.Second/20, minKillMargin), maxKillMargin)
	remaining := hold.Remaining()
	late := fmt.Errorf("the cluster has not renewed the session in time, and another client may get the lock in %v", remaining.Round(time.Millisecond))
	if remaining <= margin {
		c.why, c.did = whyLostOr(hold, late), "killed"
		c.forward(os.Kill)
		return nil
	}
	if c.why == nil && remaining <= margin+c.options.killAfter {
		c.why, c.did = late, "terminated"
		c.forward(syscall.SIGTERM)
	}
	if c.why == nil {
		remaining -= c.options.killAfter
	}
	return time.After(remaining - margin)
}

// exitSignalBase plus the number of a signal is the exit code for a command that the signal has ended, as in a shell.
const exitSignalBase = 128

// childError converts a command's exit status into an exit code.
func childError(err error) error {
	exit, ok := errors.AsType[*exec.ExitError](err)
	if !ok {
		return err
	}
	if status, ok := exit.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return withCode(exitSignalBase+int(status.Signal()), err)
	}
	return withCode(exit.ExitCode(), err)
}
