package report

import (
	"context"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

const (
	minInterval = 500 * time.Millisecond // between two reads of a wait
	maxInterval = 10 * time.Second
	// restFactor is how much longer than its last read a wait rests. A report of thousands of machines takes much CPU time.
	restFactor = 10
	// settleTime is how long a rollout must be failed or stuck before a wait ends. The parts of a report are of different revisions,
	// and agents need a moment after a retry or an unlock.
	settleTime = 3 * time.Second
)

// Wait calls read until the rollout has an outcome, and returns the last report. read returns nil if the store does not answer:
// a rollout may reboot its members. Wait returns the first error of read, or that of ctx.
func Wait(ctx context.Context, read func() (*Report, error)) (*Report, error) {
	var halted time.Time // since when it is failed or stuck
	for {
		began := time.Now()
		r, err := read()
		switch {
		case err != nil:
			return nil, err
		case r == nil || !r.State.IsOutcome():
			halted = time.Time{}
		case r.State.IsOver(), !halted.IsZero() && began.Sub(halted) >= settleTime:
			return r, nil
		case halted.IsZero():
			halted = began
		}
		if !retry.Sleep(ctx, min(max(minInterval, restFactor*time.Since(began)), maxInterval)) {
			return nil, ctx.Err()
		}
	}
}
