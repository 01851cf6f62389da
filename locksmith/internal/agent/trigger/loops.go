package trigger

import (
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/host/triggers"
	"github.com/coordd/coordd/locksmith/internal/reason"
)

// This file stops the agent when trying again cannot help. There are two such loops: a drain that makes a blocker object, and is
// undone each time; and a request that comes back after each reboot.

// MaxUndoneDrains is how often the agent drains a machine whose blockers object only after the drain. The cause
// may be the drain itself, such as an alert about the stopped service. Then no attempt can succeed.
const MaxUndoneDrains = 3

// undoneDrains are the drains for the current request that a blocker has undone.
type undoneDrains struct {
	count    int
	last     time.Time
	why      string         // what blocked the last time
	settings *config.Config // at that time
}

// review forgets the drains if the request has ended or was made again, or if the settings have changed.
func (u *undoneDrains) review(requests []triggers.Request, now time.Time, settings *config.Config) {
	isNew := func(r triggers.Request) bool { return isMadeSince(r, u.last, now) }
	hasRequestChanged := len(requests) == 0 || slices.ContainsFunc(requests, isNew)
	if hasRequestChanged || settings != u.settings {
		*u = undoneDrains{}
	}
}

// refuses returns why the agent does not drain the machine again, or "".
func (u *undoneDrains) refuses() string {
	if u.count < MaxUndoneDrains {
		return ""
	}
	return fmt.Sprintf("failed: %d drains were undone because a blocker objected after each (%s); "+
		"let the blocker accept a drained machine, then touch the sentinel file or restart locksmithd", u.count, u.why)
}

// These limit the reboots in a row. The memory in handled.go does not recognize a request that a program makes again at each boot,
// or whose text changes. The agent may also fail to see that the machine has booted. So the agent counts its reboots in a file,
// which a restart does not reset.
const (
	MaxRebootsInARow = 5
	QuietPeriod      = 15 * time.Minute // after this time without a request, the count starts again
)

// Refusal returns why the agent does not try again for the current requests, or nothing.
func (q *Requests) Refusal() reason.List {
	if q.IsSpent() {
		return reason.List{reason.New(reason.Spent, q.reasons)}
	}
	if why := q.undone.refuses(); why != "" {
		return reason.List{reason.New(reason.DrainLoop, why)}
	}

	// The limit stops neither a reboot that is under way, nor one that an operator has asked for with a rollout.
	isExempt := q.Journal.IsCounted() || q.IsForRollout
	if n := q.Journal.RebootsInARow(); n >= MaxRebootsInARow && !isExempt {
		why := fmt.Sprintf("the machine has rebooted %d times in a row, and is asked again: %s; remove the cause, or delete %s",
			n, q.reasons, q.StateDir.Path(journal.RebootsFile))
		return reason.List{reason.New(reason.RebootLoop, why)}
	}
	return nil
}

// CountUndoneDrain notes that a blocker has objected after the drain. isLast says that the agent stops trying.
func (q *Requests) CountUndoneDrain(now time.Time, blocked reason.List) (why reason.Reason, isLast bool) {
	q.undone = undoneDrains{count: q.undone.count + 1, last: now, why: blocked.String(), settings: q.Settings}
	return reason.New(reason.DrainLoop, q.undone.refuses()), q.undone.count >= MaxUndoneDrains
}
