// Package trigger merges the requests for a reboot into one: those of the machine's triggers, and those of rollouts.
// It also knows which requests must not cause another reboot.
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

// Requests is why a machine wants to reboot.
type Requests struct {
	*setup.Setup
	Journal *journal.Journal

	Wanted       string    // why a reboot is requested, for operators; "": it is not
	Since        time.Time // since when it is
	IsDecided    bool      // Wanted is known: the triggers have answered, or the machine has rebooted
	IsForRollout bool      // a rollout is among the requests
	IsOwn        bool      // a trigger of the machine is, and the last reboot has not completed its request

	reasons string // of the requests, joined by "; "
	handled handledRequests
	undone  undoneDrains
}

// Ask finds out whether a reboot is wanted. It returns an error if nothing requests one but some triggers
// have not answered. Then the last answer stays, and later stages wait for the next.
func (q *Requests) Ask(ctx context.Context, ofRollouts []triggers.Request, now time.Time) error {
	requests, err := q.Machine.Wanted(ctx)
	q.IsForRollout = len(ofRollouts) > 0
	q.IsDecided = len(requests) > 0 || q.IsForRollout || err == nil
	if !q.IsDecided {
		return err
	}
	q.Warn("cannot check all triggers", err)
	q.review(ctx, requests, err, now)
	q.IsOwn = len(requests) > 0 && q.handled.isZero()
	q.noteNeed(requests, err, now)
	_ = q.noteAnswer(requests, err) // without an answer, the last one stays
	requests = append(requests, ofRollouts...)
	q.undone.review(requests, now, q.Settings)
	if q.Wanted == "" || q.Since.After(now) { // the clock may have been ahead
		q.Since = now
	}
	q.reasons, q.Wanted = reasonsOf(requests), ""
	if q.reasons != "" {
		q.Wanted = cmp.Or(q.Settings.Reboot.Reason, q.reasons)
	}
	q.expect(requests, err)
	return nil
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

// expect records what the requests want to boot. failed is the error of the triggers that did not answer: what
// those wanted stays.
func (q *Requests) expect(requests []triggers.Request, failed error) {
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

// exactKernel returns the kernel of a later request, unless that is only the beginning of the known one, as a rollout's may be.
func exactKernel(known, later string) string {
	if later == "" || machine.RunsKernel(known, later) {
		return known
	}
	return later
}

// RecordReboot saves the requests that the coming reboot completes.
func (q *Requests) RecordReboot() {
	q.Journal.RecordReboot(journal.LastReboot{BootID: q.BootID, Reason: q.Wanted, Requests: q.reasons}, !q.IsForRollout)
}

// Load reads which requests the last reboot has completed.
func (q *Requests) Load() {
	switch last, went := q.Journal.LastReboot(); {
	case went.IsZero():
	case last.Requests != "":
		q.handled = handledRequests{reasons: last.Requests, wentDown: went}
	default: // an earlier release has drained the machine
		q.Completed(last.Reason, went)
		q.Journal.SetDrained(cmp.Or(q.Journal.Drained, last.BootID))
	}
}
