package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/help"
	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

func lockCommand(f *pflag.FlagSet) command {
	force := addForce(f, "only warn of the quorum, standbys and the agent's slot; shown in the history, and has no variable")
	return command{
		Use:   "lock [ID|HOST]",
		Short: "Take a slot for this machine or another",
		Long: `lock takes a slot for this machine, or for the machine with this id or name. It fails immediately if no
slot is free. It succeeds if the machine already holds a slot, unless that is its agent's. The slot is
one of the machine's own group, unless you give --group.

The machine keeps this slot until 'unlock', also through a reboot. 'locksmithctl reboot' takes a slot
that locksmithd releases. lock fails if the store's quorum or a service under lock-leader@ needs the
machine. Of windows, inhibitors, blockers, canaries and rollouts it only warns, unless the agent's
setting commands.obey names them.

For another machine, lock sees only the services that your credentials may read. The roles reboots
and operator may read none, so lock then only warns: add the role lock-viewer, or run it there.`,
		Example: `  locksmithctl lock
  locksmithctl lock 4f2e81a06f4b4e0d8a4b1f0b2f4ee4c1`,
		Doing: "locking",
		Group: quietGroup,
		Args:  cobra.MaximumNArgs(1),
		Run: func(r request) error {
			r.machine.Force = *force
			return r.connect(lock)
		},
	}
}

func lock(r request) error {
	id, err := r.machineID(r.Args)
	if err != nil {
		return err
	}

	m := r.connectedMachine()
	slot, err := m.Lock(r.Ctx, id, caller())
	if err != nil {
		if _, isRefused := errors.AsType[*slots.RefusedError](err); isRefused && help.AsksForList(id) {
			r.warn("%q is taken for the id of a machine. %s", id, r.adviseOnListing())
		}
		return m.ExplainLock(err)
	}

	r.warnIfEmpty()
	if slot.Record.ID == id { // otherwise it is the host name of a known machine
		r.warnOfStranger("unlock")
	}
	if len(r.Args) == 0 {
		fmt.Fprint(r.cmd.ErrOrStderr(), m.LockAdvice(slot))
	}
	return r.print(r.locked(slot))
}

// locked returns the result of a command that has taken a slot.
func (s *session) locked(slot *slots.Slot) result {
	name := line.Printable(slot.Record.Name())
	switch {
	case !s.dryRun:
		return silent(map[string]any{"id": slot.Record.ID, "fence": slot.Fence()})
	case slot.Fence() != 0: // a slot that a dry run grants has no fence
		return say(slot.Record, "%s already holds a slot.\n", name)
	}
	return say(slot.Record, "%s would get a slot.\n", name)
}

func unlockCommand(f *pflag.FlagSet) command {
	var force bool
	var reason string
	f.BoolVar(&force, "force", false, "also remove a record that cannot be read")
	addReason(f, &reason, "reason, shown in the history")
	return command{
		Use:   "unlock [ID|HOST]",
		Short: "Release the slot of this machine or another",
		Long: `unlock releases the slot of this machine, or of the machine with this id or name. If that machine
is still down, another one can now go down too: check it first. If it runs a member of the store and is
still shutting down, that can cost the quorum. The history shows who unlocked it and the --reason.

unlock looks in the machine's own group, and also finds a lock that was taken in the group "default".
It releases the slot of a running agent only if you name the machine, so that the unlock at the end
of a script cannot free a machine that is going down or has failed.
--force also removes a damaged record or one of a newer version.`,
		Example: `  locksmithctl unlock
  locksmithctl unlock web-3 --reason 'broken power supply'`,
		Doing:   "unlocking",
		Group:   quietGroup,
		Suggest: func(m *plan.Machine) bool { return m.Holder != nil },
		Args:    cobra.MaximumNArgs(1),
		Ask: func(r request) (result, error) {
			id, err := r.machineID(r.Args)
			if err != nil {
				return result{}, err
			}

			freed, err := r.actions().Unlock(r.Ctx, operator.UnlockRequest{
				Machine: id, Reason: reason, Force: force, IsGroupImplied: r.groupFlag == "", IsMachineImplied: len(r.Args) == 0,
			})
			if errors.Is(err, slots.ErrNotHeld) {
				return result{}, r.notHeld(id)
			}
			if err != nil {
				return result{}, err
			}

			r.remark(freed.Remarks)
			switch {
			case freed.Record == nil:
				return r.did(freed, "Would remove", "Removed", fmt.Sprintf("the record of %s: %s", freed.ID, freed.Damage)), nil
			case r.dryRun:
				return say(freed, "Would release the slot of %s, %s since %s.\n", freed.Name(), freed.Phase, human.Time(freed.PhaseSince.Local())), nil
			}
			return silent(freed), nil
		},
	}
}

// notHeld returns the error of unlock for a machine without a slot in the group. It may have one for a restart, or one of
// a group that the command could not know, because only the stopped agent had that setting.
func (r request) notHeld(name string) error {
	holders, err := r.group.AllHolders(r.Ctx)
	if err != nil {
		return slots.ErrNotHeld
	}

	for _, h := range holders {
		isNamed := h.ID == name || slots.SameHost(h.Name(), name)
		if isNamed && h.RestartedUnit() != "" {
			hint := fmt.Sprintf("The machine has a slot of group %s, for the %s; %s", h.Group, h.Reason, h.HowToRelease())
			return &action.Error{Text: "holder does not exist", Hint: line.Printable(hint)}
		}
		if h.ID == name && h.TakenBy == slots.TakenByOperator {
			hint := fmt.Sprintf("%s has a slot of group %s; %s", h.Name(), h.Group, h.HowToRelease())
			return &action.Error{Text: "holder does not exist", Hint: line.Printable(hint)}
		}
	}
	return slots.ErrNotHeld
}
