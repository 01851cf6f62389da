package agent

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
)

// A drained machine needs two steps to begin its update or its reboot. The first step checks the machine, and clears it.
// That check takes time, so the second step checks the brakes and the slot again, and acts at once. Both steps renew the
// handover, because the agent or a candidate may have restarted since the drain.

// runLastCheck begins the first step. If the check does not pass, the machine waits for idle or has given up.
func (a *Agent) runLastCheck(ctx context.Context, now time.Time) (passed bool, idle time.Duration, err error) {
	clock := setup.ClockFrom(now)
	if !a.handOver(ctx, clock) {
		return false, 0, ctx.Err()
	}
	return a.ready(ctx, clock())
}

// confirmClearance begins the second step. It gives up the attempt if a brake or a service objects.
func (a *Agent) confirmClearance(ctx context.Context, clock func() time.Time) (confirmed bool, err error) {
	if !a.handOver(ctx, clock) {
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
