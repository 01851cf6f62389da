package agent

import (
	"cmp"
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has the state Starting. An agent starts after a boot, or after a crash or restart of its own at any point of an
// attempt. The journal and the machine's slot tell it where to continue.

// start finds out what the last agent was doing when it ended.
func (a *Agent) start(ctx context.Context, now time.Time) (err error) {
	checkCtx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	if a.BootID, err = a.Machine.BootID(checkCtx); err != nil {
		return err
	}
	a.Running = a.Machine.Running(checkCtx)
	a.journal.Load()
	a.journal.SyncGap()
	a.requests.Load()
	a.participant.Load()
	a.compared = now
	a.notice.CheckScheduledShutdown(checkCtx)

	if err := a.updater.Recover(checkCtx, now); err != nil {
		return err
	}
	if a.updater.Phase() == journal.UpdateRuns {
		a.current().HandOver(checkCtx) // do this first, because the rest of the start may have to wait for the store
	}
	if a.Group != nil {
		return a.startInGroup(checkCtx, now)
	}

	// Without a group there is no slot to tell whether the machine has rebooted, so it is always verified.
	if a.updater.Phase() == journal.UpdateRuns {
		a.resumeUpdate(now, nil)
		return nil
	}
	// Without a state directory, nothing tells whether the machine was drained, so assume that it was.
	if a.StateDir == "" && !a.journal.IsDrained() {
		a.journal.SetDrained(journal.UnknownBoot)
	}
	a.bootCheck.Adopt()
	a.beginVerifying(checkCtx, Verifying, now, "without a slot there is no record of the last reboot")
	return nil
}

// startInGroup is the part of start that asks the store.
func (a *Agent) startInGroup(ctx context.Context, now time.Time) error {
	if err := a.journal.LoadClaim(); err != nil {
		return err
	}
	slot, do, why, err := a.find(ctx)
	if err != nil {
		return err
	}
	if wasUpdating := do == resume && slot.Record.Phase == slots.Updating; wasUpdating || a.updater.Phase() == journal.UpdateRuns {
		a.resumeUpdate(now, slot)
		return nil
	}

	if do == noAction {
		if isIdle, err := a.startEphemeral(ctx, now); isIdle || err != nil {
			return err
		}
	}

	// A machine without a slot may have crashed, or somebody has rebooted it by hand.
	if slot == nil {
		if err := a.bootCheck.RecoverFromRestore(ctx); err != nil {
			return err
		}
		// The daemons of the last boot must be checked whatever the policy says, and even if another program has the slot.
		if a.bootCheck.IsUnchecked() {
			a.noteReboot()
		}
	}
	if slot == nil && do != leaveAlone {
		if err := a.noteBootWithoutSlot(ctx, now); err != nil {
			return err
		}
		if a.slot() != nil {
			return a.verifyReturn(ctx, now, nil, bootedAlone)
		}
	}
	if isUnverified := slot == nil && a.journal.Upgrade.IsDone(a.BootID); isUnverified && do != undrain {
		do, why = undrain, bootedAlone
	}

	// The slot remembers the number of reboots in a row for a machine that has lost its state directory.
	lostState := slot != nil && a.journal.HasLostState(&slot.Record)
	if lostState {
		a.journal.SetRebootsInARow(slot.Record.InARow + 1)
	}

	switch do {
	case resume:
		a.resume(now, slot, lostState, why)
	case verifyAndRelease:
		if !a.journal.IsDrained() && a.journal.IsFirst { // also after a reboot by another program
			a.journal.SetDrained(journal.UnknownBoot)
		}
		return a.verifyReturn(ctx, now, slot, why)
	case undrain:
		return a.verifyReturn(ctx, now, nil, why)
	case leaveAlone:
		a.transition(Idle, now, note(why))
	case noAction:
		a.transition(Idle, now)
	}
	return nil
}

const bootedAlone = "the machine has booted without the agent"

// noteBootWithoutSlot deals with a boot after a crash or a reboot by hand. It has the machine verified if others rely on its
// health. That is so if the policy has a soak time, because later stages must not follow a broken canary. It is also so if the
// policy counts missing machines as down: then this machine takes a slot until it is healthy.
func (a *Agent) noteBootWithoutSlot(ctx context.Context, now time.Time) error {
	isNewBoot := a.journal.IsFirst || a.bootCheck.IsUnchecked() // the first agent of a boot may have ended without the store's answer
	if !isNewBoot || a.journal.BootBefore(a.BootID) == "" {
		return nil
	}

	terms, err := setup.Read(ctx, &a.Setup, func(ctx context.Context) (slots.Terms, error) { return a.Group.Terms(ctx) })
	switch {
	case err != nil, a.Group == nil:
		return err
	case terms.Policy.CountsMissing():
		a.noteReboot()
		return a.recordDown(ctx, a.recordWithoutSlot("a boot without a slot"), now)
	case terms.Policy.SoakSeconds != 0:
		a.noteReboot()
	}
	return nil
}

// noteReboot makes the boot count as a reboot that has yet to be verified, although nothing has requested it.
func (a *Agent) noteReboot() {
	if !a.journal.Upgrade.IsDone(a.BootID) {
		a.journal.SetUpgrade(journal.Upgrade{BootID: a.journal.BootBefore(a.BootID)})
	}
}

// recordWithoutSlot returns the record with which a machine that has no slot takes one, because it is down already.
func (a *Agent) recordWithoutSlot(reason string) slots.Record {
	r := slots.Record{Request: a.Self}
	r.Member, r.BootID, r.TakenBy, r.Reason = a.presence.Member, a.BootID, slots.TakenByAgent, reason
	r.Updated = a.updater.IsUnverified()
	return r
}

// recordDown takes a slot for a machine that is down already. If another program has its slot, or the store is full, the
// machine goes on without one.
func (a *Agent) recordDown(ctx context.Context, r slots.Record, now time.Time) error {
	err := a.InStore(ctx, func(ctx context.Context) error { return a.current().RecordDown(ctx, r, now) })
	if err != nil || a.Group == nil {
		return a.unlessFull(err)
	}
	if do, _ := a.compare(&a.slot().Record); do != verifyAndRelease {
		a.pipeline.Drop()
		return nil
	}
	a.foreign = ""
	a.bootCheck.Inherit(0)
	return nil
}

// resume continues where the last agent was under this boot id. If the state is lost, that may have been before a boot.
func (a *Agent) resume(now time.Time, slot *slots.Slot, lostState bool, why string) {
	r := &slot.Record
	a.pipeline.Hold(slot)
	a.requests.Wanted, a.requests.Since = r.Reason, r.Since
	a.journal.SaveClaim(r.Claim)
	if r.StayedUp { // the last agent had given up, and was undoing the drain
		a.touch()
		a.abort(now, BackingOff, cmp.Or(a.journal.Outage.Why, note(r.Note)))
		return
	}
	a.begin(map[slots.Phase]State{slots.Held: Holding, slots.Draining: Draining, slots.Rebooting: Rebooting}[r.Phase], now, note(why))
	switch {
	case lostState:
		a.requests.Completed(r.Reason, r.PhaseSince)
		a.abort(now, Idle, note("the state directory is empty, so the machine may have rebooted under the same boot id"))
	case r.ByCommand:
		a.abort(now, Idle, note("the agent was restarted, which has ended the reboot that a command had asked for"))
	}
}
