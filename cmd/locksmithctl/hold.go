package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/locksmith/plan"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

func newHoldCommand(s *session) *cobra.Command {
	var length time.Duration
	var reason string
	var force bool
	cmd := s.command(&cobra.Command{
		Use:   "hold [ID|HOST --for DURATION --reason WHY]",
		Short: "Keep one machine from rebooting for some time",
		Long: `hold gives a machine no slot until --for has passed, or until 'unhold': not for a reboot, a restart,
'lock' or 'reboot'. Other machines pass it, but later stages wait for it. An agent that holds a slot and has
not yet asked logind undrains its machine and releases the slot. A second hold replaces the first.
The hold is part of the group's policy: a machine that moves to another group needs a hold there.

Without a machine, hold lists the holds of the group.`,
		Example: `  locksmithctl hold db-3 --for 7d --reason 'the migration runs'
  locksmithctl hold`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: s.completeMachines(func(*plan.Machine) bool { return true }),
	}, "holding", func(ctx context.Context, args []string) error {
		given := s.cmd.Flags().Changed
		switch {
		case len(args) == 0 && !given("for") && !given("reason") && !given("force"):
			return s.listHolds(ctx)
		case len(args) == 0 || !given("for") || reason == "":
			return &failure{text: "A machine, --for and --reason are required, such as: hold db-3 --for 7d --reason 'the migration runs'"}
		}
		now := time.Now().UTC()
		return s.hold(ctx, args[0], slots.MachineHold{By: operator(), Reason: reason, Since: now, Until: now.Add(length)}, force)
	})
	cmd.Flags().Func("for", "how long, as a `duration` such as 12h or 7d; at most 366d", func(text string) (err error) {
		length, err = input.RetentionUpTo(text, slots.MaxDuration)
		return err
	})
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown in the plan and the history")
	cmd.Flags().BoolVar(&force, "force", false, "accept an id that the store does not know, such as that of a FleetLock client")
	return cmd
}

func (s *session) hold(ctx context.Context, name string, h slots.MachineHold, force bool) error {
	held, err := plan.Hold(ctx, s.group, name, h, force)
	if unknown, ok := errors.AsType[*plan.NameError](err); ok && unknown.Found == 0 {
		return &failure{text: "Error holding: " + err.Error(), hint: "Check --group. For the id of a FleetLock client, add --force."}
	}
	if err != nil {
		return err
	}
	for _, warning := range held.Warnings {
		fmt.Fprintf(s.cmd.ErrOrStderr(), "Warning: %s.\n", line.Printable(warning))
	}
	what := fmt.Sprintf("%s of group %s on hold until %s.\n", line.Printable(held.Name()), s.groupName(), held.Until.Local().Format(time.DateTime))
	return s.did(nil, held, "Would put "+what, "Put "+what)
}

func (s *session) listHolds(ctx context.Context) error {
	t, err := s.group.Terms(ctx)
	if err != nil {
		return err
	}
	holds := append([]slots.MachineHold{}, plan.Current(t.Schedule, time.Now()).Holds...)
	return s.show(holds, func(w io.Writer) {
		if len(holds) == 0 {
			fmt.Fprintf(w, "No machine of group %s is on hold.\n", s.groupName())
			return
		}
		fmt.Fprintln(w, "MACHINE\tUNTIL\tBY\tREASON")
		for _, h := range holds {
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", dash(h.Name()), h.Until.Local().Format(time.DateTime), dash(h.By), dash(h.Reason))
		}
	})
}

func newUnholdCommand(s *session) *cobra.Command {
	return s.command(&cobra.Command{
		Use:               "unhold ID|HOST",
		Short:             "End the hold of a machine",
		Long:              `unhold ends a hold before its time. If the machine needs a reboot, it joins the queue.`,
		Example:           `  locksmithctl unhold db-3`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: s.completeMachines(func(m *plan.Machine) bool { return m.Hold != nil }),
	}, "ending the hold", func(ctx context.Context, args []string) error {
		h, err := plan.Unhold(ctx, s.group, args[0], operator(), time.Now().UTC())
		if errors.Is(err, slots.ErrNotOnHold) {
			return &failure{text: "Error ending the hold: " + err.Error(), hint: "To list the holds, run: locksmithctl --group '" + s.groupName() + "' hold"}
		}
		if err != nil {
			return err
		}
		what := fmt.Sprintf("the hold of %s of group %s.\n", line.Printable(h.Name()), s.groupName())
		return s.did(nil, h, "Would end "+what, "Ended "+what)
	})
}
