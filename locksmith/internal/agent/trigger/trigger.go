// Package trigger decides whether a machine wants to reboot, and keeps it from rebooting forever.
//
// A trigger is something on the machine that asks for a reboot, such as a sentinel file or update_engine. Each answers with a request,
// which has a text. Rollouts make requests too. [Requests] merges them into one reason for the agent.
//
// A request does not always end with the reboot that it has asked for. Three files deal with that:
//
//   - handled.go remembers the requests that the last reboot has completed, so that they cause no second one. Those are called spent.
//   - fallback.go fails the health checks if a request that remains shows that the machine has booted its old image.
//   - loops.go stops the agent after too many reboots in a row, or too many drains that had to be undone.
package trigger

import (
	"cmp"
	"context"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/triggers"
	"github.com/coordd/coordd/locksmith/internal/machine"
)

// Requests says whether and why a machine wants to reboot. [Requests.Ask] brings it up to date.
type Requests struct {
	*setup.Setup
	Journal *journal.Journal

	Wanted       string    // why a reboot is requested, for operators; "" if none is
	Since        time.Time // when that request began
	IsDecided    bool      // Wanted is known: the triggers have answered, or the machine has rebooted
	IsForRollout bool      // a rollout is among the requests
	IsOwn        bool      // a trigger of the machine is among them, and its request is not spent

	reasons string          // of the requests, joined by "; "
	handled handledRequests // see handled.go
	undone  undoneDrains    // see loops.go
}

// Ask asks the triggers, and merges their requests with those of the rollouts. It returns an error if nothing requests a reboot
// but some triggers have not answered. Then the last answer stays, and later stages wait for the next.
func (q *Requests) Ask(ctx context.Context, ofRollouts []triggers.Request, now time.Time) error {
	requests, err := q.Machine.Wanted(ctx)
	q.IsForRollout = len(ofRollouts) > 0

	// One request is enough to decide for a reboot. To decide against it, all triggers must answer.
	isRequested := len(requests) > 0 || q.IsForRollout
	q.IsDecided = isRequested || err == nil
	if !q.IsDecided {
		return err
	}
	q.Warn("cannot check all triggers", err)

	// Only the machine's own requests can outlast a reboot.
	q.reviewHandled(ctx, requests, err, now)
	q.IsOwn = len(requests) > 0 && q.handled.isZero()
	q.noteNeed(requests, err, now)
	_ = q.noteAnswer(requests, err) // without an answer, the last one stays

	// From here on, the source of a request makes no difference.
	requests = append(requests, ofRollouts...)
	q.undone.review(requests, now, q.Settings)
	if q.Wanted == "" || q.Since.After(now) { // the clock may have been ahead
		q.Since = now
	}
	q.reasons, q.Wanted = reasonsOf(requests), ""
	if q.reasons != "" {
		q.Wanted = cmp.Or(q.Settings.Reboot.Reason, q.reasons)
	}
	q.noteUpgrade(requests, err)
	return nil
}

// SetManual makes an operator's command the reason for the reboot, until the next [Requests.Ask].
func (q *Requests) SetManual(why string, now time.Time) {
	if q.Wanted == "" {
		q.Since = now
	}
	q.Wanted = why
	q.IsDecided = true
	q.IsForRollout = false
}

// noteNeed records since when the triggers have been asking. failed is the error of those that did not answer.
func (q *Requests) noteNeed(own []triggers.Request, failed error, now time.Time) {
	switch {
	case len(own) == 0 && failed == nil:
		q.Journal.SetNeed(journal.Need{})
	case len(own) > 0 && q.Journal.Need.BootID != q.BootID:
		since := now
		for _, r := range own {
			if !r.Made.IsZero() && r.Made.Before(since) {
				since = r.Made
			}
		}
		q.Journal.SetNeed(journal.Need{BootID: q.BootID, Since: since.UTC()})
	}
}

// noteUpgrade records which kernel or OS version the requests want to boot, for the check after the reboot. failed is the error of
// the triggers that did not answer: what those wanted stays.
func (q *Requests) noteUpgrade(requests []triggers.Request, failed error) {
	if len(requests) == 0 || q.IsSpent() {
		q.Journal.SetUpgrade(journal.Upgrade{})
		return
	}

	u := journal.Upgrade{BootID: q.BootID, From: q.Running}
	if failed != nil {
		u.To = q.Journal.Upgrade.To
	}
	for _, r := range requests {
		u.To = machine.Release{Kernel: exactKernel(u.To.Kernel, r.For.Kernel), OS: cmp.Or(r.For.OS, u.To.OS)}
	}
	q.Journal.SetUpgrade(u)
}

// exactKernel chooses between the kernels of two requests. The later one wins, unless it is only a prefix of the known one:
// a rollout may ask for 6.12, and a trigger for 6.12.8-1.
func exactKernel(known, later string) string {
	if later == "" || machine.RunsKernel(known, later) {
		return known
	}
	return later
}

// RecordReboot saves the requests that the coming reboot completes. A reboot that an operator has asked for, with a command or
// a rollout, is no sign of a loop, and does not count among those in a row.
func (q *Requests) RecordReboot(isManual bool) {
	q.Journal.RecordReboot(journal.LastReboot{BootID: q.BootID, Reason: q.Wanted, Requests: q.reasons}, !isManual && !q.IsForRollout)
}

// Load reads which requests the last reboot has completed.
func (q *Requests) Load() {
	switch last, went := q.Journal.LastReboot(); {
	case went.IsZero(): // the agent did not reboot the machine
	case last.Requests != "":
		q.handled = handledRequests{reasons: last.Requests, wentDown: went}
	default: // earlier releases saved neither the requests nor the drain
		q.Completed(last.Reason, went)
		q.Journal.SetDrained(cmp.Or(q.Journal.Drained, last.BootID))
	}
}
