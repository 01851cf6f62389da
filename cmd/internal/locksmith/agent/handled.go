package agent

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/host"
)

// handledRequests are requests that the last reboot completed but that still exist, such as a
// sentinel file after a soft reboot. The machine does not reboot for them again.
type handledRequests struct {
	reasons   string    // joined by "; "
	all       bool      // the reasons are unknown: all requests that are still there
	wentDown  time.Time // when the machine went down for them
	lastCheck time.Time // when the triggers were last checked during the verification
}

func (s *handledRequests) isZero() bool { return s.reasons == "" && !s.all }

// isSpent reports whether the last reboot has completed all requests.
func (a *Agent) isSpent() bool { return !a.handled.isZero() && !a.isForRollout() }

// handledBy returns the requests that a reboot completed from its reason for operators. The
// setting reboot.reason says nothing about them.
func (a *Agent) handledBy(reason string, went time.Time) handledRequests {
	return handledRequests{reasons: reason, all: a.Settings.Reboot.Reason != "" && reason == a.Settings.Reboot.Reason, wentDown: went}
}

// review forgets completed requests that have ended. If there is a new request, it forgets
// all of them. failed is the error of the triggers that did not answer.
func (a *Agent) review(ctx context.Context, requests []host.Request, failed error, now time.Time) {
	if a.handled.isZero() || len(requests) == 0 && failed != nil {
		return
	}
	// The time of the boot by the current clock. If no service manager knows it, the time
	// when the machine went down is close enough.
	booted := a.handled.wentDown
	if uptime, err := a.Machine.Uptime(ctx); err == nil {
		booted = now.Add(-uptime)
	}
	isNew := func(r host.Request) bool { return !a.handled.completed(r, booted, now) }
	switch {
	case len(requests) == 0, slices.ContainsFunc(requests, isNew):
		a.handled = handledRequests{}
	case failed == nil:
		a.handled.reasons, a.handled.all = reasonsOf(requests), false
	}
}

// completed reports whether the last reboot completed a request: it has the same text, and
// was not made after the boot.
func (s *handledRequests) completed(r host.Request, booted, now time.Time) bool {
	if r.Made.After(booted) && !r.Made.After(now) { // ignore a time in the future
		return false
	}
	return s.all || strings.Contains("; "+s.reasons+"; ", "; "+r.Why+"; ")
}

// reviewMeanwhile is review during the verification of a return. It notices when a
// request is gone, so that the next one with the same text counts as new.
func (a *Agent) reviewMeanwhile(ctx context.Context, now time.Time) {
	if a.handled.isZero() || now.Sub(a.handled.lastCheck) < a.Settings.Poll {
		return
	}
	a.handled.lastCheck = now
	checkCtx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	requests, err := a.Machine.Wanted(checkCtx)
	if ctx.Err() == nil {
		a.review(checkCtx, requests, err, now)
	}
}

func reasonsOf(requests []host.Request) string {
	var reasons []string
	for _, r := range requests {
		reasons = append(reasons, r.Why)
	}
	return strings.Join(reasons, "; ")
}
