package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/locksmith/plan"
	"github.com/coordd/coordd/locksmith/line"
)

func newForgetCommand(s *session) *cobra.Command {
	var reason string
	cmd := s.command(&cobra.Command{
		Use:   "forget ID|HOST",
		Short: "Remove a missing machine from the list of its group",
		Long: `forget removes a machine that is gone for good from the list of its group. Then no limit counts it,
and no later stage waits for it. If its agent returns, the machine is listed again.

It refuses a machine whose agent is alive, and one that holds a slot: unlock that first.
'policy --forget-after' forgets missing machines by itself.`,
		Example: `  locksmithctl forget web-3
  locksmithctl -group web forget web-3 --reason 'it is scrapped'`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: s.completeMachines((*plan.Machine).IsAbsent),
	}, "forgetting", func(ctx context.Context, args []string) error {
		m, err := plan.Forget(ctx, s.group, args[0], operator(), reason, time.Now())
		if err != nil {
			return err
		}
		what := fmt.Sprintf("%s of group %s, last seen %s or later.\n", line.Printable(m.Name()), m.Group, m.Seen.Local().Format(time.DateTime))
		return s.did(nil, m, "Would forget "+what, "Forgot "+what)
	})
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown in the history")
	return cmd
}

// warnIfAwaited says on standard error that others still wait for a machine whose slot has been released. Without an answer,
// it says nothing.
func (s *session) warnIfAwaited(ctx context.Context, id string) {
	p, err := plan.Read(ctx, s.group)
	if err != nil {
		return
	}
	for _, m := range p.Machines {
		isLater := func(other plan.Machine) bool { return other.Stage > m.Stage }
		if m.ID == id && m.Failed && !m.IsAbsent() && slices.ContainsFunc(p.Machines, isLater) {
			fmt.Fprintf(s.cmd.ErrOrStderr(), "Warning: later stages wait until %s passes its health checks, or has their stage.\n", line.Printable(m.Name()))
		}
		if m.ID == id && m.IsAbsent() && (m.Down || slices.ContainsFunc(p.Machines, isLater)) {
			fmt.Fprintf(s.cmd.ErrOrStderr(), "Warning: %[1]s does not respond, so others may still wait for it. To go on without it, run: "+
				"locksmithctl --group '%[2]s' forget '%[1]s'\n", line.Printable(m.Name()), p.Group)
		}
	}
}
