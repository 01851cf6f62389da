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
	return catch(func() { do(t) })
}

// failure is the value of the panic that ends an experiment.
type failure struct{ error }

func catch(do func()) (err error) {
	defer Catch(&err)
	do()
	return nil
}

// Catch makes a function an experiment of its own: deferred there, it sets *err to the error that has ended the function.
func Catch(err *error) {
	switch value := recover().(type) {
	case nil:
	case failure:
		*err = value.error
	default:
		panic(value)
	}
}

// Step ends the experiment if err is not nil. The error then begins with the name of the step.
func Step(name string, err error) {
	if err != nil {
		panic(failure{fmt.Errorf("%s: %w", name, err)})
	}
}

// Must returns v. It ends the experiment if err is not nil.
func Must[V any](v V, err error) V {
	if err != nil {
		panic(failure{err})
	}
	return v
}

// Check ends the experiment if err is not nil.
func (t *T) Check(err error) { Must(t, err) }

// Fatalf ends the experiment with an error.
func (t *T) Fatalf(format string, args ...any) { t.Check(fmt.Errorf(format, args...)) }

// Cleanup calls f when the experiment has ended, the last one first.
func (t *T) Cleanup(f func()) { t.cleanups = append(t.cleanups, f) }

// TempDir returns a new directory, which is removed when the experiment has ended.
func (t *T) TempDir() string {
	dir := Must(os.MkdirTemp("", "coordd-experiment-"))
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// Each calls do for each number below n, up to 100 at a time. If a call has failed, Each ends the experiment when all have returned.
func (t *T) Each(n int, do func(i int)) {
	var calls errgroup.Group
	calls.SetLimit(100)
	for i := range n {
		calls.Go(func() error { return catch(func() { do(i) }) })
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
func (t *T) Sleep(d time.Duration) { t.Check(Sleep(t, d)) }

// Sleep waits for d. If ctx ends before, it returns the cause.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
