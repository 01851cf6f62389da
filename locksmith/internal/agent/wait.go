package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/agent/trigger"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has the states in which a machine serves and has no slot: Idle, Closed, Blocked and Queued. Each step asks the
// triggers whether the machine needs a reboot, and the rules whether it may queue for a slot.

// wait is the step of Idle, Closed, Blocked and Queued.
func (a *Agent) wait(ctx context.Context, now time.Time) (time.Duration, error) {
	if err := a.Postponed(); err != nil && a.state == Queued { // its status in the store has expired, and with it its place in the queue
		a.presence.Waiter.Unwatch()
		return 0, err
	}
	clock := setup.ClockFrom(now)
	a.isAsleep = a.state == Queued && a.snooze(ctx, now)
	next, why, err := a.check(ctx, now)
	if leavesQueue := a.state == Queued && next != Queued; err == nil && leavesQueue {
		err = a.presence.LeaveQueue(ctx)
	}

	switch {
	case err != nil:
		return 0, err
	case next == Queued && a.isAsleep: // nothing has changed since the last refusal
		return a.Settings.Poll, nil
	case next == Queued && a.state == Queued:
		return a.acquire(ctx, clock()) // the previous holder may have returned while the blockers ran
	case next == Queued && a.Group == nil: // the machine needs no slot
		a.begin(Holding, now)
		return 0, nil
	case next == Queued:
		a.journal.NewClaim()
		a.transition(Queued, now)
		return 0, nil
	case next != a.state:
		a.transition(next, now, why...)
	case next != Idle:
		a.waits(why...)
	}

	if opens, _ := admission.Opens(why); opens.After(now) {
		return min(a.Settings.Poll, opens.Sub(now)), nil
	}
	return a.Settings.Poll, nil
}

// check asks the triggers whether the machine needs a reboot, and the rules whether it may have one. It returns the state in which
// a machine without a slot waits now, and why: Idle, Closed or Blocked, or Queued if nothing forbids the reboot. The same check
// runs before the queue, with the slot, and right before the reboot.
func (a *Agent) check(ctx context.Context, now time.Time) (next State, why reason.List, err error) {
	checkCtx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	if a.isManual() { // no trigger can end the request, and the guards against loops are not for people
		why = a.admit(checkCtx, now)
		return stateFor(why), why, ctx.Err()
	}

	err = a.askTriggers(checkCtx, now)
	switch {
	case ctx.Err() != nil:
		return 0, nil, ctx.Err()
	case err != nil && a.requests.Wanted == "":
		return 0, nil, err
	case err != nil:
		return Blocked, reason.List{reason.Of(err, reason.TriggerFailed)}, nil
	case a.requests.Wanted == "":
		a.journal.SetJobWait(handover.JobWait{})
		return Idle, reason.List{{Code: reason.NotRequested}}, nil
	}

	// The first check that objects ends the round, so the cheap ones come first.
	why = slices.Concat(a.requests.Refusal(), a.notice.Cancellation(now))
	if len(why) == 0 {
		why = a.updater.WhyUnprepared(now)
	}
	if len(why) == 0 {
		why = a.admit(checkCtx, now)
	}
	if len(why) == 0 {
		why = a.updater.ResetUnit(checkCtx)
	}
	if len(why) == 0 {
		why = a.awaitJobs(now)
	}
	a.Metrics.isBlockedBy(why)
	return stateFor(why), why, ctx.Err()
}

// stateFor returns the state in which a machine waits with these objections to its request.
func stateFor(why reason.List) State {
	if _, isScheduled := admission.Opens(why); isScheduled {
		return Closed
	}
	if len(why) > 0 {
		return Blocked
	}
	return Queued
}

// awaitJobs returns the running jobs of lock-timer@ that the machine must wait for. It waits without a slot, so if a job has begun
// while the slot was being granted, the reason makes it give the slot back. After the grant, lock-timer@ begins no jobs here.
func (a *Agent) awaitJobs(now time.Time) reason.List {
	isJustGranted := a.state == Holding && !a.pipeline.IsTouched()
	if !a.state.isWithoutSlot() && !isJustGranted {
		return nil
	}
	wait := a.journal.JobWait
	why := wait.Check(a.Candidates, now)
	a.journal.SetJobWait(wait)
	return why
}

