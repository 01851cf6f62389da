package agent

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/bus"
	"github.com/coordd/coordd/locksmith/slots"
)

// check checks the triggers, the window and the blockers, in this order. It returns the
// state in which a machine without a slot waits now, and why: Idle, Closed or Blocked, or
// Queued if nothing on the machine forbids the reboot. The same check runs before the
// queue, with the slot, and right before the reboot.
func (a *Agent) check(ctx context.Context, now time.Time) (next State, why []string, err error) {
	checkCtx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	err = a.askTriggers(checkCtx, now)
	switch {
	case ctx.Err() != nil:
		return 0, nil, ctx.Err()
	case err != nil && a.wanted == "":
		return 0, nil, err
	case err != nil:
		return Blocked, []string{"cannot find out whether the reboot is still requested: " + err.Error()}, nil
	case a.wanted == "":
		return Idle, []string{"the reboot is no longer requested"}, nil
	}
	if r := a.refusesRepeat(now); r.Why != "" {
		a.Metrics.blocked.WithLabelValues(r.Blocker).Inc()
		return Blocked, []string{r.Why}, nil
	}
	a.readGroupSchedule(ctx, now)
	if why := a.whyClosed(now); why != "" {
		return Closed, []string{why}, nil
	}
	if a.state == Idle { // later stages must not pass while slow blockers are asked
		a.announceWish(ctx, now)
	}
	for _, r := range a.Machine.Blocks(checkCtx) {
		why = append(why, r.String())
		a.Metrics.blocked.WithLabelValues(r.Blocker).Inc()
	}
	if len(why) > 0 {
		return Blocked, why, ctx.Err()
	}
	return Queued, nil, ctx.Err()
}

// askTriggers finds out whether a reboot is wanted. It returns an error if no trigger requests one but some
// have not answered. Then the last answer stays, and later stages wait for the next.
func (a *Agent) askTriggers(ctx context.Context, now time.Time) error {
	requests, err := a.Machine.Wanted(ctx)
	ofRollouts := a.askRollouts(now)
	if a.decided = len(requests)+len(ofRollouts) > 0 || err == nil; !a.decided {
		if a.wanted == "" {
			a.Metrics.wanted.Reset()
		}
		return err
	}
	a.warn("cannot check all triggers", err)
	a.review(ctx, requests, err, now)
	requests = append(requests, ofRollouts...)
	a.undone.review(requests, now, a.Settings)
	if a.wanted == "" || a.wantedSince.After(now) { // the clock may have been ahead
		a.wantedSince = now
	}
	a.requests, a.wanted = reasonsOf(requests), ""
	if a.requests == "" {
		a.endRowIfQuiet(now)
	} else {
		a.wanted = cmp.Or(a.Settings.Reboot.Reason, a.requests)
	}
	a.expect(requests, err)
	a.Metrics.wants(a.wanted != "")
	return nil
}

// wait is the step of Idle, Closed, Blocked and Queued.
func (a *Agent) wait(ctx context.Context, now time.Time) (time.Duration, error) {
	clock := clockFrom(now)
	next, why, err := a.check(ctx, now)
	if err == nil && a.state == Queued && next != Queued {
		err = a.leaveQueue(ctx)
	}
	switch {
	case err != nil:
		return 0, err
	case next == Queued && a.state == Queued:
		return a.acquire(ctx, clock()) // the previous holder may have returned while the blockers ran
	case next == Queued && a.Group == nil:
		a.begin(Holding, now)
		return 0, nil
	case next == Queued:
		a.newClaim()
		a.transition(Queued, now)
		return 0, nil
	case next != a.state:
		a.transition(next, now, why...)
	case next != Idle:
		a.waits(why...)
	}
	if opens := a.opens.Sub(now); a.state == Closed && opens > 0 {
		return min(a.Settings.Poll, opens), nil
	}
	return a.Settings.Poll, nil
}

// acquire takes a slot if it is the machine's turn.
func (a *Agent) acquire(ctx context.Context, now time.Time) (time.Duration, error) {
	if a.waiter.CanSleep(now) {
		return a.Settings.Poll, nil
	}
	if a.isForRollout() && now.Sub(a.follower.readAt).Abs() > maxBackoff { // no watch reports a restore
		return 0, a.readInbox(ctx, now)
	}
	if err := a.checkGroupName(ctx); err != nil {
		return 0, err
	}
	if err := a.findMember(ctx, now, checkTimeout); err != nil {
		return 0, err
	}
	want := a.Self
	want.Member, want.BootID, want.TakenBy, want.Claim = a.member, a.bootID, slots.TakenByAgent, a.claim
	want.Reason, want.Since, want.InARow = a.wanted, a.wantedSince.UTC(), a.rebootsInARow()
	err := a.inStore(ctx, func(ctx context.Context) (err error) {
		a.slot, err = a.waiter.Acquire(ctx, want, now)
		return err
	})
	switch {
	case errors.Is(err, slots.ErrNotQueued): // somebody has deleted the key
		return 0, nil
	case errors.Is(err, slots.ErrRefused):
		a.waits(err.Error())
		a.doubtGroupSchedule(err)
		a.countQueue(ctx)
		return a.Settings.Poll, nil
	case err != nil:
		return 0, err
	}
	a.rememberClaim(a.slot.Record.Claim)
	a.begin(Holding, now)
	return 0, nil
}

