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

// soakPoll is how often a machine asks whether it is a canary.
const soakPoll = 15 * time.Second

// Watch runs the health checks of a machine without a slot, if its group has a soak time. It does so during the machine's own
// soak, while a later stage waits, and until an unhealthy machine has recovered. The status tells the group.
type Watch struct {
	*setup.Setup
	Journal *journal.Journal

	soak       time.Duration
	isFollowed bool      // a later stage waits
	askedAt    time.Time // when the store was asked for both
	storeErr   error     // of that request
	soaksSince time.Time
	checkedAt  time.Time
	recovery   health.Tracker
}

// BeginSoak notes that the machine has passed its checks after a reboot or a restart.
func (w *Watch) BeginSoak(now time.Time) {
	w.soaksSince, w.askedAt = now, time.Time{}
	w.Journal.SetUnhealthy(reason.Reason{})
}

// Step runs the checks if they are due.
func (w *Watch) Step(ctx context.Context, now time.Time) {
	if err := w.askStore(ctx, now); err != nil {
		w.Warn("cannot find out whether the machine is a canary", err)
	} else if w.soak == 0 {
		w.Journal.SetUnhealthy(reason.Reason{})
	}
	matters := w.isFollowed || w.Journal.IsUnhealthy() || now.Before(w.soaksSince.Add(w.soak))
	if w.soak > 0 && matters && now.Sub(w.checkedAt).Abs() >= w.Settings.Poll {
		w.checkedAt = now
		w.check(ctx, now)
	}
}

// askStore returns the error of the last attempt.
func (w *Watch) askStore(ctx context.Context, now time.Time) error {
	if now.Sub(w.askedAt).Abs() < soakPoll {
		return w.storeErr
	}
	w.askedAt = now
	w.storeErr = w.InStore(ctx, func(ctx context.Context) error {
		soak, isFollowed, err := w.Group.Soak(ctx, w.Self.Stage)
		if err == nil {
			w.soak, w.isFollowed = soak, isFollowed
		}
		return err
	})
	return w.storeErr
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
	w.Log.Info("the machine is healthy again, and its soak begins anew")
	w.BeginSoak(now)
}
