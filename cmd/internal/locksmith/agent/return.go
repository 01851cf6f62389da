package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// start finds out what the last agent was doing when it ended.
func (a *Agent) start(ctx context.Context, now time.Time) (err error) {
	checkCtx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if a.bootID, err = a.Machine.BootID(checkCtx); err != nil {
		return err
	}
	a.running = a.Machine.Running(checkCtx)
	a.loadState()
	a.loadLastReboot()
	a.follower.load(a.StateDir)
	a.compared = now
	a.checkScheduledShutdown(checkCtx)
	if a.Group != nil {
		return a.startInGroup(checkCtx, now)
	}
	if a.StateDir == "" && !a.isDrained() {
		a.setDrained(unknownBoot)
	}
	a.beginVerifying(checkCtx, Verifying, now, "without a slot there is no record of the last reboot")
	return nil
}

// startInGroup is the part of start that asks the store.
func (a *Agent) startInGroup(ctx context.Context, now time.Time) error {
	if err := a.loadClaim(); err != nil {
		return err
	}
	slot, do, why, err := a.find(ctx)
	if err != nil {
		return err
	}
	if slot == nil && do == noAction {
		if slot, err = a.noteBootWithoutSlot(ctx, now); err != nil {
			return err
		}
		if slot != nil {
			return a.verifyReturn(ctx, now, slot, bootedAlone)
		}
	}
	if slot == nil && do != undrain && a.persisted.Upgrade.isDone(a.bootID) {
		do, why = undrain, bootedAlone
	}
	lostState := slot != nil && a.hasLostState(&slot.Record)
	if lostState {
		a.setRebootsInARow(slot.Record.InARow + 1)
	}
	switch do {
	case resume:
		a.resume(now, slot, lostState, why)
	case verifyAndRelease:
		if !a.isDrained() && a.isFirst { // also after a reboot by another program
			a.setDrained(unknownBoot)
		}
		return a.verifyReturn(ctx, now, slot, why)
	case undrain:
		return a.verifyReturn(ctx, now, nil, why)
	case leaveAlone:
		a.transition(Idle, now, why)
	case noAction:
		a.transition(Idle, now)
	}
	return nil
}

const bootedAlone = "the machine has booted without the agent"

// noteBootWithoutSlot has a crash or a reboot by hand verified like any other boot, where others rely on that. With a soak time,
// later stages must not follow a broken canary. Where missing machines count as down, so does this one until it is healthy:
// it takes a slot, and returns it.
func (a *Agent) noteBootWithoutSlot(ctx context.Context, now time.Time) (own *slots.Slot, err error) {
	before := a.persisted.bootBefore(a.bootID)
	if !a.isFirst || before == "" {
		return nil, nil
	}
	err = a.inStore(ctx, func(ctx context.Context) error {
		terms, err := a.Group.Terms(ctx)
		if err != nil || terms.Policy.SoakSeconds == 0 && !terms.Policy.CountMissing {
			return err
		}
		if !a.persisted.Upgrade.isDone(a.bootID) {
			a.setUpgrade(upgrade{BootID: before})
		}
		if terms.Policy.CountMissing {
			slot, err := a.Group.VerifyWithoutSlot(ctx, a.recordWithoutSlot("a boot without a slot"), now)
			own = a.ifOwn(slot)
			return err
		}
		return nil
	})
	return own, a.unlessFull(err)
}

// recordWithoutSlot returns the record of a slot that the machine takes because it is down already.
func (a *Agent) recordWithoutSlot(reason string) slots.Record {
	r := a.Self
	r.Member, r.BootID, r.TakenBy, r.Reason = a.member, a.bootID, slots.TakenByAgent, reason
	return r
}

// ifOwn returns the slot if the agent may verify the machine with it, and otherwise nil.
func (a *Agent) ifOwn(slot *slots.Slot) *slots.Slot {
	if slot == nil {
		return nil
	}
	if do, _ := a.compare(&slot.Record); do != verifyAndRelease {
		return nil
	}
	return slot
}

// resume continues where the last agent was under this boot id. If the state is lost, that may have been before a boot.
func (a *Agent) resume(now time.Time, slot *slots.Slot, lostState bool, why string) {
	r := &slot.Record
	a.slot, a.wanted, a.wantedSince = slot, r.Reason, r.Since
	a.saveClaim(r.Claim)
	a.begin(map[slots.Phase]State{slots.Held: Holding, slots.Draining: Draining, slots.Rebooting: Rebooting}[r.Phase], now, why)
	if lostState {
		a.handled = a.handledBy(r.Reason, r.PhaseSince)
		a.abort(now, Idle, errors.New("the state directory is empty, so the machine may have rebooted under the same boot id"))
	}
}

// verifyReturn begins to verify the machine. slot is nil if somebody else has released it.
func (a *Agent) verifyReturn(ctx context.Context, now time.Time, slot *slots.Slot, why string) error {
	a.slot = slot
	next := Verifying
	switch {
	case slot == nil:
	case slot.Record.BootID != a.bootID:
		if err := a.unlessFull(a.record(ctx, slots.Back, "")); err != nil {
			a.slot = nil
			return err
		}
		if a.state == Starting && a.handled.isZero() {
			a.handled = a.handledBy(slot.Record.Reason, slot.Record.PhaseSince)
		}
	case slot.Record.Failed != "":
		next, why = Failed, slot.Record.Failed
	}
	a.beginVerifying(ctx, next, now, why)
	return nil
}

