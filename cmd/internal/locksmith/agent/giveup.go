package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/bus"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
)

// abort ends an attempt to reboot. failure is why the machine stays up.
func (a *Agent) abort(now time.Time, next State, failure error) {
	if errors.Is(failure, bus.ErrCancelled) {
		a.setCancelled(now)
	}
	a.failure, a.afterAbort = failure, next
	a.transition(GivingUp, now, failure.Error())
}

// abortBlocked ends the attempt because a blocker objects.
func (a *Agent) abortBlocked(now time.Time, why string) {
	if a.state == Rebooting {
		a.undone.add(now, why, a.Settings)
		a.Metrics.reboots.WithLabelValues("refused").Inc()
	}
	if last := a.undone.refuses(); last != "" {
		a.Metrics.reboots.WithLabelValues("failed").Inc()
		a.failRollouts(fmt.Sprintf("%d drains were undone because a blocker objected after each: %s", maxUndoneDrains, why), now)
		a.abort(now, Idle, errors.New(last))
		return
	}
	a.abort(now, BackingOff, errors.New(why))
}

// abortIfLost ends the attempt if err says that the grant has ended, or that the store has no space for
// the next phase. It returns every other error.
func (a *Agent) abortIfLost(now time.Time, err error) error {
	if errors.Is(err, slots.ErrNotHeld) || coordv1.LacksSpace(err) {
		a.abort(now, BackingOff, err)
		return nil
	}
	return err
}

// unlessFull returns the error of a write, or nil if the store has no space for it. It is for writes that must not
// keep a reboot from ending.
func (a *Agent) unlessFull(err error) error {
	if !coordv1.LacksSpace(err) {
		return err
	}
	a.warn("the store has no space to record the end of the reboot", err)
	return nil
}

const askedPoll = time.Second // between two checks whether the machine goes down

// goDown is the step of Asked and of Gone. It notices when the machine stays up: after an
// uncertain answer, or because an operator cancels the shutdown while logind delays it. If
// a program reboots the machine, logind may not know about the shutdown.
func (a *Agent) goDown(ctx context.Context, now time.Time) (time.Duration, error) {
	checkCtx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	down, err := a.Machine.GoingDown(checkCtx)
	switch {
	case err != nil:
		return 0, err
	case down, a.state == Asked && now.Before(a.until):
		a.leaving = down
		return askedPoll, nil
	case a.state == Gone && !a.leaving:
		a.over = true
		return 0, nil
	case a.state == Gone:
		a.failure = bus.ErrCancelled
	}
	a.Metrics.reboots.WithLabelValues("refused").Inc()
	a.abort(now, BackingOff, a.failure)
	return 0, nil
}

// runAfter runs the programs after a reboot if the machine is drained.
func (a *Agent) runAfter(ctx context.Context) (err error) {
	if a.isDrained() {
		err = a.runHooks(ctx, "after", nil)
	}
	if err == nil {
		a.setDrained("")
	}
	return err
}

// giveUp is the step of GivingUp. If the programs after the reboot fail, the machine
// cannot work, so it keeps its slot. After the deadline of the health checks it has failed.
func (a *Agent) giveUp(ctx context.Context, now time.Time) error {
	if err := a.unwarn(ctx); err != nil {
		return err
	}
	a.endPlaceholder(ctx, now)
	if err := a.staysUp(ctx); err != nil {
		return err
	}
	if err := a.runAfter(ctx); err != nil {
		if deadline := a.Settings.Health.Deadline; deadline > 0 && now.Sub(a.since) >= deadline {
			a.warn("cannot record the failure", a.recordFailure(ctx, now, "the drain cannot be undone: "+err.Error()))
		}
		return err
	}
	if a.slot != nil {
		if err := slots.UnlessEnded(a.releaseUnused(ctx, now)); err != nil {
			return err
		}
		a.slot = nil
	}
	a.forgetReboot()
	if a.afterAbort == BackingOff {
		a.until = now.Add(a.Settings.Reboot.BackOff)
	}
	a.transition(a.afterAbort, now, a.failure.Error())
	return nil
}

var errGoingDown = errors.New("a shutdown is in progress; keeping the slot")

// staysUp returns errGoingDown during a shutdown that somebody else has requested. An error of logind does not
// count: it may be why the attempt has failed.
func (a *Agent) staysUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if down, err := a.Machine.GoingDown(ctx); err == nil && down {
		return errGoingDown
	}
	return nil
}

// releaseUnused releases the slot of a machine that stays up.
func (a *Agent) releaseUnused(ctx context.Context, now time.Time) error {
	if err := a.staysUp(ctx); err != nil { // the programs after the reboot have taken time
		return err
	}
	if why := a.undone.refuses(); why != "" {
		if err := a.unlessFull(a.recordFailure(ctx, now, why)); err != nil {
			return err
		}
	}
	if err := a.unlessFull(a.record(ctx, slots.Held, a.failure.Error())); err != nil {
		return err
	}
	return a.inStore(ctx, a.slot.Release)
}

// backOff is the step of BackingOff. It asks the triggers, because later stages wait for a machine that wants a reboot.
func (a *Agent) backOff(ctx context.Context, now time.Time) (time.Duration, error) {
	if !now.Before(a.until) {
		a.transition(Idle, now)
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	return a.until.Sub(now), a.askTriggers(ctx, now)
}
