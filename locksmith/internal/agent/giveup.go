package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/agent/trigger"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
)

// This file has the way back when an attempt ends without a reboot: GivingUp and BackingOff. The drain may have taken the
// machine out of service, so it releases its slot only when it serves again.

// aborted is the data of GivingUp, and of the BackingOff that follows.
type aborted struct {
	why       reason.List // why the machine stays up
	next      State       // the state that follows GivingUp
	retryAt   time.Time   // no other attempt begins earlier
	byLogind  bool        // the agent has asked logind, which has not taken the machine down
	isOverdue bool        // the store knows that the machine was not healthy in time
}

// abort ends an attempt to reboot, and says why the machine stays up.
func (a *Agent) abort(now time.Time, next State, why ...reason.Reason) {
	a.aborted = aborted{why: why, next: next, retryAt: now}
	if next == BackingOff {
		a.aborted.retryAt = now.Add(a.Settings.Reboot.BackOff)
	}
	if a.pipeline.IsTouched() {
		a.journal.SetOutage(journal.Outage{BootID: a.BootID, Undone: cmp.Or(a.journal.Outage.Undone, now), Why: why[0]})
	}
	a.transition(GivingUp, now, why...)
}

// abortRefused ends the attempt because logind does not take the machine down.
func (a *Agent) abortRefused(now time.Time, err error) {
	if errors.Is(err, bus.ErrCancelled) {
		a.notice.SetCancelled(now)
	}
	a.Metrics.reboots.WithLabelValues("refused").Inc()
	a.abort(now, BackingOff, reason.Of(err, reason.ActionFailed))
	a.aborted.byLogind = true
}

// abortBlocked ends the attempt because a blocker objects. If that happens after the drain, the drain itself may be the cause, so
// such attempts are counted, and too many end the request. An objection of an elected service that needs the machine is not
// counted.
func (a *Agent) abortBlocked(now time.Time, why reason.List) {
	isDrained := a.State().isOneOf(Updating, Rebooting)
	if isDrained {
		a.Metrics.reboots.WithLabelValues("refused").Inc()
	}
	if isDrained && !why.Has(reason.Standby) {
		if last, isLast := a.requests.CountUndoneDrain(now, why); isLast {
			a.Metrics.reboots.WithLabelValues("failed").Inc()
			text := fmt.Sprintf("%d drains were undone because a blocker objected after each: %s; let the blocker accept a drained machine",
				trigger.MaxUndoneDrains, why)
			a.participant.Fail(reason.New(reason.DrainLoop, text), now)
			a.abort(now, Idle, last)
			return
		}
	}
	a.abort(now, BackingOff, why...)
}

// abortIfRefused ends the attempt if err says that the rules refuse its next step, that the grant has ended, or that the
// store has no space for the next phase. It returns every other error.
func (a *Agent) abortIfRefused(now time.Time, err error) error {
	switch refused, isRefused := errors.AsType[*slots.RefusedError](err); {
	case isRefused:
		a.abort(now, Idle, refused.Reason())
	case errors.Is(err, slots.ErrNotHeld), coordv1.LacksSpace(err):
		a.abort(now, BackingOff, reason.Of(err, reason.SlotLost))
	default:
		return err
	}
	return nil
}

// unlessFull returns the error of a write, or nil if the store has no space for it. It is for writes that must not
// keep a reboot from ending.
func (a *Agent) unlessFull(err error) error {
	if !coordv1.LacksSpace(err) {
		return err
	}
	a.Warn("the store has no space to record the end of the reboot", err)
	return nil
}

// undrain runs the programs after a reboot if the machine is drained. Only after them does it become a candidate for its elected
// services again.
func (a *Agent) undrain(ctx context.Context) error {
	if a.journal.IsDrained() {
		if err := a.runHooks(ctx, "after", nil); err != nil {
			return err
		}
	}
	a.journal.SetDrained("")
	a.pipeline.ResumeCandidacy(ctx)
	return nil
}

