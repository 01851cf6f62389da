package trigger

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/triggers"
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

// IsSpent reports whether the last reboot has completed all requests.
func (q *Requests) IsSpent() bool { return !q.handled.isZero() && !q.IsForRollout }

// Completed notes a reboot of which only its reason for operators is known, unless Load has found more. The
// setting reboot.reason says nothing about the requests.
func (q *Requests) Completed(why string, went time.Time) {
	if q.handled.isZero() {
		q.handled = handledRequests{reasons: why, all: q.Settings.Reboot.Reason != "" && why == q.Settings.Reboot.Reason, wentDown: went}
	}
}

// review forgets completed requests that have ended. If there is a new request, it forgets
// all of them. failed is the error of the triggers that did not answer.
func (q *Requests) review(ctx context.Context, requests []triggers.Request, failed error, now time.Time) {
	if q.handled.isZero() || len(requests) == 0 && failed != nil {
		return
	}
	// The time of the boot by the current clock. If no service manager knows it, the time
	// when the machine went down is close enough.
	booted := q.handled.wentDown
	if uptime, err := q.Machine.Uptime(ctx); err == nil {
		booted = now.Add(-uptime)
	}
	isNew := func(r triggers.Request) bool { return !q.handled.completed(r, booted, now) }
	switch {
	case len(requests) == 0, slices.ContainsFunc(requests, isNew):
		q.handled = handledRequests{}
	case failed == nil:
		q.handled.reasons, q.handled.all = reasonsOf(requests), false
	}
}

// completed reports whether the last reboot completed a request: it has the same text, and
// was not made after the boot.
func (s *handledRequests) completed(r triggers.Request, booted, now time.Time) bool {
	if r.Made.After(booted) && !r.Made.After(now) { // ignore a time in the future
		return false
	}
	return s.all || s.names(r)
}

// names reports whether a request with the same text is among the completed ones.
func (s *handledRequests) names(r triggers.Request) bool {
	return strings.Contains("; "+s.reasons+"; ", "; "+r.Why+"; ")
}

// ReviewMeanwhile is review during the verification of a return. It notices when a
// request is gone, so that the next one with the same text counts as new.
func (q *Requests) ReviewMeanwhile(ctx context.Context, now time.Time) {
	if q.handled.isZero() || now.Sub(q.handled.lastCheck) < q.Settings.Poll {
		return
	}
	q.handled.lastCheck = now
	checkCtx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	requests, err := q.Machine.Wanted(checkCtx)
	if ctx.Err() == nil {
		q.review(checkCtx, requests, err, now)
	}
}

func reasonsOf(requests []triggers.Request) string {
	var reasons []string
	for _, r := range requests {
		reasons = append(reasons, r.Why)
	}
	return strings.Join(reasons, "; ")
}
