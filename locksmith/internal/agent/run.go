package agent

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
)

// This file has the loop around [Agent.Step]: when the agent sleeps, what wakes it, and how it stops.

const (
	minBackoff = 100 * time.Millisecond
	// slack is how much longer than planned a step or a sleep may take.
	slack = 30 * time.Second
)

// Run executes steps until ctx ends, or until the machine goes down and a cancellation
// could not be noticed. Then the machine leaves the queue, but keeps a slot that it holds:
// the next agent continues with it. Run retries failed steps at growing intervals of at
// most 10 s. It logs a failure only if it differs from the last one.
func (a *Agent) Run(ctx context.Context) {
	defer a.end()
	defer func() { a.presence.Waiter.Unwatch() }()
	// After an outage of the store, a waiting machine renews its status before it reads anything else: see [setup.Setup.Postponed].
	a.MustReport = func() bool { return a.state.isWithoutSlot() && a.Group != nil && a.Group.IsCutOff() }
	retry := minBackoff
	for !a.over && ctx.Err() == nil {
		a.notifyStatus(a.stepTimeout())
		if a.reload(ctx, time.Now()) {
			continue
		}
		a.participant.Watch(ctx, a.mayDeferNews())

		was := a.State()
		lastError := a.stepError
		idle, err := a.Step(ctx, time.Now())
		if ctx.Err() != nil {
			break
		}
		a.reportOrWarn(ctx, time.Now())
		if err != nil {
			a.Metrics.failures.Inc()
			if a.stepError != lastError { // log a lasting error only once; the status shows it
				a.Log.Warn("step failed, retrying", "state", was.String(), "in", retry, "error", err)
			}
			a.idleFor(ctx, retry, nil)
			retry = min(2*retry, setup.MaxBackoff)
			continue
		}
		retry = minBackoff

		// A machine wakes when its group changes if it waits in the queue, or if it has a slot and waits for logged-in users.
		var changed <-chan error
		if awaitsUsers := a.state == Holding && a.slot() != nil; a.state != Queued && !awaitsUsers {
			a.presence.Waiter.Unwatch()
		} else if idle > 0 {
			changed = a.presence.Waiter.Watch(ctx)
		}
		if a.state == Queued {
			a.Metrics.waiting.Set(float64(a.presence.Waiter.QueueLength()))
		} else {
			a.Metrics.waiting.Set(0)
		}
		a.idleFor(ctx, idle, changed)
	}
	a.notifyStatus(slack)
}

func (a *Agent) notifyStatus(within time.Duration) {
	if a.OnStatus != nil {
		a.OnStatus(a.status(), within+slack)
	}
}

// idleFor waits for d, for a change of the group or of the triggers, or for the end of ctx. Meanwhile it keeps the
// status in the store: a machine without one counts as missing.
func (a *Agent) idleFor(ctx context.Context, d time.Duration, group <-chan error) {
	if d <= 0 {
		return
	}
	d = min(d, max(a.Settings.Poll, setup.MaxBackoff)) // look at the machine also during a wait of hours
	if a.participant.HasOpenTasks() || a.isOnCall() {
		d = min(d, setup.MaxBackoff)
	}
	a.notifyStatus(d)
	for end := time.After(d); ; {
		select {
		case <-time.After(setup.MaxBackoff):
			a.reportOrWarn(ctx, time.Now())
			continue
		case <-ctx.Done():
		case <-end:
		case err := <-group:
			a.Warn("cannot watch the group", err)
		case <-a.Changed:
		case <-a.Calls.Wake():
		case <-a.participant.Wake:
		}
		return
	}
}

// shutdownTimeout limits the last requests of an agent that ends. It leaves time to try another member.
const shutdownTimeout = 3 * time.Second

// end cleans up in the store when the agent stops. The machine leaves the queue at once. If it goes down or has a slot, its status
// remains until the lease ends, because a holder without a status may lose its slot. The placeholder remains for the next agent.
func (a *Agent) end() {
	a.stopPolls()
	a.pipeline.Close()
	a.participant.End(shutdownTimeout)
	if keepsStatus := a.State() == Gone || a.slot() != nil; keepsStatus || a.presence.Waiter.Session == nil {
		a.presence.Waiter.Detach()
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	if a.state == Queued {
		a.Warn("cannot leave the queue; the entry ends with its lease", a.presence.LeaveQueue(ctx))
	}
	a.presence.Close()
}
