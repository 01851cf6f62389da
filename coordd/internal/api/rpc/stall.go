package rpc

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
)

const (
	// stallTimeouts is how many election timeouts pass before a member counts as stalled. Until then, reconnecting costs
	// more than waiting.
	stallTimeouts = 3
	// stallChecks is how often per election timeout a member checks whether it has stalled.
	stallChecks = 4
)

// errStuck ends a call that has begun. It has a code after which clients try another member.
var errStuck = status.Error(codes.Unavailable, "coordd: this member has not caught up with the cluster yet")

// stall tells whether this member has stopped following the cluster. A call that waits here for another client would not
// learn that its turn has come, and would block all behind it.
type stall struct {
	node follower

	// As of the last check.
	leaderless atomic.Bool  // the member reaches no leader
	stuck      atomic.Bool  // it applies nothing although entries are committed, for example because its disk hangs
	stuckFor   atomic.Int64 // for how long, as a time.Duration

	leaderSeen atomic.Pointer[time.Time] // the last check at which the member reached a leader; nil before the first

	// Owned by Server.notifyChanges.
	leaderlessSince, stuckSince conditionTimer
	applied                     uint64 // at the last check
}

// follower is what a stall needs of a *raftnode.Node.
type follower interface {
	ReachesLeader() bool
	Status() raftnode.Status
	Lag() raftnode.Lag
}

// check looks at the node. A condition counts once it has lasted for timeout. A failed election does not restart that time.
func (s *stall) check(now time.Time, timeout time.Duration) {
	applied, reaches := s.node.Status().Applied, s.node.ReachesLeader()
	if reaches {
		s.leaderSeen.Store(&now)
	}
	s.leaderless.Store(s.leaderlessSince.lasted(!reaches, now) >= timeout)
	stuckFor := s.stuckSince.lasted(s.node.Lag().Behind && applied == s.applied, now)
	s.stuckFor.Store(int64(stuckFor))
	s.stuck.Store(stuckFor >= timeout)
	s.applied = applied
}

// isLeaderless reports whether the member has stalled for lack of a leader. It does not wait for the next check to see one.
func (s *stall) isLeaderless() bool { return s.leaderless.Load() && !s.node.ReachesLeader() }

// isStuck is likewise for a member that applies nothing.
func (s *stall) isStuck() bool { return s.stuck.Load() && s.node.Lag().Behind }

// reason returns nil unless the member has stalled. After its errors, clients try another member.
func (s *stall) reason() error {
	switch {
	case s.isLeaderless():
		return raftnode.ErrNoLeader
	case s.isStuck():
		return errStuck
	}
	return nil
}

// conditionTimer is the time at which a condition began, or zero.
type conditionTimer struct{ at time.Time }

// lasted notes whether the condition holds, and returns for how long it has.
func (o *conditionTimer) lasted(holds bool, now time.Time) time.Duration {
	if !holds {
		o.at = time.Time{}
		return 0
	}
	if o.at.IsZero() {
		o.at = now
	}
	return now.Sub(o.at)
}

// StuckFor returns for how long this member has applied none of the entries that are committed.
func (s *Server) StuckFor() time.Duration { return time.Duration(s.stall.stuckFor.Load()) }

// SinceLeader returns how long ago this member last reached a leader. It returns 0 if it has reached none since its start.
func (s *Server) SinceLeader() time.Duration {
	if seen := s.stall.leaderSeen.Load(); seen != nil {
		return time.Since(*seen)
	}
	return 0
}

// UntilStalled returns a context that ends with ctx, or when this member has stalled. Its cause is then stall.reason.
func (s *Server) UntilStalled(ctx context.Context) (context.Context, context.CancelFunc) {
	return s.UntilStalledAnd(ctx, func() bool { return true })
}

// UntilStalledAnd is UntilStalled for a call that continues during a stall until urgent reports true. urgent must not block.
func (s *Server) UntilStalledAnd(ctx context.Context, urgent func() bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	check := func() {
		if why := s.stall.reason(); why != nil && urgent() {
			cancel(why)
		}
	}
	stop := s.OnChange(check)
	check()
	return ctx, func() {
		stop()
		cancel(nil)
	}
}
