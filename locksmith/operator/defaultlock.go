package operator

import (
	"context"
	"errors"
	"fmt"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file decides which slot an unlock releases. A lock command may take a slot in the default group although its machine belongs
// to another group. Such a default lock counts in the machine's group too. So a machine may have a slot of its own group, a default
// lock, or both. One unlock releases only one of them, because they may have different owners.

// slotToUnlock returns the slot that a request means, and the machine's other slot, which may be nil.
func (a *Actions) slotToUnlock(ctx context.Context, q UnlockRequest) (slot, other *slots.Slot, err error) {
	own, err := plan.FindSlot(ctx, a.Group, q.Machine)
	if a.Group.Name() == slots.DefaultGroup {
		return own, nil, err
	}
	if errors.Is(err, slots.ErrNotHeld) {
		lock, err := a.findDefaultLock(ctx, q)
		return lock, nil, err
	}
	if err != nil {
		return nil, nil, err
	}

	lock, err := a.defaultLockOf(ctx, &own.Record)
	if err != nil || lock == nil {
		return own, nil, err
	}

	// The machine has both. An unlock that names no group is typically the end of a script that took the default lock. It must not
	// free the slot of an agent, whose machine may be down. A fence, the number of a grant, can also select the default lock.
	endsLock := q.IsGroupImplied && own.Record.TakenBy != slots.TakenByOperator
	if endsLock || q.Fence == lock.Fence() {
		return lock, own, nil
	}
	return own, lock, nil
}

// spareAgent returns an error if an unlock that names no machine would release the slot of a running agent. A script ends with
// that command even if it got no lock, and would then let the next machine follow a broken one.
func (a *Actions) spareAgent(ctx context.Context, q UnlockRequest, r *slots.Record) error {
	if !q.IsMachineImplied || r.TakenBy != slots.TakenByAgent {
		return nil
	}

	_, isAlive, err := a.Group.StatusOf(ctx, r.ID)
	if err != nil || !isAlive {
		return err
	}
	return fmt.Errorf("the slot is that of locksmithd, which releases it when the machine is healthy. To release it now, run: %s",
		report.UnlockCommand(r))
}

// findDefaultLock returns the default lock of the request's machine, or [slots.ErrNotHeld].
func (a *Actions) findDefaultLock(ctx context.Context, q UnlockRequest) (*slots.Slot, error) {
	fleet, err := a.Group.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	found, err := plan.FindDefaultLock(fleet, a.Group.Name(), q.Machine, q.IsGroupImplied)
	if err != nil {
		return nil, err
	}

	lock, err := a.defaultLockOf(ctx, found)
	if err == nil && lock == nil {
		return nil, slots.ErrNotHeld
	}
	return lock, err
}

// defaultLockOf returns the default lock of the machine of r, or nil if it has none.
func (a *Actions) defaultLockOf(ctx context.Context, r *slots.Record) (*slots.Slot, error) {
	all, err := a.Group.FindAll(ctx, r.ID)
	if err != nil {
		return nil, err
	}

	for _, s := range all {
		if s.Record.IsDefaultLock() && slots.MayBeSameHost(s.Record.Hostname, r.Hostname) {
			return s, nil
		}
	}
	return nil, nil
}
