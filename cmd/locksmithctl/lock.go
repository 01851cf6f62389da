package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/coordd/coordd/cmd/internal/locksmith/control"
	"github.com/coordd/coordd/cmd/internal/locksmith/plan"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

func newLockCommand(s *session) *cobra.Command {
	return &cobra.Command{
		Use:   "lock [ID]",
		Short: "Take a slot for this machine or another",
		Long: `lock takes a slot for this machine, or for the machine ID. It fails at once if no slot is free. It
succeeds if the machine already holds a slot.

The machine keeps this slot until 'unlock', also through a reboot. 'locksmithctl reboot' takes a slot
that locksmithd releases. Of windows, blockers, canaries, rollouts and the quorum, lock only warns,
unless the agent's setting commands.obey names them.`,
		Example: `  locksmithctl lock
  locksmithctl lock 4f2e81a06f4b4e0d8a4b1f0b2f4ee4c1`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return s.connected(cmd, "locking", func() error { return s.lock(args) })
		},
	}
}

func (s *session) lock(args []string) error {
	id, err := s.machineID(args)
	if err != nil {
		return err
	}
	slot, err := s.machine().Lock(s.cmd.Context(), id, operator())
	if err != nil {
		return err
	}
	s.warnIfEmpty()
	if len(args) == 0 && s.agent.Source == control.FromAgent && slot.Record.TakenBy == slots.TakenByOperator {
		fmt.Fprintf(s.cmd.ErrOrStderr(), "This slot stays taken after a reboot, until you run: %s\n"+
			"To reboot with a slot that locksmithd releases, use 'locksmithctl reboot' instead of lock.\n", s.unlockCommand())
	}
	return s.sayLocked(slot)
}

func (s *session) sayLocked(slot *slots.Slot) error {
	switch id := slot.Record.ID; {
	case !s.dryRun:
		return s.say(map[string]any{"id": id, "fence": slot.Fence()}, "")
	case slot.Fence() != 0: // a slot that a dry run grants has no fence
		return s.say(slot.Record, "%s already holds a slot.\n", id)
	default:
		return s.say(slot.Record, "%s would get a slot.\n", id)
	}
}

func newUnlockCommand(s *session) *cobra.Command {
	var force bool
	var reason string
	cmd := s.command(&cobra.Command{
		Use:   "unlock [ID|HOST]",
		Short: "Release the slot of this machine or another",
		Long: `unlock releases the slot of this machine, or of the machine with this id or name. If that machine
is still down, another one can now go down too: check it first. If it runs a member of the store and is
still shutting down, that can cost the quorum. The history shows who unlocked it and the --reason.

--force also removes a damaged record or one of a newer version.`,
		Example: `  locksmithctl unlock
  locksmithctl unlock web-3 --reason 'broken power supply'`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: s.completeMachines(func(m *plan.Machine) bool { return m.Holder != nil }),
	}, "unlocking", func(ctx context.Context, args []string) error {
		id, err := s.machineID(args)
		if err != nil {
			return err
		}
		slot, err := plan.FindSlot(ctx, s.group, id)
		if damage, ok := errors.AsType[*slots.DamagedError](err); ok && force {
			record := map[string]string{"id": damage.ID, "error": damage.Error()}
			what := fmt.Sprintf("the record of %s: %v\n", damage.ID, damage)
			return s.did(s.group.RemoveDamaged(ctx, damage, operator(), reason, time.Now()), record, "Would remove "+what, "Removed "+what)
		}
		if errors.Is(err, slots.ErrNotHeld) {
			return s.notHeld(ctx, id)
		}
		if err != nil {
			return err
		}
		r := slot.Record
		would := fmt.Sprintf("Would release the slot of %s, %s since %s.\n", r.Name(), r.Phase, r.PhaseSince.Local().Format(time.DateTime))
		if err := slot.Unlock(ctx, operator(), reason, time.Now()); err != nil {
			return err
		}
		s.warnIfAwaited(ctx, r.ID)
		return s.did(nil, r, would, "")
	})
	cmd.Flags().BoolVar(&force, "force", false, "also remove a record that cannot be read")
	cmd.Flags().StringVar(&reason, "reason", "", "reason, shown in the history")
	return cmd
}

// notHeld returns the error of unlock for a machine without a slot in the group. It may have that of a restart.
func (s *session) notHeld(ctx context.Context, name string) error {
	state, err := s.group.State(ctx)
	if err != nil {
		return slots.ErrNotHeld
	}
	for _, r := range state.AlsoDown {
		if !r.IsAbsent() && (r.ID == name || slots.SameHost(r.Name(), name)) {
			hint := fmt.Sprintf("The machine has a slot of group %s, for the %s; %s", r.Group, r.Reason, r.HowToRelease())
			return &failure{text: "Error unlocking: holder does not exist", hint: line.Printable(hint)}
		}
	}
	return slots.ErrNotHeld
}
