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
	looking, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	if a.bootID, err = a.Machine.BootID(looking); err != nil {
		return err
	}
	isNew := a.recallMachine()
	a.recall()
	a.compared = now
	a.lookForShutdown(looking)
	if a.Group == nil {
		if a.StateDir == "" && !a.isDrained() {
			a.setDrained(unknownBoot)
		}
		a.judgeHealth(looking, Verifying, now, "without a slot there is no record of the last reboot")
		return nil
	}
	if err := a.recallClaim(); err != nil {
		return err
	}
	slot, do, why, err := a.find(ctx)
	if err != nil {
		return err
	}
	switch do {
	case resume: // where the last agent was in this boot
		r := &slot.Record
		a.slot, a.wanted, a.wantedSince = slot, r.Reason, r.Since
		a.keepClaim(r.Claim)
		a.begin(map[slots.Phase]State{slots.Held: Holding, slots.Draining: Draining, slots.Rebooting: Rebooting}[r.Phase], now, why)
	case comeBack:
		if !a.isDrained() && isNew { // also after a reboot by another program
			a.setDrained(unknownBoot)
		}
		return a.verifyReturn(looking, now, slot, why)
	case undrain:
		return a.verifyReturn(looking, now, nil, why)
	case leave:
		a.become(Idle, now, why)
	case carryOn:
		a.become(Idle, now)
	}
	return nil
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
		if a.state == Starting && a.spent.isZero() {
			a.spent = a.spentFor(slot.Record.Reason, slot.Record.PhaseSince)
		}
	case slot.Record.Failed != "":
		next, why = Failed, slot.Record.Failed
	}
	a.judgeHealth(ctx, next, now, why)
	return nil
}

// judgeHealth begins to judge the machine's health. After a boot the deadline counts from
// there, if its time is known, and otherwise from now.
func (a *Agent) judgeHealth(ctx context.Context, next State, now time.Time, why string) {
	var uptime time.Duration
	if a.state == Starting {
		var err error
		uptime, err = a.Machine.Uptime(ctx)
		a.warn("cannot find out when the machine booted; health.deadline counts from now", err)
	}
	if a.returns = a.isDrained() && a.memory.Drained != a.bootID; a.returns {
		a.Metrics.wants(false) // the reboot has completed the request
	}
	a.watch = watch{booted: now.Add(-uptime)}
	a.become(next, now, why)
}

const healthPoll = 2 * time.Second // between two checks of a machine that is not healthy yet

// verify is the step of Verifying and of Failed: one check of the machine's health.
func (a *Agent) verify(ctx context.Context, now time.Time) (time.Duration, error) {
	err := a.record(ctx, slots.Verifying, "")
	if errors.Is(err, slots.ErrPhase) { // the store had no room for Back
		err = a.record(ctx, slots.Back, "")
	}
	if err = a.unlessFull(err); errors.Is(err, slots.ErrNotHeld) {
		a.Log.Info("somebody has released the slot; the machine is verified without it")
		a.slot = nil
	} else if err != nil {
		return 0, err
	}
	a.reviewMeanwhile(ctx, now)
	verdict, why, err := a.judge(ctx, now)
	switch {
	case err != nil:
		return 0, err
	case verdict == Idle:
		return 0, a.release(ctx, now)
	case verdict == Failed && a.state == Verifying:
		return 0, a.fail(ctx, now, why)
	case a.watch.passing.IsZero():
		a.waits(why)
	default: // without the elapsed time, which would change at every check
		a.waits(fmt.Sprintf("all checks pass; they must pass for %v", a.Settings.Health.StableFor))
	}
	if a.state == Failed {
		return a.Settings.Poll, nil
	}
	return min(healthPoll, a.Settings.Poll), nil
}

// judge checks the health once. On a healthy machine it runs the programs after the
// reboot. If they fail, the machine is not healthy.
func (a *Agent) judge(ctx context.Context, now time.Time) (verdict State, why string, err error) {
	looking, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	instances, failed := a.Machine.Health(looking)
	if ctx.Err() != nil {
		return 0, "", ctx.Err()
	}
	if verdict, why = a.watch.observe(&a.Settings.Health, now, instances, failed); verdict == Idle {
		if err := a.runAfter(ctx); err != nil {
			verdict, why = a.watch.observe(&a.Settings.Health, now, instances, fmt.Errorf("hooks after the reboot: %w", err))
		}
	}
	return verdict, why, ctx.Err()
}

func (a *Agent) fail(ctx context.Context, now time.Time, why string) error {
	if err := a.onSlot(ctx, func(ctx context.Context) error { return a.slot.Fail(ctx, why, now) }); slots.UnlessEnded(err) != nil {
		return err
	}
	if a.slot != nil || a.returns {
		a.Metrics.reboots.WithLabelValues("failed").Inc()
	}
	a.become(Failed, now, why)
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
	a.slot, a.wanted = nil, ""
	a.become(Idle, now, why)
	return nil
}
