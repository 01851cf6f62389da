// Package experiment runs experiments and measurements. Like a test, each ends at its first error: [T.Check] and [Must] unwind
// the stack up to [Run].
package experiment

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes/retry"
)

// T is a running experiment. Its context ends after its cleanups. Only the goroutine of the experiment may add cleanups.
type T struct {
	context.Context
	cleanups []func()
}

// Main runs an experiment until its end or a signal. After an error, it ends the program with exit code 1.
func Main(do func(t *T)) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := Run(ctx, do); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", filepath.Base(os.Args[0]), err)
		os.Exit(1)
	}
}

// Run runs an experiment, and returns the error that has ended it, or nil.
func Run(ctx context.Context, do func(t *T)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := &T{Context: ctx}
	defer func() {
		for _, f := range slices.Backward(t.cleanups) {
			f()
		}
	}()
	return must.Catch(func() { do(t) })
}

// Step ends the experiment if err is not nil. The error then begins with the name of the step.
func Step(name string, err error) {
	if err != nil {
		must.Succeed(fmt.Errorf("%s: %w", name, err))
	}
}

// Check ends the experiment if err is not nil.
func (t *T) Check(err error) { must.Succeed(err) }

// Fatalf ends the experiment with an error.
func (t *T) Fatalf(format string, args ...any) { t.Check(fmt.Errorf(format, args...)) }

// Cleanup calls f when the experiment has ended, the last one first.
func (t *T) Cleanup(f func()) { t.cleanups = append(t.cleanups, f) }

// TempDir returns a new directory, which is removed when the experiment has ended.
func (t *T) TempDir() string {
	dir := must.Get(os.MkdirTemp("", "coordd-experiment-"))
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// Each calls do for each number below n, up to 100 at a time. If a call has failed, Each ends the experiment when all have returned.
func (t *T) Each(n int, do func(i int)) { t.each(n, 100, do) }

// Together is Each for calls that wait for each other: all of them run at the same time.
func (t *T) Together(n int, do func(i int)) { t.each(n, n, do) }

func (t *T) each(n, atOnce int, do func(i int)) {
	var calls errgroup.Group
	calls.SetLimit(atOnce)
	for i := range n {
		calls.Go(func() error { return must.Catch(func() { do(i) }) })
	}
	t.Check(calls.Wait())
}

// Command runs a program with additional variables, and ends the experiment if it fails.
func (t *T) Command(variables []string, name string, args ...string) {
	cmd := exec.CommandContext(t, name, args...)
	cmd.Env = append(os.Environ(), variables...)
	t.Check(Exec(cmd))
}

// Exec runs a command. An error includes the output.
func Exec(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", cmd, err, out)
	}
	return nil
}

// Sleep waits for d. It ends the experiment if the context ends before.
func (t *T) Sleep(d time.Duration) {
	if !retry.Sleep(t, d) {
		t.Check(context.Cause(t))
	}
}
