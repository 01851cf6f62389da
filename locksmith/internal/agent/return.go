package agent

import (
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has the way back into service after a reboot or an update: Verifying and Failed. The machine keeps its slot until
// it is healthy, so that a bad kernel or package stops at the first machines.

// arrival is the data of Verifying and Failed.
type arrival struct {
	hasRebooted bool
	fellBack    string // why the reboot has missed its purpose, or ""; the status shows the text until the next attempt
}

// verifyReturn begins to verify the machine. found is a slot that the pipeline does not have yet, or nil.
func (a *Agent) verifyReturn(ctx context.Context, now time.Time, found *slots.Slot, why string) error {
	a.pipeline.Hold(found)
	if a.state == Starting {
		a.bootCheck.Adopt()
	}

	next := Verifying
	switch slot := a.slot(); {
	case slot == nil:
	case slot.Record.BootID != a.BootID:
		if err := a.unlessFull(a.record(ctx, slots.Back, "")); err != nil {
			a.pipeline.Drop()
			return err
		}
		if a.state == Starting {
			a.requests.Completed(slot.Record.Reason, slot.Record.PhaseSince)
		}
	case slot.Record.Failed != "":
		next, why = Failed, slot.Record.Failed
	}
	a.beginVerifying(ctx, next, now, why)
	return nil
}

// beginVerifying begins to check the machine's health. The deadline for the checks counts from the boot, if its time is known, and
// otherwise from now. After an update without a boot, it counts from the end of the update.
func (a *Agent) beginVerifying(ctx context.Context, next State, now time.Time, why string) {
	var uptime time.Duration
	if a.state == Starting {
		var err error
		uptime, err = a.Machine.Uptime(ctx)
		a.Warn("cannot find out when the machine booted; health.deadline counts from now", err)
	}

	wasDrainedBeforeBoot := a.journal.IsDrained() && a.journal.Drained != a.BootID
	a.arrival = arrival{
		hasRebooted: wasDrainedBeforeBoot || a.journal.Upgrade.IsDone(a.BootID),
		fellBack:    a.journal.Upgrade.Missed(a.BootID, a.Running),
	}
	if a.arrival.hasRebooted {
		a.Metrics.wants(false) // the reboot has completed the request
	}

	if a.updater.BeganInThisBoot() {
		a.pipeline.BeginVerifying("the update", a.updater.EndedAt(), next == Failed)
	} else {
		a.pipeline.BeginVerifying("the boot", now.Add(-uptime), next == Failed)
	}
	a.transition(next, now, note(why))
}

const healthPoll = 2 * time.Second // between two checks of a machine that is not healthy yet

// verify is the step of Verifying and of Failed: one check of the machine's health.
func (a *Agent) verify(ctx context.Context, now time.Time) (time.Duration, error) {
	if a.state == Failed && a.journal.Failed != a.BootID {
		a.journal.Failed = a.BootID
		a.journal.Save()
	}

	// Bring the slot up to date. If an operator has released it, the checks go on without it.
	if a.bootCheck.LacksSlot() {
		a.Warn("cannot take a slot for this unhealthy machine", a.takeLackingSlot(ctx, now))
	}
	err := a.record(ctx, slots.Verifying, "")
	if errors.Is(err, slots.ErrPhase) { // the phase Back must come first, and the store was too full to record it
		err = a.record(ctx, slots.Back, "")
	}
	if err = a.unlessRestored(ctx, a.unlessFull(err), now); errors.Is(err, slots.ErrNotHeld) {
		a.Log.Info("somebody has released the slot; the machine is verified without it")
		a.pipeline.Drop()
		a.requests.AcceptFallback()
		a.bootCheck.Refresh(ctx, now, false)
	} else if err != nil {
		a.verifyWithoutStore(ctx, now)
		return 0, err
	}
	a.requests.ReviewMeanwhile(ctx, now)

	// A machine that has failed after an update may begin the next one, as its repair.
	var repairWaits reason.List
	if a.state == Failed && a.updater.IsRetryDue(now) {
		if repairWaits, err = a.tryAgain(ctx, now); a.state == Holding || err != nil {
			return 0, err
		}
	}

	// No health check ends the failure of an update, or a boot into the old release.
	a.updater.FailIfRolledBack(ctx, now)
	a.reviewFailure(ctx, now)
	if why := a.unaccepted(); len(why) > 0 {
		if a.state == Verifying {
			return 0, a.fail(ctx, now, why...)
		}
		a.waits(append(repairWaits, why...)...)
		return a.Settings.Poll, nil
	}
	return a.awaitHealth(ctx, now, repairWaits)
}

// awaitHealth runs the checks once. The machine then releases its slot, fails, or goes on waiting.
func (a *Agent) awaitHealth(ctx context.Context, now time.Time, repairWaits reason.List) (time.Duration, error) {
	result, err := a.pipeline.Verify(ctx, a.checks(now), now)
	failsNow := result.State == health.Overdue && a.state == Verifying
	isUpdateToBlame := a.updater.IsUnverified() && !a.isFailureAccepted()
	switch {
	case err != nil:
		return 0, err
	case result.State == health.Healthy:
		if isDone, idle, err := a.takeOverServices(ctx, now); !isDone {
			return idle, err
		}
		return 0, a.release(ctx, now)
	case failsNow && isUpdateToBlame: // the next step finds the failed update, and enters Failed
		a.updater.Fail(result.Failure, now)
		return 0, nil
	case failsNow:
		return 0, a.fail(ctx, now, reason.New(reason.Unhealthy, result.Failure))
	}

	// If another program holds the machine's slot, the journal notes the bad health. So the machine still counts as down when that
	// slot ends.
	isUnhealthy := result.Why.Code == reason.Unhealthy
	if isUnderForeignSlot := a.foreign != "" && a.bootCheck.LacksSlot(); isUnderForeignSlot && isUnhealthy {
		a.journal.SetUnhealthy(result.Why)
	}

	why := append(reason.List{result.Why}, repairWaits...)
	if a.state == Verifying {
		a.waits(why...)
		return min(healthPoll, a.Settings.Poll), nil
	}
	if isUnhealthy && a.awaitsUndrain() {
		why = append(why, note("the machine stays drained until its checks pass, and then the hooks after the reboot succeed"))
	}
	a.waits(why...)
	return a.Settings.Poll, nil
}

// takeLackingSlot gives an unhealthy machine the slot that it could not take when it booted, as when another program had it. When
// that program releases its slot, this does not mean that an operator has accepted the machine's failure.
func (a *Agent) takeLackingSlot(ctx context.Context, now time.Time) error {
	switch {
	case a.state == Failed:
		return a.takeFailedSlot(ctx, now, a.why.String())
	case a.bootCheck.HasLostUnit(): // a daemon has not come back, which needs a slot whatever the policy says
		return a.recordDown(ctx, a.recordWithoutSlot("a boot without a slot has lost a unit"), now)
	case a.why.Has(reason.Unhealthy):
		return a.noteBootWithoutSlot(ctx, now)
	}
	return nil
}

// verifyWithoutStore undrains a healthy machine while the store does not answer. Only the release of its slot waits for the store.
func (a *Agent) verifyWithoutStore(ctx context.Context, now time.Time) {
	a.updater.FailIfRolledBack(ctx, now)
	if !a.journal.IsDrained() {
		return
	}
	a.reviewFailure(ctx, now)
	if len(a.unaccepted()) == 0 {
		_, _ = a.pipeline.Verify(ctx, a.checks(now), now) // the next step has the result
	}
}

// checks returns what a machine must pass to end its slot. The pipeline runs Machine until it passes, and then Undrain, which also
// reports whether Machine must pass once more.
func (a *Agent) checks(now time.Time) pipeline.Checks {
	periods := health.Periods{StableFor: a.Settings.Health.StableFor, Deadline: a.Settings.Health.Deadline}
	undrain := func(ctx context.Context) (bool, error) {
		mustCheckAgain := a.awaitsUndrain() || a.updater.ChecksAfterUndrain(now) || a.bootCheck.AwaitsUndrain()
		return mustCheckAgain, a.undrain(ctx)
	}
	machine := func(ctx context.Context) (string, error) {
		if err := a.updater.CheckShutdown(ctx); err != nil {
			return "", err
		}
		a.updater.StartDaemons(ctx)
		if a.updater.UndrainsFirst() && a.journal.Drained == a.BootID {
			if err := a.undrain(ctx); err != nil {
				return "", err
			}
		}
		instances, err := a.runChecks(ctx, now)
		err = a.bootCheck.Check(ctx, now, err)
		// Look for a fallback only after the undrain. A trigger that still asks for a reboot may stop when a hook has run.
		if err != nil || a.awaitsUndrain() {
			return instances, err
		}
		return instances, a.requests.CheckFallback(ctx)
	}
	return pipeline.Checks{Periods: periods, Machine: machine, Undrain: undrain}
}

// awaitsUndrain reports whether there are programs after a reboot that have yet to run.
func (a *Agent) awaitsUndrain() bool {
	return a.journal.IsDrained() && len(a.Settings.HooksOf("after")) > 0
}

// reviewFailure ends a failure that an operator has accepted. Until then, a machine whose update has failed gets no services.
func (a *Agent) reviewFailure(ctx context.Context, now time.Time) {
	if a.isFailureAccepted() {
		a.updater.AcceptFailure()
		a.bootCheck.Refresh(ctx, now, false)
		a.requests.AcceptFallback()
	}
	if a.updater.Phase() == journal.UpdateFailed {
		a.current().HandOver(ctx) // a boot or a restart of the agent has ended the last handover
	}
}

// unaccepted returns why the machine has failed whatever its checks say: its update has failed, or it runs the old release.
// An operator accepts such a failure by releasing the slot.
func (a *Agent) unaccepted() reason.List {
	switch {
	case a.isFailureAccepted():
	case a.updater.Phase() == journal.UpdateFailed:
		return a.updater.WhyFailed()
	case a.arrival.fellBack != "":
		return reason.List{a.whyFellBack()}
	}
	return nil
}

// whyFellBack says that the machine runs the old release, and how an operator accepts that.
func (a *Agent) whyFellBack() reason.Reason {
	why := a.arrival.fellBack
	if a.Group != nil {
		group := a.Group.Name()
		if a.slot() != nil {
			group = a.slot().Record.Group
		}
		why += "; boot the new one, or accept the old one with: " + slots.UnlockCommand(group, a.Self.Name())
	}
	return reason.New(reason.OldRelease, why)
}

// recordFailure marks the slot as failed, which counts for the circuit breaker.
func (a *Agent) recordFailure(ctx context.Context, now time.Time, why string) error {
	return slots.UnlessEnded(a.onSlot(ctx, func(ctx context.Context) error { return a.pipeline.Fail(ctx, why, now) }))
}

// isFailureAccepted reports whether the return has failed, and the machine has no slot since: an operator has
// released it, or there is no group.
func (a *Agent) isFailureAccepted() bool {
	isReleased := a.slot() == nil && !a.bootCheck.LacksSlot()
	return isReleased && a.journal.Failed == a.BootID
}

// takeFailedSlot makes the failure of a machine without a slot count like any other.
func (a *Agent) takeFailedSlot(ctx context.Context, now time.Time, why string) error {
	r := a.recordWithoutSlot("a reboot or an update without a slot has failed")
	r.Failed = why
	return a.recordDown(ctx, r, now)
}

// hasChanged reports whether the checks follow a reboot or an update, and not only a time in which no agent ran.
func (a *Agent) hasChanged() bool { return a.arrival.hasRebooted || a.updater.IsUnverified() }

// fail enters Failed. The store records the failure in the slot, which the machine takes now if it has none.
func (a *Agent) fail(ctx context.Context, now time.Time, why ...reason.Reason) error {
	record := a.recordFailure
	if needsSlot := a.slot() == nil && a.hasChanged(); needsSlot && !a.isFailureAccepted() {
		record = a.takeFailedSlot
	}
	if err := record(ctx, now, reason.List(why).String()); err != nil {
		return err
	}
	if a.slot() != nil || a.arrival.hasRebooted {
		a.Metrics.reboots.WithLabelValues("failed").Inc()
	}
	a.unsilence(ctx, false)
	a.transition(Failed, now, why...)
	return nil
}

// release records that the machine is back, and releases its slot. After a failed return, the
// failure still counts.
func (a *Agent) release(ctx context.Context, now time.Time) error {
	wasDown := a.slot() != nil || a.arrival.hasRebooted
	isBack := wasDown && !a.updater.BeganInThisBoot()
	err := a.InStore(ctx, func(ctx context.Context) error {
		if a.slot() == nil && a.hasChanged() {
			return a.unlessFull(a.Group.ReturnWithoutSlot(ctx, a.recordWithoutSlot("").Request, now))
		}
		return a.pipeline.Release(ctx, now)
	})
	if slots.UnlessEnded(err) != nil {
		return err
	}

	why := "the machine is healthy"
	if isBack {
		why = "the machine is back and healthy"
		a.Metrics.reboots.WithLabelValues("returned").Inc()
	}
	if a.arrival.hasRebooted { // the reboot has completed the request
		a.journal.SetUpgrade(journal.Upgrade{})
		a.requests.IsDecided = true
	}
	a.requests.Wanted = ""
	a.bootCheck.End()
	a.endOutage(ctx, now)
	a.participant.SetVerified()
	a.canary.SetHealthy()
	a.poller.interval = 0 // the soak that begins now needs the current policy
	a.transition(Idle, now, note(why))
	return nil
}

// endOutage forgets the attempt of a machine that serves again, and has released its slot.
func (a *Agent) endOutage(ctx context.Context, now time.Time) {
	a.pipeline.Reset()
	a.journal.SetOutage(journal.Outage{})
	a.updater.Finish(ctx, now)
	a.unsilence(ctx, true)
}
