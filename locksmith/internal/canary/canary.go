// Package canary keeps checking a machine on whose health later stages rely.
package canary

import (
	"cmp"
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/health"
	"github.com/coordd/coordd/locksmith/internal/journal"
	"github.com/coordd/coordd/locksmith/internal/setup"
	"github.com/coordd/coordd/locksmith/reason"
)

// soakPoll is how often a machine asks whether its group has a soak time.
const soakPoll = 15 * time.Second

// Soak is how a machine fares without a slot.
type Soak struct {
	Time           time.Duration // of the group; 0: none
	Failed         error         // of the last check
	UnhealthySince time.Time     // as far as this agent has seen; zero: the machine is healthy
}

// Watch runs the health checks of a machine without a slot, if its group has a soak time. It does so all the time, because
// a later stage may ask at any moment. The status tells the group.
type Watch struct {
	*setup.Setup
	Journal *journal.Journal
	// Review gets the result of each check. After an error, a machine does not count as healthy again yet.
	Review func(ctx context.Context, s Soak, now time.Time) error

	soak      Soak
	askedAt   time.Time // when the store was asked for that
	checkedAt time.Time
	recovery  health.Tracker
}

// SetHealthy notes that the machine has passed its checks for long enough.
func (w *Watch) SetHealthy() {
	w.askedAt, w.soak.UnhealthySince = time.Time{}, time.Time{}
	w.Journal.SetUnhealthy(reason.Reason{})
}

// Step runs the checks if they are due.
func (w *Watch) Step(ctx context.Context, now time.Time) {
	if now.Sub(w.askedAt).Abs() >= soakPoll {
		w.askedAt = now
		w.Warn("cannot read the soak time", w.InStore(ctx, w.readSoak))
	}
	if w.soak.Time > 0 && w.Group != nil && now.Sub(w.checkedAt).Abs() >= w.Settings.Poll {
		w.checkedAt = now
		w.check(ctx, now)
	}
}

func (w *Watch) readSoak(ctx context.Context) error {
	terms, err := w.Group.Terms(ctx)
	if err != nil {
		return err
	}
	if w.soak.Time = time.Duration(terms.Policy.SoakSeconds) * time.Second; w.soak.Time == 0 {
		w.Journal.SetUnhealthy(reason.Reason{})
	}
	return nil
}

func (w *Watch) check(ctx context.Context, now time.Time) {
	instances, failed := w.CheckHealth(ctx)
	if ctx.Err() != nil {
		return
	}
	isHealthy := failed == nil && !w.Journal.IsUnhealthy()
	if w.soak.Failed = failed; !isHealthy {
		w.soak.UnhealthySince = cmp.Or(w.soak.UnhealthySince, now)
	}
	reviewErr := w.Review(ctx, w.soak, now)
	if w.Warn("cannot report that the update has failed in its soak", reviewErr); isHealthy {
		return
	}
	w.Warn("the machine is not healthy, so later stages wait", failed)
	result := w.recovery.Observe(health.Periods{StableFor: w.Settings.Health.StableFor}, now, instances, failed)
	if result.State != health.Healthy {
		w.Journal.SetUnhealthy(result.Why)
		return
	}
	if reviewErr != nil {
		return
	}
	w.Log.Info("the machine is healthy again, and its soak restarts")
	w.SetHealthy()
}
