package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// comparison is what the agent found when it last compared the machine with the store.
type comparison struct {
	compared  time.Time
	foreign   string // who else has a slot with the machine's id
	hasNoSlot bool   // in any group; a poll notices when that may have changed
}

// expireComparison makes the next step compare.
func (c *comparison) expireComparison() { c.compared, c.hasNoSlot = time.Time{}, false }

// action is what an agent does about the slot that the store has for its machine.
type action int

const (
	noAction         action = iota // nothing: store and machine agree
	undrain                        // verify the machine and run the programs after a reboot, without a slot
	resume                         // continue the reboot of this boot, or give it up
	verifyAndRelease               // verify the machine, then release its slot
	leaveAlone                     // nothing: somebody else has the slot, and an operator must decide
)

// owns reports whether a slot with the machine's id belongs to this machine, and not to a
// clone. The machine recognizes its boots and its claims. Host names change, and clones may
// share them. So they only count when an agent starts, and for a record without a claim, such
// as one of another program.
func (a *Agent) owns(r *slots.Record) bool {
	switch {
	case r.BootID != "" && r.BootID == a.BootID:
		return true
	case r.Claim != "":
		return r.Claim == a.journal.Claim || slices.Contains(a.journal.Claims, r.Claim)
	case r.BootID != "" && slices.Contains(slices.Concat(a.journal.Boots, a.Boots), r.BootID):
		return true
	}
	self := a.Self.Identity()
	self.Group = r.Group
	return a.state == Starting && self.Is(r.Identity())
}

// compare compares the machine with the record of its slot; nil is no slot. why is for operators.
// An operator can unlock a machine that is down, or restore the store, so an agent without a slot compares at intervals.
// Each item names what the store has, and what the agent does:
//
//   - no slot of the machine: nothing; if the machine is drained, it runs the health checks and the `after` hooks
//   - a slot that an operator or another program took for the machine: leaves it, and names the program and the command that releases it
//   - a slot of another machine with the same machine ID: the same
//   - its slot, from before the last boot: releases it; if it has just booted or is drained, after the health checks and the `after` hooks
//   - its slot, which `locksmithctl reboot` has just taken: leaves it, and names the command
//   - its slot, from this boot: continues the reboot, or cancels it and releases the slot
//
// TestCompare has the table of all combinations.
func (a *Agent) compare(r *slots.Record) (do action, why string) {
	switch {
	case r == nil && a.journal.IsDrained():
		return undrain, "the machine is drained, and somebody has released its slot"
	case r == nil:
		return noAction, ""
	}
	sameBoot := r.BootID == a.BootID
	isBack := r.Phase == slots.Back || r.Phase == slots.Verifying
	byAgent := r.TakenBy == slots.TakenByAgent
	switch {
	case !byAgent && !isBack && (sameBoot || r.Phase != slots.Rebooting):
		why = fmt.Sprintf("%s holds the slot of this machine: %s", r.TakenBy, r.Reason)
	case !a.owns(r):
		why = fmt.Sprintf("%s has the same machine id and holds a slot (a cloned machine needs its own /etc/machine-id): %s", r.Name(), r.Reason)
	case r.StayedUp && sameBoot && a.state == Starting:
		return resume, "only the agent was restarted"
	case isBack, !sameBoot:
		return verifyAndRelease, "the machine has booted"
	case r.ByCommand && a.state != Starting, // locksmithctl reboot may be running; it calls the agent if it needs it
		r.Claim == "" && a.state != Starting && a.state != Queued: // that of an earlier release
		why = fmt.Sprintf("another program has taken the slot of this machine: %s", r.Reason)
	default:
		return resume, "only the agent was restarted"
	}
	why += "; " + r.HowToRelease()
	if a.journal.IsDrained() {
		return undrain, why
	}
	return leaveAlone, why
}

// find reads the slots with this machine's id and compares. If its group has none of its own, a slot
// counts that the agent took in another group.
func (a *Agent) find(ctx context.Context) (own *slots.Slot, do action, why string, err error) {
	var found []*slots.Slot
	err = a.InStore(ctx, func(ctx context.Context) error {
		found, err = a.Group.FindAll(ctx, a.Self.ID)
		return err
	})
	if err != nil {
		return nil, noAction, "", err
	}
	a.foreign, a.hasNoSlot = "", len(found) == 0
	a.participant.FindFailedRestarts(found)
	do, why = a.compare(nil)
	for _, slot := range found {
		r := &slot.Record
		isInGroup := r.Group == a.Group.Name()
		switch action, because := a.compare(r); {
		case (action == resume || action == verifyAndRelease) && (isInGroup || r.TakenBy == slots.TakenByAgent && r.Hostname != ""):
			return slot, action, because, nil
		case isInGroup:
			do, why = action, because
		}
	}
	if do == leaveAlone {
		a.foreign = why
	}
	return nil, do, why, nil
}

