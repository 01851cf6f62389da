package report

import (
	"context"
	"time"

	"github.com/coordd/coordd/recipes/retry"
)

// This file has the loop of 'locksmithctl rollout wait'.

const (
	minRest, maxRest = 500 * time.Millisecond, 10 * time.Second
	restFactor       = 10
	// settleTime is how long a rollout must be failed or stuck before a wait ends. The parts of a report may be of different revisions,
	// and agents need a moment after a retry or an unlock.
	settleTime = 3 * time.Second
)

// Rest computes the pauses of a loop that reads the whole fleet, so that the loop takes only a small share of the CPU.
type Rest struct{ last time.Duration }

// After returns the pause after a read that has lasted for took. The pause is in proportion to the shorter of the last two reads,
// because one slow read may only have waited for the store to elect a leader.
func (r *Rest) After(took time.Duration) time.Duration {
	work := min(took, r.last)
	r.last = took
	return min(max(minRest, restFactor*work), maxRest)
}

// Wait calls read until the rollout is over, has failed or is stuck, and returns the last report. If the store does not answer, read
// must return neither a report nor an error, and the wait goes on: a rollout may reboot the members of the store. Wait returns the
// first error of read, or that of ctx.
func Wait(ctx context.Context, read func() (*Report, error)) (*Report, error) {
	var halted time.Time // since when it is failed or stuck
	var rest Rest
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
		if !retry.Sleep(ctx, rest.After(time.Since(began))) {
			return nil, ctx.Err()
		}
	}
}
