package agent

import (
	"fmt"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/config"
)

// healthTracker evaluates the health checks of one boot. A machine is healthy when all have passed for a while
// without a break. Its return has failed if that time has not begun by a deadline after the boot, but
// the machine can still become healthy.
type healthTracker struct {
	booted    time.Time
	passing   time.Time // since when all checks have passed; zero: the last ones have not
	failure   string    // of the last checks that did not pass
	instances string    // of the units at the last check
	checked   bool      // there was a check
	unbroken  bool      // all checks have passed, including the first
}

// observe evaluates the checks that ended now. It returns Idle for a healthy machine, and otherwise
// Verifying or Failed, with the reason. If a unit was started again since the last checks, that is a
// break, even if both passed.
//
// A machine that passes at its deadline gets the time to prove that it is stable. One that
// begins to pass later has failed until it is healthy, unless it has passed since the first
// checks: those may be late because the store did not answer.
func (w *healthTracker) observe(c *config.Health, now time.Time, instances string, failed error) (result State, why string) {
	switch {
	case failed != nil:
		w.passing, w.unbroken, w.failure = time.Time{}, false, failed.Error()
	case w.passing.IsZero(), now.Before(w.passing), instances != w.instances:
		w.passing, w.unbroken = now, !w.checked
	}
	w.instances, w.checked = instances, true
	decisive, why := now, fmt.Sprint(failed) // the time to compare with the deadline
	if failed == nil {
		if now.Sub(w.passing) >= c.StableFor {
			return Idle, ""
		}
		decisive, why = w.passing, fmt.Sprintf("all checks have passed for %v of %v", now.Sub(w.passing).Round(time.Second), c.StableFor)
	}
	if c.Deadline > 0 && !w.unbroken && decisive.Sub(w.booted) >= c.Deadline {
		return Failed, fmt.Sprintf("not healthy %v after the boot: %s", now.Sub(w.booted).Round(time.Second), why)
	}
	return Verifying, why
}
