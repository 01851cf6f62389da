package health

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

// Verdict says how broken a machine is. Any failed check makes others wait for the machine. But a check can be wrong, so the
// machine may be the last one that serves. It goes down only beside unhealthy machines whose verdict is not higher than its own.
// The order is total, so no two machines wait for each other.
//
// Only the checks of units, ports, pages and programs can find a service down. boot_complete and system_running cannot. Neither
// can a check that does not run, because a program is missing, a name or certificate is wrong, or systemd does not answer.
type Verdict int

// The verdicts. Between Suspect and Down, each check that finds a service down adds one.
const (
	MayServe Verdict = 0             // the checks pass, or have not been failing for long: the machine may only be overloaded
	Suspect  Verdict = 1             // checks fail, but none finds a service down
	Down     Verdict = math.MaxInt32 // all checks of services find them down
)

type verdictError struct {
	error
	verdict Verdict
}

func (e verdictError) Unwrap() error { return e.error }

// WithVerdict marks a failure of checks with the verdict that it earns if it lasts. It returns nil for nil.
func WithVerdict(failed error, verdict Verdict) error {
	if failed == nil {
		return nil
	}
	return verdictError{failed, verdict}
}

// AsOutage marks the failure of a check that has looked at a service, and has found it down.
func AsOutage(failed error) error { return WithVerdict(failed, Down) }

// VerdictOf returns the mark of a failure. A failure without one is [Suspect].
func VerdictOf(failed error) Verdict {
	if failed == nil {
		return MayServe
	}
	marked, _ := errors.AsType[verdictError](failed)
	return max(marked.verdict, Suspect)
}

// Failures turns repeated checks into a verdict. The verdict falls at once, and rises only after a whole period.
type Failures struct {
	verdict   Verdict
	worseFrom time.Time // since when all results have been above verdict; zero: the last one was not
	worse     Verdict   // the lowest of those results
	checkedAt time.Time
}

// Observe adds the result of the checks that ran now. After more than maxGap without a check, earlier results do not count.
func (f *Failures) Observe(now time.Time, failed error, period, maxGap time.Duration) {
	if now.Sub(f.checkedAt).Abs() > maxGap {
		*f = Failures{}
	}
	f.checkedAt = now
	result := VerdictOf(failed)
	if result <= f.verdict {
		*f = Failures{verdict: result, checkedAt: now}
		return
	}
	if f.worseFrom.IsZero() {
		f.worseFrom = now
		f.worse = result
	}
	f.worse = min(f.worse, result)
	if now.Sub(f.worseFrom) >= period {
		*f = Failures{verdict: f.worse, checkedAt: now}
	}
}

// Verdict returns what the checks have shown for a whole period.
func (f *Failures) Verdict() Verdict { return f.verdict }

// examinePoll is the pause between the checks of Examine.
const examinePoll = time.Second

// Examine repeats the checks for a period, or until they pass. It is for a command, which has no earlier results.
func Examine(ctx context.Context, period time.Duration, check func(context.Context) (instances string, failed error)) Verdict {
	end := time.Now().Add(period)
	verdict := Down
	for ctx.Err() == nil {
		isLast := !time.Now().Before(end)
		_, failed := check(ctx)
		verdict = min(verdict, VerdictOf(failed))
		if ctx.Err() == nil && (isLast || verdict == MayServe) {
			return verdict
		}
		retry.Sleep(ctx, examinePoll)
	}
	return MayServe
}