// giveUp is the step of GivingUp. A machine whose drain has begun keeps its slot until the programs after a reboot have run
// and its checks pass. After the deadline of the checks it has failed.
func (a *Agent) giveUp(ctx context.Context, now time.Time) (time.Duration, error) {
	// Take back the announcement of the reboot.
	if err := a.notice.Unwarn(ctx); err != nil {
		return 0, err
	}
	a.notice.EndPlaceholder(ctx, now)
	if err := a.staysUp(ctx); err != nil {
		return 0, err
	}
	a.journal.ForgetReboot()

	// Put the machine back into service. If its update has failed, it goes on to Verifying, where it fails and waits for an
	// operator.
	clock := setup.ClockFrom(now)
	if err := a.undoDrain(ctx, now); err != nil {
		if a.updater.IsUnverified() {
			a.verifyWithoutStore(ctx, now)
		}
		return 0, err
	}
	a.updater.FailIfRolledBack(ctx, now)
	if a.updater.Phase() == journal.UpdateFailed {
		return 0, a.verifyUpdate(ctx, now)
	}

	// Wait until a machine whose drain has begun is healthy.
	if a.pipeline.IsTouched() {
		result, err := a.pipeline.Verify(ctx, a.checks(now), clock())
		if err != nil {
			return 0, err
		}
		if result.State != health.Healthy {
			return a.staysDown(ctx, result, clock())
		}
		if isDone, idle, err := a.takeOverServices(ctx, now); !isDone {
			return idle, err
		}
	}

	if err := slots.UnlessEnded(a.releaseUnused(ctx, now)); err != nil {
		return 0, err
	}
	a.endOutage(ctx, now)
	a.transition(a.aborted.next, now, a.aborted.why...)
	return 0, nil
}

// undoDrain undrains the machine, and then records in the slot that it stays up. The hooks come first, because they must not wait
// for a store that may be unreachable. After an update, the hooks run later, as part of the health checks.
func (a *Agent) undoDrain(ctx context.Context, now time.Time) error {
	var hookErr error
	if !a.updater.IsUnverified() {
		hookErr = a.undrain(ctx)
	}
	if a.hasBorrowedSlot() {
		return errors.Join(hookErr, a.returnBorrowedSlot(ctx))
	}

	deadline := a.Settings.Health.Deadline
	if isOverdue := deadline > 0 && now.Sub(a.since) >= deadline; isOverdue && hookErr != nil {
		a.Warn("cannot record the failure", a.recordFailure(ctx, now, "the drain cannot be undone: "+hookErr.Error()))
	}
	if !a.pipeline.IsTouched() {
		return hookErr
	}

	err := a.unlessFull(a.InStore(ctx, func(ctx context.Context) error {
		return a.pipeline.Undo(ctx, a.aborted.why.String(), a.journal.Outage.Undone)
	}))
	// If the slot is gone, an operator has released it, and so has decided that the machine does not count as down.
	if err = a.unlessRestored(ctx, err, now); errors.Is(err, slots.ErrNotHeld) {
		a.pipeline.Reset()
		return hookErr
	}
	return errors.Join(hookErr, err)
}

// staysDown keeps the slot of a machine that is not healthy after an undone drain.
func (a *Agent) staysDown(ctx context.Context, result health.Result, now time.Time) (time.Duration, error) {
	a.waits(append(slices.Clone(a.aborted.why), result.Why)...)

	// After the deadline, the update or the attempt has failed.
	if result.State == health.Overdue && a.updater.IsUnverified() {
		a.updater.Fail(result.Failure+"; it has not rebooted: "+a.aborted.why.String(), now)
		return 0, nil
	}
	if result.State == health.Overdue && !a.aborted.isOverdue {
		if err := a.unlessFull(a.recordFailure(ctx, now, a.aborted.why.String()+"; "+result.Failure)); err != nil {
			return 0, err
		}
		a.aborted.isOverdue = true
		a.unsilence(ctx, false)
		a.Metrics.reboots.WithLabelValues("failed").Inc()
	}

	// A reboot may be what the machine needs, but not in a group that it has left.
	mayRetry := !now.Before(a.aborted.retryAt) && !a.aborted.why.Has(reason.Moved)
	if result.Why.Code == reason.Unhealthy && mayRetry {
		a.aborted.retryAt = now.Add(a.Settings.Poll)
		if _, err := a.tryAgain(ctx, now); a.state != GivingUp || err != nil {
			return 0, err
		}
	}
	return min(healthPoll, a.Settings.Poll), nil
}

