package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

func newStatusCommand(s *session) *cobra.Command {
	return s.command(&cobra.Command{
		Use:   "status",
		Short: "Show how many slots are free and which machines hold one",
		Long: `status shows the number of free slots, the limit, and the ids of the machines that hold a slot.
-o json shows the complete records with phase, boot id and reason.`,
		Example: `  locksmithctl status
  locksmithctl status -o json`,
		Args: cobra.NoArgs,
	}, "getting status", func(ctx context.Context, _ []string) error {
		state, err := s.group.State(ctx)
		if err != nil {
			return err
		}
		if p := state.Pause; p != nil && !s.json() { // scripts read the output, and do not know pauses
			fmt.Fprintf(s.cmd.ErrOrStderr(), "Paused by %s: %s\n", line.Printable(p.By), line.Printable(p.Reason))
		}
		if closed, ok := errors.AsType[*slots.RefusedError](state.Schedule.Refuses(time.Now())); ok && !s.json() {
			fmt.Fprintf(s.cmd.ErrOrStderr(), "Note: %s\n", line.Printable(closed.Why))
		}
		if len(state.AlsoDown) > 0 && !s.json() {
			fmt.Fprintf(s.cmd.ErrOrStderr(), "Down besides the holders: %s\n", line.Printable(state.WhoElseIsDown()))
		}
		return s.show(state, func(w io.Writer) {
			fmt.Fprintf(w, "Available: %d\nMax: %d\n", state.Available, state.Max)
			if len(state.Holders) > 0 {
				fmt.Fprint(w, "\nMACHINE ID\n")
			}
			for _, r := range state.Holders {
				fmt.Fprintln(w, r.ID)
			}
		})
	})
}
