package health

import (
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

// Outage measures for how long consecutive checks have shown an outage.
type Outage struct {
	first, last time.Time // of those checks; zero: the last check has shown none
}

// Observe adds the result of the checks that ran now. After more than maxGap without a check, the measurement begins again.
func (o *Outage) Observe(now time.Time, failed error, maxGap time.Duration) {
	if !ShowsOutage(failed) {
		*o = Outage{}
		return
	}
	if o.first.IsZero() || now.Sub(o.last).Abs() > maxGap {
		o.first = now
	}
	o.last = now
}

// HasLasted reports whether the checks have shown an outage for a period.
func (o *Outage) HasLasted(period time.Duration) bool {
	return !o.first.IsZero() && o.last.Sub(o.first) >= period
}

// outagePoll is the pause between the checks of KeepsFailing.
const outagePoll = time.Second

// KeepsFailing repeats the checks for a period, and reports whether all of them have shown an outage. It is for a command, which
// has no earlier results.
func KeepsFailing(ctx context.Context, period time.Duration, check func(context.Context) (instances string, failed error)) bool {
	end := time.Now().Add(period)
	for {
		isLast := !time.Now().Before(end)
		_, failed := check(ctx)
		if ctx.Err() != nil || !ShowsOutage(failed) {
			return false
		}
		if isLast {
			return true
		}
		if !retry.Sleep(ctx, outagePoll) {
			return false
		}
	}
}
