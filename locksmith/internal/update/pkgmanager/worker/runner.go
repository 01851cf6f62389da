package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/command"
	"github.com/coordd/coordd/locksmith/internal/host/filelock"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

const (
	lockPoll           = time.Second
	prepareLockTimeout = time.Minute // then the status of the rollout shows the lock
	busTimeout         = time.Minute
	outputDelay        = 5 * time.Second // for output of processes that a program has left behind
	errorLines         = 4               // the last lines of a program's errors say why it has failed
	dnfLockedExitCode  = 200             // of dnf4 with exit_on_lock
)

// runner runs the programs of a package manager. Unlike package command, it leaves alone the daemons that they start.
type runner struct {
	log         io.Writer
	locks       []string      // for [filelock.BusyPackageLock]
	lockTimeout time.Duration // 0: none
}

func newCommand(ctx context.Context, argv []string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	// The hooks of apt and dnf must not restart services: they would do so without the exclusions of restartServices.
	cmd.Env = append(os.Environ(), "NEEDRESTART_SUSPEND=1", "NEEDRESTART_MODE=l")
	cmd.WaitDelay = outputDelay
	return cmd
}

func runCommand(cmd *exec.Cmd) error {
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("%s: %w", cmd.Args[0], err)
	}
	return nil
}

// exitCode returns the exit code in an error of a runner. It is -1 if the program did not start, or was killed.
func exitCode(err error) int {
	if err == nil {
		return 0
	}
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode()
	}
	return -1
}

// capture runs a program in the C locale, and copies its output to log. An error ends with the program's own words.
func capture(ctx context.Context, log io.Writer, argv []string) (stdout, stderr string, err error) {
	var output, complaints strings.Builder
	cmd := newCommand(ctx, argv)
	cmd.Env = append(cmd.Env, command.Untranslated()...)
	cmd.Stdout = io.MultiWriter(&output, lenientWriter{log})
	cmd.Stderr = io.MultiWriter(&complaints, lenientWriter{log})
	err = runCommand(cmd)
	if err != nil && complaints.Len() > 0 {
		lines := strings.Split(strings.TrimSpace(complaints.String()), "\n")
		err = fmt.Errorf("%w: %s", err, strings.Join(lines[max(0, len(lines)-errorLines):], " "))
	}
	return output.String(), complaints.String(), err
}

// lenientWriter ignores errors, so that a failure of the journal does not break the pipe of a package manager.
type lenientWriter struct{ to io.Writer }

func (w lenientWriter) Write(p []byte) (int, error) {
	_, _ = w.to.Write(p) // see above
	return len(p), nil
}

// query returns the output of a program, also if that has failed.
func (r *runner) query(ctx context.Context, argv ...string) (string, error) {
	stdout, _, err := capture(ctx, io.Discard, argv)
	return stdout, err
}

// fetch runs a program that reads from the repositories.
func (r *runner) fetch(ctx context.Context, argv ...string) error {
	return r.whenUnlocked(ctx, func() error {
		_, _, err := capture(ctx, r.log, argv)
		return err
	})
}

// change runs a program that changes packages. Their scripts get the machine's locale, and the log itself instead of
// a pipe, which would break under a daemon that they start.
func (r *runner) change(ctx context.Context, argv ...string) error {
	return r.whenUnlocked(ctx, func() error {
		cmd := newCommand(ctx, argv)
		cmd.Stdout = r.log
		cmd.Stderr = r.log
		return runCommand(cmd)
	})
}

// whenUnlocked calls run when all locks are free, and again if another program has taken one first.
func (r *runner) whenUnlocked(ctx context.Context, run func() error) error {
	for {
		if err := r.await(ctx, r.busyLock); err != nil {
			return err
		}
		err := run()
		if err == nil || (exitCode(err) != dnfLockedExitCode && r.busyLock() == "") {
			return err
		}
		time.Sleep(lockPoll)
	}
}

func (r *runner) busyLock() string { return filelock.BusyPackageLock(r.locks) }

// await waits until busyLock returns "". It fails during a shutdown: a program that has begun runs to its end, but none begins.
func (r *runner) await(ctx context.Context, busyLock func() string) error {
	logged := ""
	for start := time.Now(); ctx.Err() == nil; time.Sleep(lockPoll) {
		if isShuttingDown(ctx) {
			return errors.New("the update is not complete: the machine is shutting down")
		}
		switch lock := busyLock(); {
		case lock == "":
			return nil
		case r.lockTimeout > 0 && time.Since(start) > r.lockTimeout:
			return fmt.Errorf("another program holds %s", lock)
		case lock != logged:
			fmt.Fprintf(r.log, "Waiting for another program, which holds %s.\n", lock)
			logged = lock
		}
	}
	return ctx.Err()
}

func isShuttingDown(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, busTimeout)
	defer cancel()
	state, _ := systemd.Manager{}.SystemState(ctx) // an error says nothing
	return state.IsStopping()
}
