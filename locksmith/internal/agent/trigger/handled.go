package trigger

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/triggers"
)

// A request can outlast the reboot that it has asked for, as a sentinel file does after a soft reboot. Without a memory, the machine
// would then reboot again and again. This file remembers the requests that the last reboot has completed, until they are gone or
// a new one appears.

// handledRequests are requests that the last reboot has completed, and that may still exist. They are known by their texts.
type handledRequests struct {
	reasons   string    // the texts, joined by "; "
	all       bool      // the texts are unknown, so every request from before the boot counts
	wentDown  time.Time // when the machine went down for them
	lastCheck time.Time // when the triggers were last checked during the verification
}

func (s *handledRequests) isZero() bool { return s.reasons == "" && !s.all }

// IsSpent reports whether the last reboot has completed all requests.
func (q *Requests) IsSpent() bool { return !q.handled.isZero() && !q.IsForRollout }

// Completed notes a reboot of which only the reason for operators is known, as from the record of its slot. It does nothing if Load
// has found the requests themselves. If the reason is that of the setting reboot.reason, it does not say which requests there were.
func (q *Requests) Completed(why string, went time.Time) {
	if q.handled.isZero() {
		isFromSetting := why != "" && why == q.Settings.Reboot.Reason
		q.handled = handledRequests{reasons: why, all: isFromSetting, wentDown: went}
	}
}

// reviewHandled forgets the completed requests that have ended. If there is a new request, it forgets all of them, so that the
// machine reboots. failed is the error of the triggers that did not answer.
func (q *Requests) reviewHandled(ctx context.Context, requests []triggers.Request, failed error, now time.Time) {
	isUndecided := len(requests) == 0 && failed != nil
	if q.handled.isZero() || isUndecided {
		return
	}

	// Find the time of the boot by the current clock. If no service manager knows it, the time when the machine went down is
	// close enough.
	booted := q.handled.wentDown
	if uptime, err := q.Machine.Uptime(ctx); err == nil {
		booted = now.Add(-uptime)
	}

	// A request is new if it was made after the boot, or has a text that the reboot did not know.
	isNew := func(r triggers.Request) bool {
		wasKnown := q.handled.all || q.handled.names(r)
		return !wasKnown || isMadeSince(r, booted, now)
	}
	switch {
	case len(requests) == 0 || slices.ContainsFunc(requests, isNew):
		q.handled = handledRequests{}
	case failed == nil: // all triggers have answered, so the other requests have ended
		q.handled.reasons, q.handled.all = reasonsOf(requests), false
	}
}

// isMadeSince reports whether a request was made after a time. A request from the future is not: its clock was wrong.
func isMadeSince(r triggers.Request, since, now time.Time) bool {
	return r.Made.After(since) && !r.Made.After(now)
}

// names reports whether a request with the same text is among the completed ones.
func (s *handledRequests) names(r triggers.Request) bool {
	return strings.Contains("; "+s.reasons+"; ", "; "+r.Why+"; ")
}

// ReviewMeanwhile keeps asking the triggers while the machine is verified after its reboot. It notices when a request is gone,
// so that the next one with the same text counts as new.
func (q *Requests) ReviewMeanwhile(ctx context.Context, now time.Time) {
	if q.handled.isZero() || now.Sub(q.handled.lastCheck) < q.Settings.Poll {
		return
	}
	q.handled.lastCheck = now

	checkCtx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	requests, err := q.Machine.Wanted(checkCtx)
	if ctx.Err() == nil {
		q.reviewHandled(checkCtx, requests, err, now)
	}
}

func reasonsOf(requests []triggers.Request) string {
	var reasons []string
	for _, r := range requests {
		reasons = append(reasons, r.Why)
	}
	return strings.Join(reasons, "; ")
}
