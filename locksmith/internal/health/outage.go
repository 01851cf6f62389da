package health

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

// Any failed check makes a machine unhealthy, and others wait for it. To take the machine down beside those that are down
// already, we need more: proof that it does not serve. A check that could not run is no proof, and neither is a single failure,
// because the last machine that serves may only be overloaded.

type outageError struct{ error }

func (e outageError) Unwrap() error { return e.error }

// AsOutage marks the failure of a check that has looked at a service, and has found that it does not work. It returns nil for nil.
func AsOutage(failed error) error {
	if failed == nil {
		return nil
	}
	return outageError{failed}
}

// ShowsOutage reports whether a failure has the mark of [AsOutage].
func ShowsOutage(failed error) bool { return errors.As(failed, new(outageError)) }

// Verdict is what repeated checks say about the service of a machine. A higher verdict passes more limits.
type Verdict int

// The verdicts.
const (
	MayServe Verdict = iota // the checks pass, or have not been failing for long
	Suspect                 // they keep failing, but do not keep showing an outage
	Down                    // they keep showing an outage
)

// verdictOf returns the verdict that a result earns if it lasts.
func verdictOf(failed error) Verdict {
	switch {
	case failed == nil:
		return MayServe
	case ShowsOutage(failed):
		return Down
	}
	return Suspect
}

// Failures measures for how long consecutive checks have been failing.
type Failures struct {
	since       time.Time // zero: the last checks have passed
	outageSince time.Time // zero: the last checks have shown no outage
	checkedAt   time.Time
}

// Observe adds the result of the checks that ran now. After more than maxGap without a check, the measurement begins again.
func (f *Failures) Observe(now time.Time, failed error, maxGap time.Duration) {
	if failed == nil || now.Sub(f.checkedAt).Abs() > maxGap {
		*f = Failures{}
	}
	f.checkedAt = now
	if failed != nil {
		f.since = cmp.Or(f.since, now)
	}
	if ShowsOutage(failed) {
		f.outageSince = cmp.Or(f.outageSince, now)
	} else {
		f.outageSince = time.Time{}
	}
}

// Verdict returns what the checks have shown for a whole period.
func (f *Failures) Verdict(period time.Duration) Verdict {
	hasLasted := func(since time.Time) bool { return !since.IsZero() && f.checkedAt.Sub(since) >= period }
	switch {
	case hasLasted(f.outageSince):
		return Down
	case hasLasted(f.since):
		return Suspect
	}
	return MayServe
}

// examinePoll is the pause between the checks of Examine.
const examinePoll = time.Second

// Examine repeats the checks for a period, or until they pass. It is for a command, which has no earlier results.
func Examine(ctx context.Context, period time.Duration, check func(context.Context) (instances string, failed error)) Verdict {
	end := time.Now().Add(period)
	verdict := Down
	for ctx.Err() == nil {
		isLast := !time.Now().Before(end)
		_, failed := check(ctx)
		verdict = min(verdict, verdictOf(failed))
		if ctx.Err() == nil && (isLast || verdict == MayServe) {
			return verdict
		}
		retry.Sleep(ctx, examinePoll)
	}
	return MayServe
}