// tryAgain begins another attempt for a machine that is still out of service, or returns what forbids that.
// Often only the boot starts what the drain has stopped, and only another update repairs the last one.
func (a *Agent) tryAgain(ctx context.Context, now time.Time) (reason.List, error) {
	if next, why, err := a.check(ctx, now); err != nil || next != Queued {
		return why, err
	}
	s, err := a.brakes(ctx, setup.ClockFrom(now))
	if s != nil {
		return s.why, nil
	}
	if err == nil {
		err = a.holdAgain(ctx, now)
	}
	if refused, ok := errors.AsType[*slots.RefusedError](err); ok {
		why := reason.List{refused.Reason()}
		if errors.Is(err, pipeline.ErrServes) {
			why = append(why, a.updater.QueueAgain(now)...)
		}
		return why, nil
	}
	if err == nil {
		a.begin(Holding, now, note("the machine is still out of service"))
	}
	return nil, err
}

// holdAgain continues with the slot that the machine has kept. If that was released, it takes a new one, provided the limits allow
// that.
func (a *Agent) holdAgain(ctx context.Context, now time.Time) error {
	if a.slot() != nil {
		return a.withChecks(now).Reuse(ctx, now)
	}
	if err := a.presence.FindMember(ctx, now); err != nil {
		return err
	}
	if err := a.InStore(ctx, a.current().Take); err != nil || a.slot() == nil {
		return err
	}
	if do, why := a.compare(&a.slot().Record); do != resume {
		a.pipeline.Drop()
		return errors.New(why)
	}
	return nil
}

var errGoingDown = errors.New("a shutdown is in progress; keeping the slot")

// staysUp returns errGoingDown during a shutdown that somebody else has requested. An error of logind does not
// count: it may be why the attempt has failed.
func (a *Agent) staysUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, setup.StoreTimeout)
	defer cancel()
	if down, err := a.Machine.GoingDown(ctx); err == nil && down {
		return errGoingDown
	}
	return nil
}

// releaseUnused releases the slot of a machine that stays up. A failed drain and a refused reboot count for the circuit breaker.
func (a *Agent) releaseUnused(ctx context.Context, now time.Time) error {
	if a.slot() == nil {
		return nil
	}
	if err := a.staysUp(ctx); err != nil { // the programs after the reboot have taken time
		return err
	}

	isRefused := a.aborted.byLogind && len(a.notice.Cancellation(now)) == 0 // an operator's cancellation is no failure
	if isRefused || a.aborted.why.Has(reason.DrainFailed, reason.DrainLoop) {
		if err := a.unlessFull(a.recordFailure(ctx, now, a.aborted.why.String())); err != nil {
			return err
		}
	}
	if !a.pipeline.IsUndone() { // so that the history shows why the machine has stayed up
		if err := a.unlessFull(a.record(ctx, slots.Held, a.aborted.why.String())); err != nil {
			return err
		}
	}
	return a.InStore(ctx, func(ctx context.Context) error { return a.pipeline.Release(ctx, now) })
}

// backOff is the step of BackingOff. It asks the triggers, because later stages wait for a machine that wants a reboot.
func (a *Agent) backOff(ctx context.Context, now time.Time) (time.Duration, error) {
	if !now.Before(a.aborted.retryAt) {
		a.transition(Idle, now)
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	return a.aborted.retryAt.Sub(now), a.askTriggers(ctx, now)
}