// beginVerifying begins to check the machine's health. After a boot the deadline counts from
// there, if its time is known, and otherwise from now.
func (a *Agent) beginVerifying(ctx context.Context, next State, now time.Time, why string) {
	var uptime time.Duration
	if a.state == Starting {
		var err error
		uptime, err = a.Machine.Uptime(ctx)
		a.warn("cannot find out when the machine booted; health.deadline counts from now", err)
	}
	a.returns = a.isDrained() && a.persisted.Drained != a.bootID || a.persisted.Upgrade.isDone(a.bootID)
	if a.returns {
		a.Metrics.wants(false) // the reboot has completed the request
	}
	a.fellBack = a.persisted.Upgrade.missed(a.bootID, a.running)
	a.health = healthTracker{booted: now.Add(-uptime)}
	a.transition(next, now, why)
}

const healthPoll = 2 * time.Second // between two checks of a machine that is not healthy yet

// verify is the step of Verifying and of Failed: one check of the machine's health.
func (a *Agent) verify(ctx context.Context, now time.Time) (time.Duration, error) {
	if a.state == Failed && a.persisted.Failed != a.bootID {
		a.persisted.Failed = a.bootID
		a.persist()
	}
	err := a.record(ctx, slots.Verifying, "")
	if errors.Is(err, slots.ErrPhase) { // the store had no space for Back
		err = a.record(ctx, slots.Back, "")
	}
	if err = a.unlessFull(err); errors.Is(err, slots.ErrNotHeld) {
		a.Log.Info("somebody has released the slot; the machine is verified without it")
		a.slot = nil
	} else if err != nil {
		return 0, err
	}
	a.reviewMeanwhile(ctx, now)
	switch {
	case a.fellBack == "", a.isFailureAccepted():
	case a.state == Verifying:
		return 0, a.failFallback(ctx, now)
	default: // until the machine boots again, or an operator releases its slot
		return a.Settings.Poll, nil
	}
	result, why, err := a.checkHealth(ctx, now)
	switch {
	case err != nil:
		return 0, err
	case result == Idle:
		return 0, a.release(ctx, now)
	case result == Failed && a.state == Verifying:
		return 0, a.fail(ctx, now, why)
	case !a.health.passing.IsZero(): // without the elapsed time, which would change at every check
		a.waits(fmt.Sprintf("all checks pass; they must pass for %v", a.Settings.Health.StableFor))
	case a.state == Failed: // likewise
		a.waits(a.health.failure)
	default:
		a.waits(why)
	}
	if a.state == Failed {
		return a.Settings.Poll, nil
	}
	return min(healthPoll, a.Settings.Poll), nil
}

// checkHealth checks the health once. On a healthy machine it runs the programs after the
// reboot. If they fail, the machine is not healthy.
func (a *Agent) checkHealth(ctx context.Context, now time.Time) (result State, why string, err error) {
	checkCtx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	instances, failed := a.Machine.Health(checkCtx)
	if ctx.Err() != nil {
		return 0, "", ctx.Err()
	}
	result, why = a.health.observe(&a.Settings.Health, now, instances, failed)
	if result == Idle {
		if err := a.runAfter(ctx); err != nil {
			result, why = a.health.observe(&a.Settings.Health, now, instances, fmt.Errorf("hooks after the reboot: %w", err))
		}
	}
	return result, why, ctx.Err()
}

func (a *Agent) recordFailure(ctx context.Context, now time.Time, why string) error {
	return slots.UnlessEnded(a.onSlot(ctx, func(ctx context.Context) error { return a.slot.Fail(ctx, why, now) }))
}

// isFailureAccepted reports whether the return has failed, and the machine has no slot since: an operator has
// released it, or there is no group.
func (a *Agent) isFailureAccepted() bool { return a.slot == nil && a.persisted.Failed == a.bootID }

// takeFailedSlot makes the failure of a machine without a slot count like any other.
func (a *Agent) takeFailedSlot(ctx context.Context, now time.Time, why string) error {
	return a.unlessFull(a.inStore(ctx, func(ctx context.Context) error {
		slot, err := a.Group.FailWithoutSlot(ctx, a.recordWithoutSlot("a reboot without a slot has failed"), why, now)
		a.slot = a.ifOwn(slot)
		return err
	}))
}

func (a *Agent) fail(ctx context.Context, now time.Time, why string) error {
	record := a.recordFailure
	if a.slot == nil && a.returns && !a.isFailureAccepted() {
		record = a.takeFailedSlot
	}
	if err := record(ctx, now, why); err != nil {
		return err
	}
	if a.slot != nil || a.returns {
		a.Metrics.reboots.WithLabelValues("failed").Inc()
	}
	a.transition(Failed, now, why)
	return nil
}

// release records that the machine is back, and releases its slot. After a failed return, the
// failure still counts.
func (a *Agent) release(ctx context.Context, now time.Time) error {
	err := a.inStore(ctx, func(ctx context.Context) error {
		switch {
		case a.slot == nil && a.returns:
			back := a.Self
			back.BootID = a.bootID
			return a.unlessFull(a.Group.ReturnWithoutSlot(ctx, back, now))
		case a.slot == nil:
			return nil
		case a.state == Failed:
			return a.slot.ReleaseLate(ctx, now)
		}
		return a.slot.ReleaseReturned(ctx, now)
	})
	if slots.UnlessEnded(err) != nil {
		return err
	}
	why := "the machine is healthy"
	if a.slot != nil || a.returns {
		why = "the machine is back and healthy"
		a.Metrics.reboots.WithLabelValues("returned").Inc()
	}
	if a.returns { // the reboot has completed the request
		a.setUpgrade(upgrade{})
		a.decided = true
	}
	a.slot, a.wanted, a.isVerified = nil, "", true
	a.transition(Idle, now, why)
	return nil
}
