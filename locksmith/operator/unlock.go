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

// This file releases the slot of a broken machine. A missing or unhealthy machine counts as down even without one: see forget.go.

// previewTimeout limits the read of the fleet before an unlock. That read only leads to a note.
const previewTimeout = 2 * time.Second

// UnlockRequest names the slot to release.
type UnlockRequest struct {
	Machine string // an id or a host name
	Reason  string
	Fence   int64 // release the slot only if it has this fence, the number of its grant; 0: any
	Force   bool  // also remove a record that cannot be read

	// IsGroupImplied says that the caller has not chosen the group, so it may mean a lock that was taken in the default group.
	IsGroupImplied bool
	// IsMachineImplied says that the caller has not named the machine, but runs on it.
	IsMachineImplied bool
}

// Unlocked is a slot that was released, or an unreadable record that was removed.
type Unlocked struct {
	*slots.Record        // nil if the record was unreadable
	ID            string `json:"id"`
	Damage        string `json:"error,omitempty"` // why the record was unreadable
	Remarks
}

// Unlock releases the slot of a machine. It returns [slots.ErrNotHeld] if the machine has no slot that counts in the group.
func (a *Actions) Unlock(ctx context.Context, q UnlockRequest) (*Unlocked, error) {
	slot, other, err := a.slotToUnlock(ctx, q)
	if damage, ok := errors.AsType[*slots.DamagedError](err); ok && q.Force {
		if err := a.Group.RemoveDamaged(ctx, damage, a.By, q.Reason, time.Now()); err != nil {
			return nil, err
		}
		return &Unlocked{ID: damage.ID, Damage: damage.Error()}, nil
	}
	if err != nil {
		return nil, err
	}

	if q.Fence != 0 && q.Fence != slot.Fence() {
		return nil, fmt.Errorf("%w: fence %d was followed by %d", slots.ErrNotHeld, q.Fence, slot.Fence())
	}
	record := slot.Record
	if err := a.spareAgent(ctx, q, &record); err != nil {
		return nil, err
	}

	result := &Unlocked{Record: &record, ID: record.ID}
	result.Notes = a.whoGoesNext(ctx, &record) // ask first: after the unlock, the next machine may have left the queue
	if err := slot.Unlock(ctx, a.By, q.Reason, time.Now()); err != nil {
		return nil, err
	}

	// The slot may not have been all that kept the others waiting.
	if after, err := a.Group.Snapshot(ctx); err == nil {
		result.Warnings = stillAwaited(after, a.Group.Name(), record.ID, time.Now())
	}
	result.Warnings = append(result.Warnings, a.unfinishedUpdate(ctx, &record)...)
	// The machine had two slots that count in this group, and only one was released.
	if other != nil {
		r := &other.Record
		result.Warnings = append(result.Warnings, r.Name()+" still has a slot of group "+r.Group+"; "+r.HowToRelease())
	}
	return result, nil
}

// whoGoesNext says what the end of a slot will do. It leaves half of the remaining time to the unlock.
func (a *Actions) whoGoesNext(ctx context.Context, slot *slots.Record) []string {
	timeout := previewTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	fleet, err := a.Group.Snapshot(ctx)
	if err != nil {
		return nil
	}
	if next := plan.AfterUnlock(fleet, slot, time.Now()); next != "" {
		return []string{next}
	}
	if slot.Failed != "" {
		return []string{"No machine is in the queue. The next one that asks for a slot may meet the same fault."}
	}
	return nil
}

// stillAwaited warns that others wait for a machine although its slot has been released.
func stillAwaited(fleet *slots.Snapshot, group, id string, now time.Time) (warnings []string) {
	p := plan.Of(fleet, group, now)
	awaited := p.AwaitedByLaterStages(fleet.Facts(group), now)
	for _, m := range p.Machines {
		switch {
		case m.ID != id:
		case m.IsDownForHealth():
			warnings = append(warnings, "this accepts the failed units of "+m.Name()+", so other machines may now follow it. "+
				"It still counts as down while a health check of its settings fails. To continue in any case, run: "+m.ForgetCommand(p.Group))
		case m.IsAbsent() && (m.Down || awaited.Get(m.Identity())):
			warnings = append(warnings, m.Name()+" does not respond, so others may still wait for it. "+
				"To continue without it, run: "+m.ForgetCommand(p.Group))
		case m.Failed && awaited.Get(m.Identity()):
			warnings = append(warnings, "later stages wait until "+m.Name()+" passes its health checks, or has their stage")
		}
	}
	return warnings
}

// unfinishedUpdate warns if the released slot belonged to an update that still runs or has failed.
func (a *Actions) unfinishedUpdate(ctx context.Context, r *slots.Record) (warnings []string) {
	if r.Phase == slots.Updating {
		warnings = append(warnings, "this does not stop the update of "+r.Name()+
			", so it may be out of service together with the next machine")
	}
	if plan.HasFailedUpdate(r) {
		warnings = append(warnings, "the update of "+r.Name()+" has failed, so packages may be half installed. "+
			"It goes back to work when its checks pass, and reboots if a trigger asks for that. "+
			"Other machines of its stage may now get the same packages. To stop them, run: "+a.pauseCommand(ctx))
	}
	return warnings
}

// pauseCommand returns the command that pauses the running update of the group. It has the ID if there is exactly one
// such update, because other rollouts may be scheduled.
func (a *Actions) pauseCommand(ctx context.Context) string {
	const command = "locksmithctl rollout pause"
	now := time.Now()
	open, _ := a.Reports.InEffect(ctx, a.Group.Name(), now) // none without the permission or an answer
	running := slices.DeleteFunc(open, func(r *rollout.Rollout) bool { return !r.Update || r.IsScheduled(now) })
	if len(running) != 1 {
		return command
	}
	return command + " " + running[0].ID
}