// begin begins an attempt to reboot, or continues one after a restart of the agent.
func (a *Agent) begin(at State, now time.Time, why ...string) {
	a.attempt = attempt{}
	if at != Holding && !a.isDrained() {
		a.setDrained(a.bootID)
	}
	a.transition(at, now, why...)
}

// ready reports whether the machine may continue towards its reboot. If not, it either
// waits for idle, because logged-in users have time left, or gives up.
func (a *Agent) ready(ctx context.Context, now time.Time) (ready bool, idle time.Duration, err error) {
	if a.slot != nil && a.slot.Record.Group != a.Group.Name() {
		a.abort(now, Idle, errors.New("the machine is in group "+a.Group.Name()+" now"))
		return false, 0, nil
	}
	clock := clockFrom(now)
	a.setPlaceholder(ctx)
	next, why, err := a.check(ctx, now)
	if err == nil && next == Queued {
		if stopped, err := a.isStopped(ctx, clock); stopped {
			return false, 0, err
		}
		next, why, idle, err = a.warnUsers(ctx, clock()) // the time that users get begins after the checks above
	}
	switch {
	case err != nil:
		return false, 0, err
	case next == Queued && idle == 0:
		return true, 0, nil
	case next == Queued:
		a.waits(why...)
	case next == Blocked:
		a.abortBlocked(now, strings.Join(why, "; "))
	default:
		a.abort(now, Idle, errors.New(strings.Join(why, "; ")))
	}
	return false, idle, nil
}

// clockFrom returns the time during a step that began at now, in whole seconds.
func clockFrom(now time.Time) func() time.Time {
	began := time.Now()
	return func() time.Time { return now.Add(time.Since(began).Truncate(time.Second)) }
}

// advance records a phase, and then enters its state. If the grant has ended, the machine
// gives up.
func (a *Agent) advance(ctx context.Context, now time.Time, next State, phase slots.Phase) error {
	if err := a.record(ctx, phase, ""); err != nil {
		return a.abortIfLost(now, err)
	}
	a.transition(next, now)
	return nil
}

func (a *Agent) hold(ctx context.Context, now time.Time) (time.Duration, error) {
	if ready, idle, err := a.ready(ctx, now); !ready {
		return idle, err
	}
	return 0, a.advance(ctx, now, Draining, slots.Draining)
}

// drain is the step of Draining. It records the reboot before the machine goes down:
// without the record, a reboot could look like a restart of the agent.
func (a *Agent) drain(ctx context.Context, now time.Time) error {
	clock := clockFrom(now)
	if !a.drained { // otherwise the store has not answered since
		a.setPlaceholder(ctx)
		a.setDrained(a.bootID)
		s := a.runBefore(ctx, clock)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case s != nil:
			a.abort(clock(), s.next, s.why)
			return nil
		}
		a.drained = true
	}
	if stopped, err := a.isStopped(ctx, clock); stopped { // before the history says that the machine reboots
		return err
	}
	return a.advance(ctx, now, Rebooting, slots.Rebooting)
}

// runBefore runs the programs before a reboot, until one fails or a brake stops them. A program that runs is not
// killed: what it has started elsewhere could go on, and drain the machine again after the undrain.
func (a *Agent) runBefore(ctx context.Context, clock func() time.Time) (s *stop) {
	err := a.runHooks(ctx, "before", func() (err error) {
		if s, err = a.brakes(ctx, clock); s != nil {
			return s.why
		}
		a.warn("cannot check whether the drain must stop", err) // the reboot waits for an answer
		return nil
	})
	if s == nil && err != nil && ctx.Err() == nil {
		a.failRollouts("the drain has failed: "+err.Error(), clock())
		a.Metrics.reboots.WithLabelValues("refused").Inc()
		return &stop{BackingOff, err}
	}
	return s
}

// reboot is the step of Rebooting. Checking the machine takes time. So the brakes
// and the slot are checked again afterwards, in the step that reboots.
func (a *Agent) reboot(ctx context.Context, now time.Time) (time.Duration, error) {
	if !a.checked {
		ready, idle, err := a.ready(ctx, now)
		if a.checked = ready; ready {
			a.recordReboot()
		}
		return idle, err
	}
	a.checked = false
	if stopped, err := a.isStopped(ctx, clockFrom(now)); stopped {
		return 0, err
	}
	a.removePlaceholder(ctx)
	if err := a.commitTo(a.follower.requested, now); err != nil {
		a.abort(now, BackingOff, err)
		return 0, nil
	}
	return 0, a.ask(ctx, now)
}

const uncertainTimeout = 2 * time.Minute // how long after an uncertain answer the machine may still go down

// ask requests the reboot. If the answer leaves open whether the machine goes down, the
// machine keeps its slot.
func (a *Agent) ask(ctx context.Context, now time.Time) error {
	rebootCtx, cancel := context.WithTimeout(ctx, a.callTimeout())
	defer cancel()
	a.asked = true
	err := a.Machine.Reboot(rebootCtx)
	switch {
	case err == nil:
		a.Metrics.reboots.WithLabelValues("started").Inc()
		a.transition(Gone, now)
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, bus.ErrUncertain):
		a.failure, a.until = err, now.Add(uncertainTimeout)
		a.transition(Asked, now, err.Error())
	default:
		a.Metrics.reboots.WithLabelValues("refused").Inc()
		a.abort(now, BackingOff, err)
	}
	return nil
}
