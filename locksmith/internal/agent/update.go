package agent

import (
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file keeps the slot and the states in step with an update. The update itself is in package updater.

const recheckPoll = 500 * time.Millisecond // short, because other machines wait for the slot

// awaitRecheck is the step of Rechecking, in which the package manager checks the prepared update once more before the drain.
// Holding then acts on the result, and checks all rules again.
func (a *Agent) awaitRecheck(now time.Time) (idle time.Duration) {
	if a.updater.IsRechecking() {
		a.waits(a.updater.WhyUnprepared(now)...)
		return min(recheckPoll, a.Settings.Poll)
	}
	a.waits()
	a.transition(Holding, now)
	return 0
}

// startUpdate is the step of ClearedToUpdate. The store learns of the update before the unit starts.
func (a *Agent) startUpdate(ctx context.Context, now time.Time) error {
	defer a.revokeClearance(now)
	clock := setup.ClockFrom(now)
	unit := a.Settings.Rollouts.Update // read it first: the brakes may load newer settings, which the last check has not seen
	if confirmed, err := a.confirmClearance(ctx, clock); !confirmed {
		return err
	}
	if !a.participant.RequestsUpdate() { // the update's rollout has ended, and another request remains
		return a.beginRebooting(ctx, clock)
	}
	now = clock()
	if why := a.updater.WhyUnprepared(now); len(why) > 0 { // the brakes have read of an operator's retry, which needs a new preparation
		a.abort(now, Idle, why...)
		return nil
	}

	if err := a.record(ctx, slots.Updating, ""); err != nil {
		return a.abortIfRefused(now, err)
	}
	a.touch()
	if refusal := a.updater.Start(ctx, unit, now); len(refusal) > 0 {
		a.abort(now, BackingOff, refusal...)
		return nil
	}
	a.requests.RenewAnswer()
	a.transition(Installing, now)
	return nil
}

// followUpdate is the step of Installing.
func (a *Agent) followUpdate(ctx context.Context, now time.Time) (time.Duration, error) {
	switch a.updater.Phase() {
	case journal.UpdateRuns:
		return a.awaitUpdate(ctx, now)
	case journal.UpdateFailed:
		return 0, a.verifyUpdate(ctx, now)
	default:
		return 0, a.rebootOrVerify(ctx, now)
	}
}

// awaitUpdate waits for the unit of the update to end. It checks no brake and has no timeout, because a package manager must not be
// interrupted. The machine stays drained meanwhile.
func (a *Agent) awaitUpdate(ctx context.Context, now time.Time) (time.Duration, error) {
	a.waits(reason.Reason{Code: reason.Updating, Subject: a.journal.Update.Unit})
	a.current().HandOver(ctx) // the update may restart the agent or a candidate
	err := a.unlessRestored(ctx, a.record(ctx, slots.Updating, ""), now)
	if errors.Is(err, slots.ErrNotHeld) {
		a.pipeline.Drop()
	}
	a.Warn("cannot confirm the slot; the update continues", err)

	if err := a.updater.Poll(ctx, now); err != nil {
		return 0, err
	}
	if a.updater.Phase() == journal.UpdateRuns {
		return min(healthPoll, a.Settings.Poll), nil
	}
	a.waits()
	return 0, nil
}

// rebootOrVerify reboots the updated machine if its triggers ask for a reboot now, and otherwise verifies the machine.
func (a *Agent) rebootOrVerify(ctx context.Context, now time.Time) error {
	clock := setup.ClockFrom(now)
	checkCtx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()

	// Triggers that fail get some time to answer, and then the update has failed.
	if err := a.askTriggers(checkCtx, now); err != nil {
		if ctx.Err() != nil || now.Sub(a.updater.EndedAt()) < setup.CheckTimeout {
			return err
		}
		a.updater.Fail("cannot find out whether it needs a reboot: "+err.Error(), now)
		return nil
	}
	// If the machine's own triggers ask for a reboot, the rollout takes it over. The next step finds the rollout among the
	// requests.
	if a.requests.IsOwn && a.participant.RequestRebootAfterUpdate() {
		return nil
	}
	needsReboot := a.requests.Wanted != "" && !a.requests.IsSpent()
	if !needsReboot || a.slot() == nil {
		return a.verifyUpdate(ctx, clock())
	}

	// The update may have installed a kernel that no canary has booted yet.
	why, err := setup.Read(ctx, &a.Setup, func(ctx context.Context) (reason.List, error) { return a.current().AwaitsKernel(ctx, clock()) })
	if err != nil {
		why = reason.List{reason.New(reason.ActionFailed, "cannot confirm the reboot: "+err.Error())}
	}
	if len(why) > 0 && ctx.Err() == nil {
		a.abort(clock(), Idle, why...)
		return nil
	}
	return a.beginRebooting(ctx, clock)
}

// verifyUpdate begins to verify a machine that stays up after its update.
func (a *Agent) verifyUpdate(ctx context.Context, now time.Time) error {
	if err := a.notice.Unwarn(ctx); err != nil {
		return err
	}
	a.notice.EndPlaceholder(ctx, now)
	if a.updater.Phase() != journal.UpdateFailed {
		a.silence(ctx)
	}
	a.beginVerifying(ctx, Verifying, now, "the machine does not reboot after its update")
	return nil
}

// takeOverServices is the last step of a healthy machine before it releases its slot. An updated canary moves its elected services
// to itself here, so that its soak runs their new version.
func (a *Agent) takeOverServices(ctx context.Context, now time.Time) (isDone bool, idle time.Duration, err error) {
	clock := setup.ClockFrom(now)
	hasMoved, why, err := a.updater.TakeOver(ctx)
	switch {
	case err != nil:
		return false, 0, err
	case len(why) > 0:
		a.waits(why...)
		return false, a.Settings.Poll, nil
	case hasMoved:
		a.pipeline.VerifyAgain("the move of an elected service", clock())
		return false, 0, nil
	}
	return true, 0, nil
}

// resumeUpdate continues an update after a restart of the agent. slot is nil if the machine has no slot.
func (a *Agent) resumeUpdate(now time.Time, slot *slots.Slot) {
	a.pipeline.Hold(slot)
	if slot != nil {
		a.requests.Wanted = slot.Record.Reason
		a.requests.Since = slot.Record.Since
	}
	next := Updating
	if a.updater.IsUnverified() {
		next = Installing
	}
	a.begin(next, now, note("only the agent was restarted"))
}
