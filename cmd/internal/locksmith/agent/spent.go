package agent

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/host"
)

// spent are requests that the last reboot completed but that still exist, such as a
// sentinel file after a soft reboot. The machine does not reboot for them again.
type spent struct {
	reasons string    // joined by "; "
	all     bool      // the reasons are unknown: all requests that are still there
	went    time.Time // when the machine went down for them
	looked  time.Time // when the triggers were last checked during the verification
}

func (s *spent) isZero() bool { return s.reasons == "" && !s.all }

// spentFor returns the requests that a reboot completed from its reason for people. The
// setting reboot.reason says nothing about them.
func (a *Agent) spentFor(reason string, went time.Time) spent {
	return spent{reasons: reason, all: a.Settings.Reboot.Reason != "" && reason == a.Settings.Reboot.Reason, went: went}
}

// review forgets completed requests that have ended. If there is a new request, it forgets
// all of them. failed is the error of the triggers that did not answer.
func (a *Agent) review(ctx context.Context, requests []host.Request, failed error, now time.Time) {
	if a.spent.isZero() || len(requests) == 0 && failed != nil {
		return
	}
	// The time of the boot by the current clock. If no service manager knows it, the time
	// when the machine went down is close enough.
	booted := a.spent.went
	if uptime, err := a.Machine.Uptime(ctx); err == nil {
		booted = now.Add(-uptime)
	}
	isNew := func(r host.Request) bool { return !a.spent.completed(r, booted, now) }
	switch {
	case len(requests) == 0, slices.ContainsFunc(requests, isNew):
		a.spent = spent{}
	case failed == nil:
		a.spent.reasons, a.spent.all = reasonsOf(requests), false
	}
}

// completed reports whether the last reboot completed a request: it has the same text, and
// was not made after the boot.
func (s *spent) completed(r host.Request, booted, now time.Time) bool {
	if r.Made.After(booted) && !r.Made.After(now) { // ignore a time in the future
		return false
	}
	return s.all || strings.Contains("; "+s.reasons+"; ", "; "+r.Why+"; ")
}

// reviewMeanwhile is review during the verification of a return. It notices when a
// request is gone, so that the next one with the same text counts as new.
func (a *Agent) reviewMeanwhile(ctx context.Context, now time.Time) {
	if a.spent.isZero() || now.Sub(a.spent.looked) < a.Settings.Poll {
		return
	}
	a.spent.looked = now
	looking, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	requests, err := a.Machine.Wanted(looking)
	if ctx.Err() == nil {
		a.review(looking, requests, err, now)
	}
}

func reasonsOf(requests []host.Request) string {
	var reasons []string
	for _, r := range requests {
		reasons = append(reasons, r.Why)
	}
	return strings.Join(reasons, "; ")
}
