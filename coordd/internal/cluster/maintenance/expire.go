package maintenance

import (
	"context"
	"sync"
	"time"

	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
)

const (
	// maxExpire limits the leases that one log entry expires. Applying it delays other requests by
	// about 2 µs per lease.
	maxExpire = 500
	// maxCheckpoint limits the leases that one log entry checkpoints.
	maxCheckpoint = 1000
	// checkpointPause follows the checkpoint of each lease, which limits them to 2,000 a second. A lease gets one when its
	// renewal is late, and that renewal must then write to the log too. Without a limit, many late renewals make all
	// others late. Without its checkpoint, a lease only lives longer under the next leader.
	checkpointPause = 500 * time.Microsecond
	// The expirer sleeps until the next deadline, but at least minInterval, so that leases that expire
	// together share an entry, and at most maxInterval, because the TTL of a new lease begins only
	// with the next check.
	minInterval = 50 * time.Millisecond
	maxInterval = 500 * time.Millisecond
)

// Expirer expires leases and checkpoints their remaining time. Only the leader does this, because
// only it knows the deadlines: it promotes the member's lease table when the member becomes the
// leader, and demotes it afterwards. Both operations go through the log and are bound to the leader's
// term, so that a deposed leader cannot expire or shorten leases that its successor has renewed.
type Expirer struct{ Member }

// Run expires leases until ctx ends. It returns with the table demoted.
func (e *Expirer) Run(ctx context.Context) {
	for ctx.Err() == nil {
		changed, status := e.Node.Changed(), e.Node.Status()
		leaderCtx, cancel := context.WithCancel(ctx) // ends when the leader or the term changes
		var leading sync.WaitGroup
		if status.IsLeader() {
			leading.Go(func() { e.Lead(leaderCtx, status.Term) })
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
		cancel()
		leading.Wait()
	}
}

// Lead promotes the table, then expires and checkpoints leases until ctx ends. The caller must
// cancel ctx when the term of the member as leader ends. Lead demotes the table before it returns.
func (e *Expirer) Lead(ctx context.Context, term uint64) {
	defer e.Store.Leases().Demote()
	for !e.caughtUp(ctx, term) {
		if !e.Sleep(ctx, minInterval) {
			return
		}
	}
	lost := e.Node.Lag().Lost
	e.Store.Leases().Promote(e.Now(), term)
	// due are leases that the table has returned as expired and that still exist. A failed proposal
	// may still be applied, so due leases are proposed again and cannot be renewed in the meantime.
	var due []lease.Lease
	var nextCheckpoints time.Time
	check := func() (interval time.Duration) {
		if !e.keepsUp(&lost) {
			return minInterval
		}
		due = append(due, e.Store.Leases().Due(e.Now(), maxExpire-len(due))...)
		interval, more := e.interval(), false
		if len(due) > 0 && e.expire(ctx, term, due) {
			due, more = nil, len(due) == maxExpire
		}
		if now := e.Now(); !now.Before(nextCheckpoints) {
			nextCheckpoints = now.Add(time.Duration(e.checkpoint(ctx, term)) * checkpointPause)
		}
		if more {
			return 0
		}
		return interval
	}
	for interval := check(); e.Sleep(ctx, interval); {
		interval = check()
	}
}

// keepsUp reports whether this member applies what is committed. While it lags, it confirms no
// renewals, so no lease may expire for lack of one: afterwards all leases are extended. lost is the
// part of the lost time that has already been added.
func (e *Expirer) keepsUp(lost *time.Duration) bool {
	lag := e.Node.Lag()
	if !lag.Behind && lag.Lost != *lost {
		e.Store.Leases().Prolong(e.Now(), lag.Lost-*lost)
		e.Logger.Warn("this member was behind and confirmed no lease renewals, so it extended all leases", "behind", lag.Lost-*lost)
		*lost = lag.Lost
	}
	return !lag.Behind
}

// caughtUp waits until this member has applied the first entry of its own term, and thus all leases
// that earlier leaders granted, revoked or expired. It returns false if that failed or if the
// member does not lead the term.
func (e *Expirer) caughtUp(ctx context.Context, term uint64) bool {
	if err := e.Node.ReadIndex(ctx); err != nil {
		return false
	}
	status := e.Node.Status()
	return status.IsLeader() && status.Term == term
}

// expire proposes the expiry of leases and returns whether it was applied.
func (e *Expirer) expire(ctx context.Context, term uint64, due []lease.Lease) bool {
	request := &coordpb.LeaseExpireRequest{Term: term, Ids: make([]int64, len(due)), Lives: make([]uint64, len(due))}
	for i, l := range due {
		request.Ids[i], request.Lives[i] = int64(l.ID), l.Life
	}
	return e.propose(ctx, request, "cannot expire leases", "leases", len(due))
}

// checkpoint proposes the checkpoints that are due, up to maxCheckpoint, and returns their number.
func (e *Expirer) checkpoint(ctx context.Context, term uint64) int {
	leases := e.Store.Leases().Checkpoints(e.Now(), maxCheckpoint)
	if len(leases) == 0 {
		return 0
	}
	defer e.Store.Leases().Checkpointed()
	request := &coordpb.LeaseCheckpointRequest{Term: term, Checkpoints: make([]*coordpb.LeaseCheckpoint, len(leases))}
	for i, l := range leases {
		request.Checkpoints[i] = &coordpb.LeaseCheckpoint{Id: int64(l.ID), RemainingTtlSeconds: l.RemainingSeconds, Life: l.Life}
	}
	e.propose(ctx, request, "cannot save the remaining time of leases", "leases", len(leases))
	return len(leases)
}

// interval returns how long to sleep before the next check of the deadlines.
func (e *Expirer) interval() time.Duration {
	next, ok := e.Store.Leases().NextDeadline()
	if !ok {
		return maxInterval
	}
	return min(max(next.Sub(e.Now()), minInterval), maxInterval)
}
