package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

func rolloutWaitCommand(f *pflag.FlagSet) command {
	var timeout time.Duration
	addWaitTimeout(f, &timeout)
	wait := func(r request) error {
		var record *rollout.Rollout
		err := r.timed(func(r request) (err error) {
			record, err = r.chooseRollout(r.arg(0))
			return err
		})
		if err != nil {
			return err
		}
		return r.awaitRollout(record, timeout)
	}
	return command{
		Use:   "wait [ID]",
		Short: "Wait until a rollout is done, failed or stuck",
		Long: `wait shows the progress on standard error, and the status on standard output when the rollout is over or no machine
can continue without an operator. It waits through closed windows, soak times, 'rollout pause' and outages of the store.
Ctrl-C ends only the wait.

` + rolloutExitCodes,
		Example: `  locksmithctl rollout wait
  locksmithctl rollout wait 4f2e81a06f --wait-timeout 2h -o json`,
		Doing: "waiting for the rollout",
		Needs: needsReboots,
		Args:  cobra.MaximumNArgs(1),
		Run:   func(r request) error { return r.connectRollouts(wait) },
	}
}

func addWaitTimeout(f *pflag.FlagSet, timeout *time.Duration) {
	f.Func("wait-timeout", "longest wait, as a `duration` such as 2h; the rollout continues (default no limit)", func(text string) (err error) {
		if *timeout, err = input.Duration(text); err == nil && *timeout == 0 {
			err = errors.New("it must be above 0")
		}
		return err
	})
}

// awaitRollout shows the progress of a rollout, and prints its status when it ends or needs a person. A timeout of 0 is none.
func (r request) awaitRollout(record *rollout.Rollout, timeout time.Duration) error {
	waiting := r.Ctx
	if timeout > 0 {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeout(r.Ctx, timeout)
		defer cancel()
	}

	last, err := r.followRollout(waiting, record)
	goesOn := fmt.Sprintf("Rollout %s continues. To stop it, run: locksmithctl rollout cancel %s", record.ID, input.ShellWord(record.ID))
	timedOut := &failure{text: fmt.Sprintf("No outcome within %s.", human.Duration(timeout)), hint: goesOn, code: exitNotAcquired}
	switch {
	case err == nil: // it has an outcome
	case r.Ctx.Err() != nil:
		return &failure{text: "The wait was interrupted.", hint: goesOn}
	case waiting.Err() == nil:
		return err
	case last == nil:
		return timedOut
	}

	const listsAll = false
	status := r.rolloutStatus(last, listsAll)
	if last.State.IsOutcome() {
		return r.print(status)
	}
	if err := r.write(status); err != nil {
		return err
	}
	return timedOut
}

// followRollout shows the progress on standard error until the rollout has an outcome, or until waiting ends. It returns
// the last report that it could read, also with an error.
func (r request) followRollout(waiting context.Context, record *rollout.Rollout) (last *report.Report, err error) {
	live := r.reports().Live()
	defer live.Stop()
	progress := render.NewProgress(r.cmd.ErrOrStderr(), terminalSize(r.cmd.ErrOrStderr()))
	defer progress.Erase()

	isAnswering := false // the store, at the last read
	read := func() (*report.Report, error) {
		ctx, cancel := context.WithTimeout(r.Ctx, r.client.Timeout) // not from waiting: even the shortest wait looks once
		defer cancel()
		now, err := live.Read(ctx, record)
		isAnswering = err == nil
		switch {
		case err == nil:
			last = now
			progress.Show(now)
		case ctx.Err() == nil:
			return nil, err
		case waiting.Err() == nil:
			progress.Say("Warning: the store does not answer; still trying.")
		}
		return now, nil
	}
	outcome, err := report.Wait(waiting, read)
	if err == nil {
		return outcome, nil
	}

	// The reads were from a copy of the store, which may still lack an outcome that came just in time.
	hasTimedOut := waiting.Err() != nil && r.Ctx.Err() == nil
	if hasTimedOut && isAnswering {
		live.Expire()
		_, _ = read() // after an error the last report stands
	}
	return last, err
}

// terminalSize returns nil unless out is a terminal.
func terminalSize(out io.Writer) func() (width, height int) {
	if !logging.IsTerminal(out) {
		return nil
	}
	return func() (int, int) {
		width, height, err := term.GetSize(int(out.(*os.File).Fd()))
		if err != nil || width == 0 {
			return 80, 24
		}
		return width, height
	}
}