// comparePoll is how often an agent without a slot compares. An operator can take or release
// the machine's slot at any time, and a restored store can bring back an old one.
const comparePoll = 15 * time.Second

// reconcile compares, and acts on the result. moved is true if the state has changed. Without
// an answer of the store it changes nothing.
func (a *Agent) reconcile(ctx context.Context, now time.Time) (moved bool, err error) {
	if now.Sub(a.compared) < comparePoll && !now.Before(a.compared) {
		return false, nil
	}
	a.compared = now
	a.notice.EndPlaceholder(ctx, now) // of an earlier agent
	a.notice.CheckScheduledShutdown(ctx)
	if a.Group == nil {
		return false, nil
	}
	stillHasNoSlot := a.hasNoSlot && a.poller.last.slot.IsKnown()
	if stillHasNoSlot && !a.journal.IsDrained() {
		return false, nil
	}

	slot, do, why, err := a.find(ctx)
	if err != nil {
		a.Log.Warn("cannot compare the machine with the store", "error", err)
		return false, ctx.Err()
	}
	switch do {
	case noAction, leaveAlone:
		return false, nil
	case resume:
		switch a.state {
		case Queued: // the queue returns the slot
			return false, nil
		case BackingOff:
			return false, a.releaseOld(ctx, slot, now)
		}
		a.pipeline.Hold(slot)
		if err := a.record(ctx, slots.Held, ""); err != nil {
			a.pipeline.Drop()
			return false, err
		}
		a.begin(Holding, now, note("the store has a slot of this machine"))
		return true, nil
	case verifyAndRelease:
		if !a.journal.IsDrained() { // the machine returned long ago
			return false, a.releaseOld(ctx, slot, now)
		}
	}
	if a.state == Queued {
		if err := a.presence.LeaveQueue(ctx); err != nil {
			return false, err
		}
	}
	return true, a.verifyReturn(ctx, now, slot, why)
}

// releaseOld releases a slot that a restored store has brought back.
func (a *Agent) releaseOld(ctx context.Context, slot *slots.Slot, now time.Time) error {
	a.Log.Info("releases an old slot; the store was restored", "fence", slot.Fence())
	return slots.UnlessEnded(a.InStore(ctx, func(ctx context.Context) error { return slot.ReleaseOld(ctx, now) }))
}

// unlessRestored returns err, unless that says that the slot of a machine which is out of service has ended, and the store has
// never heard of that slot. Then nobody has released it: the store was restored, and the machine takes a slot again.
func (a *Agent) unlessRestored(ctx context.Context, err error, now time.Time) error {
	if !errors.Is(err, slots.ErrNotHeld) {
		return err
	}
	r := a.recordWithoutSlot("a restore of the store has lost its slot")
	r.StayedUp = a.pipeline.IsUndone()
	if a.state == Installing {
		r.Phase, r.Claim, r.StayedUp = slots.Updating, a.journal.Claim, false
	}
	if r.StayedUp {
		r.Undone = a.journal.Outage.Undone
	}
	if a.state == Failed || (r.StayedUp && a.aborted.isOverdue) {
		r.Failed = a.why.String()
	}
	return a.InStore(ctx, func(ctx context.Context) error {
		lostFence := a.slot().Fence()
		if err := a.pipeline.Regain(ctx, r, now); err != nil {
			return err
		}
		if do, _ := a.compare(&a.slot().Record); do != verifyAndRelease && (do != resume || a.state != Installing) {
			a.pipeline.Drop()
			return slots.ErrNotHeld
		}
		a.bootCheck.Inherit(lostFence)
		a.Log.Warn("the store was restored; the machine has taken a slot again", "fence", a.slot().Fence())
		return nil
	})
}

// foreignInQueue returns why the agent must not use a slot that was granted to its
// machine id while it waits, or "".
func (a *Agent) foreignInQueue(r slots.Record) string {
	do, why := a.compare(&r)
	if do == resume {
		return ""
	}
	a.expireComparison() // the next step acts on the answer
	return why
}
