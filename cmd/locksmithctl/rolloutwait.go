package main

import (
	"context"
	"errors"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/locksmith/app"
	"github.com/coordd/coordd/recipes/input"
)

func newRolloutWaitCommand(s *session) *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "wait [ID]",
		Short: "Wait until a rollout is done, failed or stuck",
		Long: `wait shows the progress on standard error, and the status on standard output when the rollout is over or no machine
can go on without a person. It waits through closed windows, soak times, 'rollout pause' and outages of the store.
Ctrl-C ends only the wait.

` + rolloutExitCodes,
		Example: `  locksmithctl rollout wait
  locksmithctl rollout wait 4f2e81a06f --wait-timeout 2h -o json`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return s.withRollouts(cmd, "waiting for the rollout", args, func() error {
				var r *app.Rollout
				err := s.within(func(ctx context.Context) (err error) {
					r, err = s.chooseRollout(ctx, args...)
					return err
				})
				if err != nil {
					return err
				}
				return s.awaitRollout(r, timeout)
			})
		},
	}
	addWaitTimeout(cmd, &timeout)
	return cmd
}

func addWaitTimeout(cmd *cobra.Command, timeout *time.Duration) {
	cmd.Flags().Func("wait-timeout", "longest wait, as a `duration` such as 2h; the rollout goes on (default no limit)", func(text string) (err error) {
		if *timeout, err = input.Duration(text); err == nil && *timeout == 0 {
			err = errors.New("it must be above 0")
		}
		return err
	})
}

// awaitRollout shows the progress of a rollout until it has an outcome. A timeout of 0 is none.
func (s *session) awaitRollout(r *app.Rollout, timeout time.Duration) error {
	last, err := r.Wait(s.cmd.Context(), timeout, terminalSize(s.cmd.ErrOrStderr()))
	ended, ok := errors.AsType[*app.Error](err)
	switch {
	case !ok || !errors.Is(err, app.ErrNoOutcome):
		return s.print(last, err)
	case s.cmd.Context().Err() != nil:
		return &failure{text: ended.Text, hint: ended.Hint}
	case last != nil:
		if err := s.show(last, last.WriteText); err != nil {
			return err
		}
	}
	return &failure{text: ended.Text, hint: ended.Hint, code: exitNotAcquired}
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
