package agent

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
)

// A drained machine needs two steps to begin its update or its reboot. The first step checks the machine, and moves it to
// ClearedToUpdate or ClearedToReboot. That check takes time, so the second step checks the brakes and the slot again, and acts at
// once. Both steps repeat the handover of the elected services to other machines, because the agent or a service's candidate may
// have restarted since the drain.

// runLastCheck is the first step, that of Updating and Rebooting. If the check does not pass, the machine waits or gives up.
func (a *Agent) runLastCheck(ctx context.Context, now time.Time) (time.Duration, error) {
	clock := setup.ClockFrom(now)
	if !a.obeyHandover(ctx, clock, a.current().HandOver(ctx)) {
		return 0, ctx.Err()
	}
	if ready, idle, err := a.ready(ctx, clock()); !ready {
		return idle, err
	}

	// Do now whatever may take time, so that nothing slow comes between the brakes and the action.
	next := ClearedToReboot
	if a.state == Updating {
		a.updater.AfterDrain(ctx)
		next = ClearedToUpdate
	} else {
		a.requests.RecordReboot(a.isManual())
	}
	a.silence(ctx)
	a.transition(next, now)
	return 0, nil
}

// confirmClearance begins the second step. It gives up the attempt if a brake or a service objects.
func (a *Agent) confirmClearance(ctx context.Context, clock func() time.Time) (confirmed bool, err error) {
	if !a.obeyHandover(ctx, clock, a.current().HandOver(ctx)) {
		return false, ctx.Err()
	}
	stopped, err := a.applyBrakes(ctx, clock)
	return !stopped, err
}

// revokeClearance sends a machine that is cleared, but has not acted, back to the first step.
func (a *Agent) revokeClearance(now time.Time) {
	if a.state.isCleared() {
		a.transition(a.state.published(), now)
	}
}
