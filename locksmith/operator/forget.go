package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// Three things can make a group wait for a machine: its slot, its part in a rollout, and its entry in the list. Forget ends the last
// and, where that is harmless, the second. GiveUp ends all three.

// Forgotten is a machine that nobody waits for anymore. Its field Forgotten says that it is alive and unhealthy, and stays listed.
type Forgotten struct {
	*slots.Machine
	Remarks
}

// Forget removes a missing machine from the list of the group, or makes others stop waiting for an unhealthy one.
// Its errors include those of [plan.FindForgettable].
func (a *Actions) Forget(ctx context.Context, name, reason string) (*Forgotten, error) {
	now := time.Now()
	fleet, err := a.Group.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	entry, err := plan.FindForgettable(fleet, a.Group.Name(), name, now)
	if err != nil {
		return nil, err
	}
	if err := a.Group.Forget(ctx, *entry, a.Reports.Store().Withdrawal(fleet), a.By, reason, now); err != nil {
		return nil, err
	}

	result := &Forgotten{Machine: entry}
	if !entry.Forgotten {
		result.Warnings = a.stillPending(ctx, entry, fleet, now)
	}
	return result, nil
}

// stillPending warns of the rollouts that keep waiting for a machine although it is forgotten. It needs an answer and the permission.
func (a *Actions) stillPending(ctx context.Context, m *slots.Machine, fleet *slots.Snapshot, now time.Time) (warnings []string) {
	assignments, _, _ := a.Reports.Store().AssignmentsOf(ctx, m)
	for _, part := range assignments {
		if !part.IsAwaited(now) {
			continue
		}
		if why, _ := a.Reports.Store().WhyKept(ctx, &part, fleet, now); why != "" {
			id := part.Rollout.ID
			warnings = append(warnings, "rollout "+id+" still waits for "+m.Name()+", because "+why+". "+
				"To continue without it, run: "+slots.Locksmithctl("rollout skip --id "+id, m.Name()))
		}
	}
	return warnings
}

// GiveUp skips a lost or failed machine in its rollouts, releases its slots, and forgets it. It returns [slots.ErrNotMissing] for a
// machine that is alive and has not failed. The machine stays listed until the last step, so an interrupted call can be repeated.
func (a *Actions) GiveUp(ctx context.Context, name, reason string) (*Forgotten, error) {
	d := a.decision(reason)
	fleet, err := a.Group.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	m, entry, err := plan.FindListed(fleet, a.Group.Name(), name, d.At)
	if unknown, ok := errors.AsType[*plan.NameError](err); ok && unknown.Found == 0 {
		return a.giveUpOnForgotten(ctx, fleet, name, d, unknown)
	}
	if err != nil {
		return nil, err
	}
	assignments, _, err := a.Reports.Store().AssignmentsOf(ctx, entry)
	if err != nil {
		return nil, err
	}

	// A machine that works with its slot is not in trouble, whatever an earlier rollout says.
	hasFailed := m.Holder == nil && slices.ContainsFunc(assignments, func(part rollout.Assignment) bool { return part.HasFailed(d.At) })
	if !m.IsLostOrFailed() && !hasFailed {
		return nil, fmt.Errorf("%w: the agent of %q is alive, and the machine has not failed; if it has crashed, wait a minute",
			slots.ErrNotMissing, name)
	}

	// A machine that is alive stays in the rollouts that have yet to begin: they may repair it, and may need it as a canary.
	isAlive := m.State != ""
	if isAlive {
		assignments = slices.DeleteFunc(assignments, func(part rollout.Assignment) bool { return part.Rollout.IsScheduled(d.At) })
	}

	result := &Forgotten{Machine: entry}
	if err := a.skipEverywhere(ctx, assignments, fleet, d, &result.Remarks); err != nil {
		return nil, err
	}
	if err := a.unlockEverywhere(ctx, fleet, m, d, &result.Remarks); err != nil {
		return nil, err
	}

	if !a.Reports.IsDryRun() { // in which the slot is still there
		err = a.Group.Forget(ctx, *entry, a.Reports.Store().Withdrawal(fleet), a.By, reason, d.At)
	}
	switch {
	case isAlive && errors.Is(err, slots.ErrNotMissing): // it is healthy, so nobody waits for it now
		entry.Forgotten = false
	case err != nil:
		return nil, fmt.Errorf("the machine is skipped and has no slot, but is not forgotten: %w", err)
	default:
		entry.Forgotten = isAlive
	}
	return result, nil
}

