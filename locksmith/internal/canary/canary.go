// Package canary keeps checking a machine on whose health later stages rely.
package canary

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/health"
	"github.com/coordd/coordd/locksmith/internal/journal"
	"github.com/coordd/coordd/locksmith/internal/setup"
	"github.com/coordd/coordd/locksmith/reason"
)

// soakPoll is how often a machine asks whether its group has a soak time.
const soakPoll = 15 * time.Second

// Watch runs the health checks of a machine without a slot, if its group has a soak time. It does so all the time, because
// a later stage may ask at any moment. The status tells the group.
type Watch struct {
	*setup.Setup
	Journal *journal.Journal

	Soak time.Duration // of the group, as last read; 0: none

	askedAt   time.Time // when the store was asked for that
	hasAnswer bool
	sameUntil time.Time // see Confirm
	checkedAt time.Time
	recovery  health.Tracker
}

// SetHealthy notes that the machine has passed its checks for long enough.
func (w *Watch) SetHealthy() {
	w.Expire()
	w.Journal.SetUnhealthy(reason.Reason{})
}

// Expire makes the next step read the soak time.
func (w *Watch) Expire() { w.askedAt, w.hasAnswer = time.Time{}, false }

// Confirm says that the soak time need not be read again before a time, unless Expire is called.
func (w *Watch) Confirm(until time.Time) { w.sameUntil = until }

// Step runs the checks if they are due.
func (w *Watch) Step(ctx context.Context, now time.Time) {
	if isKnown := w.hasAnswer && now.Before(w.sameUntil); !isKnown && now.Sub(w.askedAt).Abs() >= soakPoll {
		err := w.InStore(ctx, w.readSoak)
		w.askedAt, w.hasAnswer = now, err == nil
		w.Warn("cannot read the soak time", err)
	}
	if w.Soak > 0 && w.Group != nil && now.Sub(w.checkedAt).Abs() >= w.Settings.Poll {
		w.checkedAt = now
		w.check(ctx, now)
	}
}

func (w *Watch) readSoak(ctx context.Context) error {
	terms, err := w.Group.Terms(ctx)
	if err != nil {
		return err
	}
	if w.Soak = time.Duration(terms.Policy.SoakSeconds) * time.Second; w.Soak == 0 {
		w.Journal.SetUnhealthy(reason.Reason{})
	}
	return nil
}

func (w *Watch) check(ctx context.Context, now time.Time) {
	instances, failed := w.CheckHealth(ctx)
	if ctx.Err() != nil || failed == nil && !w.Journal.IsUnhealthy() {
		return
	}
	w.Warn("the machine is not healthy, so later stages wait", failed)
	result := w.recovery.Observe(health.Periods{StableFor: w.Settings.Health.StableFor}, now, instances, failed)
	if result.State != health.Healthy {
		w.Journal.SetUnhealthy(result.Why)
		return
	}
	w.Log.Info("the machine is healthy again, and its soak restarts")
	w.SetHealthy()
}
