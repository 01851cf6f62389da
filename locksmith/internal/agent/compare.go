package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/slots"
)

// The agent and the store can disagree about the machine's slot: an operator may have taken or released it, a restore may have
// brought back an old one, or a clone of the machine may hold it. This file finds out which it is, and sets that right.

// expireComparison makes the next step compare.
func (a *Agent) expireComparison() { a.compared, a.hasNoSlot = time.Time{}, false }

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
	// a.journal.Boots has the boot ids in the agent's own journal. a.Boots has those that other programs have saved in the default
	// state directory, which need not be the agent's.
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
	isBack := r.IsReturning()
	byAgent := r.TakenBy == slots.TakenByAgent
	hasRebooted := !sameBoot && r.Phase == slots.Rebooting
	awaitsChecks := isBack || hasRebooted // then the agent releases the slot, whoever has taken it
	isAgentRestart := sameBoot && a.state == Starting
	switch {
	case !byAgent && !awaitsChecks:
		why = fmt.Sprintf("%s holds the slot of this machine: %s", r.TakenBy, r.Reason)
	case !a.owns(r):
		why = fmt.Sprintf("%s has the same machine id and holds a slot (a cloned machine needs its own /etc/machine-id): %s", r.Name(), r.Reason)
	// StayedUp says that the machine was drained for a reboot which was then called off. Such a slot has the phase Verifying although
	// there was no boot. The previous agent was undoing the drain, and this one continues that.
	case r.StayedUp && isAgentRestart:
		return resume, "only the agent was restarted"
	case isBack, !sameBoot:
		return verifyAndRelease, "the machine has booted"
	// 'locksmithctl reboot' has taken the slot and may still be running. It calls the agent if it needs it. The command of an earlier
	// release does not set ByCommand, and is recognized by the missing claim. But an agent that cannot save a claim asks without one
	// too, so in the state Queued such a slot may be the grant of the agent's own request.
	case r.ByCommand && a.state != Starting,
		r.Claim == "" && !a.state.isOneOf(Starting, Queued):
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
	found, err := setup.Read(ctx, &a.Setup, func(ctx context.Context) ([]*slots.Slot, error) { return a.Group.FindAll(ctx, a.Self.ID) })
	if err != nil {
		return nil, noAction, "", err
	}
	a.foreign, a.hasNoSlot = "", len(found) == 0
	a.participant.FindFailedRestarts(found)

	do, why = a.compare(nil)
	for _, slot := range found {
		r := &slot.Record
		isInGroup := r.Group == a.Group.Name()
		// A slot in another group may be from before the machine moved to this group. It counts only if an agent took it, and if it
		// has a host name. Without one, owns could accept a clone's slot by the machine id alone.
		mayHaveMoved := r.TakenBy == slots.TakenByAgent && r.Hostname != ""
		action, because := a.compare(r)
		isOwn := action == resume || action == verifyAndRelease
		if isOwn && (isInGroup || mayHaveMoved) {
			return slot, action, because, nil
		}
		if isInGroup {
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
	a.notice.EndPlaceholder(ctx, now) // an earlier agent may have left one
	a.notice.CheckScheduledShutdown(ctx)

	// A machine that had no slot and is not drained need not ask again while the agent's regular polls of the store succeed, because
	// a poll that sees the slot's key change calls expireComparison (poll.go). last.slot is known if the last poll got an answer.
	isSettled := a.hasNoSlot && a.poller.last.slot.IsKnown() && !a.journal.IsDrained()
	if a.Group == nil || isSettled {
		return false, nil
	}

	slot, do, why, err := a.find(ctx)
	if err != nil {
		a.Log.Warn("cannot compare the machine with the store", "error", err)
		return false, ctx.Err()
	}

	switch {
	case do == noAction, do == leaveAlone:
		return false, nil
	case do == resume && a.state == Queued: // the next request in the queue will return this slot
		return false, nil
	case do == resume && a.state == BackingOff, // the attempt is over
		do == verifyAndRelease && !a.journal.IsDrained(): // the machine returned long ago
		a.Log.Info("releases an old slot; the store was restored", "fence", slot.Fence())
		return false, slots.UnlessEnded(a.InStore(ctx, func(ctx context.Context) error { return slot.ReleaseOld(ctx, now) }))
	case do == resume:
		a.pipeline.Hold(slot)
		if err := a.record(ctx, slots.Held, ""); err != nil {
			a.pipeline.Drop()
			return false, err
		}
		a.begin(Holding, now, note("the store has a slot of this machine"))
		return true, nil
	}

	// The machine is drained, so it must pass its checks and run its hooks.
	if a.state == Queued {
		if err := a.presence.LeaveQueue(ctx); err != nil {
			return false, err
		}
	}
	return true, a.verifyReturn(ctx, now, slot, why)
}

// unlessRestored handles the error of a machine that is out of service and finds its slot gone. If the store has never heard of
// that slot, nobody has released it: the store was restored from a backup. The machine then takes a slot again, and the result is
// nil. Any other error is returned as it is.
func (a *Agent) unlessRestored(ctx context.Context, err error, now time.Time) error {
	if !errors.Is(err, slots.ErrNotHeld) {
		return err
	}

	// The new slot says what the lost one said. StayedUp is set if the reboot was called off after the drain, and Undone is when that
	// happened. The journal has kept that time in Outage, its note of the present drain.
	r := a.recordWithoutSlot("a restore of the store has lost its slot")
	r.StayedUp = a.pipeline.IsUndone()
	if a.state == Installing {
		r.Phase, r.Claim, r.StayedUp = slots.Updating, a.journal.Claim, false
	}
	if r.StayedUp {
		r.Undone = a.journal.Outage.Undone
	}
	// A failure is recorded again too. isOverdue means that the machine did not become healthy in time after the reboot was called off.
	if isOverdue := r.StayedUp && a.aborted.isOverdue; isOverdue || a.state == Failed {
		r.Failed = a.why.String()
	}
	return a.InStore(ctx, func(ctx context.Context) error {
		lostFence := a.slot().Fence()
		if err := a.pipeline.Regain(ctx, r, now); err != nil {
			return err
		}

		// If the restored store has an older slot under this ID, Regain returns that one, and it need not be this machine's. So compare.
		// A slot that Regain has created has the phase Verifying, for which compare answers verifyAndRelease. During an installation
		// it has the phase Updating, and the answer is resume.
		do, _ := a.compare(&a.slot().Record)
		resumesUpdate := do == resume && a.state == Installing
		if do != verifyAndRelease && !resumesUpdate {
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