// giveUpOnForgotten is GiveUp for a machine that is off the list, although a rollout still waits for it or has its failure. It returns
// unknown if there is no such machine.
func (a *Actions) giveUpOnForgotten(ctx context.Context, fleet *slots.Snapshot, name string, d rollout.Decision, unknown error) (*Forgotten, error) {
	store := a.Reports.Store()
	target, err := store.FindUnfinished(ctx, a.Group.Name(), name, d.At)
	if err != nil {
		return nil, err
	}
	if target == nil {
		return nil, unknown
	}

	result := &Forgotten{Machine: &slots.Machine{ID: target.ID, Group: a.Group.Name(), Hostname: target.Hostname, Stage: target.Stage}}
	assignments, _, err := store.AssignmentsOf(ctx, result.Machine)
	if err != nil {
		return nil, err
	}
	return result, a.skipEverywhere(ctx, assignments, fleet, d, &result.Remarks)
}

// skipEverywhere skips a machine in each rollout that waits for it, or in which its failure is open.
func (a *Actions) skipEverywhere(ctx context.Context, assignments []rollout.Assignment, fleet *slots.Snapshot, d rollout.Decision, remarks *Remarks) error {
	for _, part := range assignments {
		if !part.IsAwaited(d.At) && !part.HasFailed(d.At) {
			continue
		}

		v, err := a.Reports.Store().Read(ctx, &part.Rollout, nil)
		if err != nil {
			return err
		}
		machines := slices.DeleteFunc(slices.Clone(v.Targets), func(m rollout.Machine) bool { return !m.Identity().Is(part.Target.Identity()) })
		if err := a.Reports.Store().Skip(ctx, v, machines, d); err != nil {
			return err
		}
		remarks.Notes = append(remarks.Notes, "Rollout "+v.ID+" skips "+part.Target.Name()+".")
		remarks.Warnings = append(remarks.Warnings, unprotected(v, machines, fleet, d.At)...)
	}
	return nil
}

// unprotected warns that the rest of a rollout, or the next update, continues although the skipped machines have not proved it safe.
func unprotected(v *rollout.View, skipped []rollout.Machine, fleet *slots.Snapshot, now time.Time) (warnings []string) {
	if !v.IsActive(now) {
		return failedPackages(v, skipped)
	}
	if v.Pending <= len(skipped) {
		return nil
	}

	stop := ". To stop them, run: " + slots.Locksmithctl("rollout pause", v.ID)
	for _, m := range skipped {
		if m.HasBegun() {
			warnings = append(warnings, "the "+v.Action()+" may have broken "+m.Name()+", and the other machines now follow"+stop)
		} else if v.IsLastCanary(&m, v.Entries(fleet)) {
			warnings = append(warnings, m.Name()+" was the last canary of its distribution, so later stages now go without one"+stop)
		}
	}
	return warnings
}

// unlockEverywhere releases the slots that a machine has in the snapshot, also those of restarts. A later grant has another fence, and stays.
func (a *Actions) unlockEverywhere(ctx context.Context, fleet *slots.Snapshot, m *plan.Machine, d rollout.Decision, remarks *Remarks) error {
	held, err := a.Group.FindAll(ctx, m.ID)
	if err != nil {
		return err
	}

	for _, o := range fleet.Down() {
		if o.Slot == nil || !o.IsOfGroup(a.Group.Name()) {
			continue
		}
		// The plan knows the slot of a machine that its reboot has renamed, but has only one slot for each machine.
		isInPlan := m.Holder != nil && m.Holder.Fence == o.Slot.Fence
		if !isInPlan && !o.Identity().Is(m.Identity()) {
			continue
		}

		i := slices.IndexFunc(held, func(s *slots.Slot) bool { return s.Record.Group == o.Slot.Group && s.Fence() == o.Slot.Fence })
		if i < 0 { // it has ended meanwhile
			continue
		}

		if err := held[i].Unlock(ctx, d.By, d.Reason, d.At); err != nil {
			return err
		}
		remarks.Notes = append(remarks.Notes, "Its slot of group "+o.Slot.Group+" is free.")
	}
	return nil
}