// admit returns what the rules have against the request now.
func (a *Agent) admit(ctx context.Context, now time.Time) reason.List {
	if a.state == Idle { // publish the request first, so that later stages do not pass while slow blockers run
		a.announceWish(ctx, now)
	}
	p := a.current()
	a.participant.Stagger(&p.Admission, now)
	if a.state == Queued && a.isAsleep { // the quorum is checked when the machine wakes, before it takes a slot
		p.Admission.Quorum = nil
	}

	// Read the terms for a new request. While the request waits, the polls keep them current, and with the slot, the brakes do.
	isUnderWay := a.State().isOneOf(Closed, Blocked, Queued, Holding, Draining, Updating, Rebooting)
	isCurrent := a.hasTerms && !a.terms.HasLapsed(now)
	if !isUnderWay || !isCurrent {
		err := p.Admission.ReadTerms(ctx, &p.Request, now)
		a.hasTerms = err == nil
		a.Warn("cannot read the schedule and the rollouts of the group", err)
	}
	return p.Admit(ctx, now)
}

// askTriggers is [trigger.Requests.Ask] with the requests of rollouts.
func (a *Agent) askTriggers(ctx context.Context, now time.Time) error {
	if err := a.requests.Ask(ctx, a.participant.Requests(!a.state.isPastUpdate(), now), now); err != nil {
		if a.requests.Wanted == "" {
			a.Metrics.wanted.Reset()
		}
		return err
	}
	a.requests.Since = a.participant.Backdate(a.requests.Since)

	// After a quiet period, the next reboot no longer counts as part of a loop.
	isQuiet := a.requests.Wanted == "" && a.state == Idle
	if isQuiet && now.Sub(a.since) >= trigger.QuietPeriod {
		a.journal.EndRow()
	}
	a.Metrics.wants(a.requests.Wanted != "")
	return nil
}

// acquire takes a slot if it is the machine's turn.
func (a *Agent) acquire(ctx context.Context, now time.Time) (time.Duration, error) {
	if isDue, err := a.participant.StillRequests(ctx, now); !isDue {
		return 0, err
	}
	if err := a.presence.CheckGroupName(ctx); err != nil {
		return 0, err
	}
	if err := a.presence.FindMember(ctx, now); err != nil {
		return 0, err
	}

	want := a.current().Request.SlotRequest
	want.InARow = a.journal.RebootsInARow()
	err := a.InStore(ctx, func(ctx context.Context) error { return a.pipeline.TakeInTurn(ctx, &a.presence.Waiter, want, now) })
	switch refused, isRefused := errors.AsType[*slots.RefusedError](err); {
	case errors.Is(err, slots.ErrNotQueued): // somebody has deleted the machine's entry in the queue
		return 0, nil
	case isRefused:
		a.waits(a.presence.Waiter.Why(refused.Reason()))
		if refused.Kind == slots.RefusedClosed || refused.Kind == slots.RefusedOnHold { // its copy of the terms is out of date
			a.hasTerms = false
		}
		return a.Settings.Poll, nil
	case err != nil:
		return 0, err
	}

	slot := a.slot()
	if slot.Warning != "" {
		a.Log.Warn(slot.Warning)
	}
	a.journal.SetOutage(journal.Outage{}) // forget the outage of an earlier slot that somebody has released
	a.journal.RememberClaim(slot.Record.Claim)
	a.begin(Holding, now)
	return 0, nil
}

// isOnCall reports whether the machine is so far back in a long queue that it stops asking, and waits until the group's monitor
// calls it.
func (a *Agent) isOnCall() bool { return a.state == Queued && a.presence.Waiter.IsOnCall() }

// snooze reports whether a machine in the queue need not ask for a slot. After an error it asks, and reports that error.
func (a *Agent) snooze(ctx context.Context, now time.Time) bool {
	ctx, cancel := context.WithTimeout(ctx, setup.StoreTimeout)
	defer cancel()
	return a.presence.Waiter.Snooze(ctx, a.current().Request.SlotRequest, now)
}
