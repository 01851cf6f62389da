// Package canary keeps checking a machine on whose health other machines rely.
package canary

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/health"
	"github.com/coordd/coordd/locksmith/internal/journal"
	"github.com/coordd/coordd/locksmith/internal/setup"
	"github.com/coordd/coordd/locksmith/reason"
)

// soakPoll is how often a machine asks whether its group relies on its health.
const soakPoll = 15 * time.Second

// Watch runs the health checks of a machine without a slot, if its group has a soak time or counts unhealthy machines as down.
// It does so all the time, because another machine may ask for a slot at any moment. The status tells the group.
type Watch struct {
	*setup.Setup
	Journal *journal.Journal

	Soak time.Duration // of the group, as last read; 0: none

	isNeeded  bool      // by the policy, as last read
	askedAt   time.Time // when the store was asked for that
	hasAnswer bool
	sameUntil time.Time // see Confirm
	checkedAt time.Time
	recovery  health.Tracker

	failingSince time.Time // without a break; zero: the last checks have passed
}

// SetHealthy notes that the machine has passed its checks for long enough.
func (w *Watch) SetHealthy() {
	w.Expire()
	w.failingSince = time.Time{}
	w.Journal.SetUnhealthy(reason.Reason{})
}

// KeepsFailing reports whether the checks have been failing for health.stable_for. One failure does not show that a machine is
// out of service: the last one that serves may only be overloaded.
func (w *Watch) KeepsFailing() bool {
	return w.isNeeded && !w.failingSince.IsZero() && w.checkedAt.Sub(w.failingSince) >= w.Settings.Health.StableFor
}

// Expire makes the next step read the policy.
func (w *Watch) Expire() { w.askedAt, w.hasAnswer = time.Time{}, false }

// Confirm says that the policy need not be read again before a time, unless Expire is called.
func (w *Watch) Confirm(until time.Time) { w.sameUntil = until }

// Step runs the checks if they are due.
func (w *Watch) Step(ctx context.Context, now time.Time) {
	if isKnown := w.hasAnswer && now.Before(w.sameUntil); !isKnown && now.Sub(w.askedAt).Abs() >= soakPoll {
		err := w.InStore(ctx, w.readPolicy)
		w.askedAt, w.hasAnswer = now, err == nil
		w.Warn("cannot read the policy", err)
	}
	if w.isNeeded && w.Group != nil && now.Sub(w.checkedAt).Abs() >= w.Settings.Poll {
		_ = w.Check(ctx, now) // the journal has the result
	}
}

func (w *Watch) readPolicy(ctx context.Context) error {
	terms, err := w.Group.Terms(ctx)
	if err != nil {
		return err
	}
	w.Soak = time.Duration(terms.Policy.SoakSeconds) * time.Second
	w.isNeeded = w.Soak > 0 || terms.Policy.CountMissing
	if !w.isNeeded {
		w.Journal.SetUnhealthy(reason.Reason{})
	}
	return nil
}

// Check runs the checks now, and returns why they fail. If the group relies on them, it also notes the result in the journal.
func (w *Watch) Check(ctx context.Context, now time.Time) error {
	w.checkedAt = now
	instances, failed := w.CheckHealth(ctx)
	if w.isNeeded && ctx.Err() == nil {
		w.observe(now, instances, failed)
	}
	return failed
}

func (w *Watch) observe(now time.Time, instances string, failed error) {
	if failed == nil {
		w.failingSince = time.Time{}
	} else if w.failingSince.IsZero() {
		w.failingSince = now
	}
	if failed == nil && !w.Journal.IsUnhealthy() {
		return
	}
	w.Warn("the machine is not healthy, so other machines may wait", failed)
	result := w.recovery.Observe(health.Periods{StableFor: w.Settings.Health.StableFor}, now, instances, failed)
	if result.State != health.Healthy {
		w.Journal.SetUnhealthy(result.Why)
		return
	}
	w.Log.Info("the machine is healthy again, and any soak restarts")
	w.SetHealthy()
}
