// Package canary keeps track of the health of a machine that has no slot, while other machines rely on it.
//
// They do so all the time if the group has a soak time or counts unhealthy machines as down, because one of them may ask for
// a slot at any moment. In any other group, they do so while the machine is on trial: it is done with an update that
// others have yet to install. The agent runs the checks, and its status tells the group.
package canary

import (
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// Watch says when the health checks are due, and records their results in the journal.
type Watch struct {
	*setup.Setup
	Journal *journal.Journal

	Soak time.Duration // how long a canary must stay healthy before later stages follow, as last read; 0: no soak

	isAlwaysOn bool // the policy needs the checks at all times, and not only during a trial
	hasPolicy  bool // the last poll has confirmed the policy
	checkedAt  time.Time
	recovery   health.Tracker  // how long an unhealthy machine has passed its checks again
	failures   health.Failures // the recent results, for Verdict
}

// SetTerms takes the group's terms, which include its policy, from the agent's poll of the store. With nil the poll has failed, and
// the last policy stays in use.
func (w *Watch) SetTerms(terms *slots.Terms) {
	w.hasPolicy = terms != nil
	if terms == nil {
		return
	}

	wasAlwaysOn := w.isAlwaysOn
	w.Soak = time.Duration(terms.Policy.SoakSeconds) * time.Second
	w.isAlwaysOn = w.Soak > 0 || terms.Policy.CountsMissing()
	if stops := wasAlwaysOn && !w.isAlwaysOn; stops && !w.Journal.IsUnhealthy() {
		w.failures = health.Failures{} // no further check would correct them
	}
}

// ReadTerms fetches the terms of the group, and brings Soak up to date.
func (w *Watch) ReadTerms(ctx context.Context) (*slots.Terms, error) {
	return setup.Read(ctx, w.Setup, func(ctx context.Context) (*slots.Terms, error) {
		terms, err := w.Group.Terms(ctx)
		if err != nil {
			return nil, err
		}
		w.SetTerms(&terms)
		return &terms, nil
	})
}

// KnowsSoak reports whether Soak is that of the policy.
func (w *Watch) KnowsSoak() bool { return w.hasPolicy || w.Group == nil }

// IsDue reports whether other machines rely on the checks, and the last ones are older than the setting poll.
func (w *Watch) IsDue(now time.Time, isOnTrial bool) bool {
	isNeeded := w.isAlwaysOn || isOnTrial
	return isNeeded && now.Sub(w.checkedAt).Abs() >= w.Settings.Poll
}

// ForgetUnlessNeeded forgets that the machine is unhealthy if nobody relies on its checks anymore.
func (w *Watch) ForgetUnlessNeeded(isOnTrial bool) {
	mayBeNeeded := w.isAlwaysOn || isOnTrial || !w.KnowsSoak()
	if !mayBeNeeded && w.Journal.IsUnhealthy() {
		w.SetHealthy()
	}
}

// SetHealthy notes that the machine has passed its checks for long enough.
func (w *Watch) SetHealthy() {
	w.failures = health.Failures{}
	w.Journal.SetUnhealthy(reason.Reason{})
}

// Count adds one result of the checks to [Watch.Verdict].
func (w *Watch) Count(now time.Time, failed error) {
	w.failures.Observe(now, failed, w.Settings.Health.StableFor, w.Settings.Poll+setup.CheckTimeout)
}

// Verdict returns whether the machine serves, by the results of the checks over the time health.stable_for.
func (w *Watch) Verdict() health.Verdict { return w.failures.Verdict() }

// Record notes one result of the checks in the journal, if other machines rely on them. One failure makes the machine
// unhealthy. It is healthy again when the checks have passed for health.stable_for.
func (w *Watch) Record(now time.Time, isOnTrial bool, instances string, failed error) {
	w.checkedAt = now
	isNeeded := w.isAlwaysOn || isOnTrial
	staysHealthy := failed == nil && !w.Journal.IsUnhealthy()
	if !isNeeded || staysHealthy {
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
