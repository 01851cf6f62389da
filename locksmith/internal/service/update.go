package service

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/human"
)

// Standbys install a new version of a service without running it, so any machine may have the last version that works.
// It gives that version up only while the service is stable on another machine, or if the version has failed too.

const (
	// maxUnstable is how long a service may take to become stable. It allows for one crash.
	maxUnstable = 2 * stableTime
	// maxFailureBytes leaves room for the advice in the agent's reason.
	maxFailureBytes = 300
)

// withdrawForUpdate is Withdraw for a machine that may replace its version of the service.
func (c *Candidate) withdrawForUpdate(ctx context.Context) (standby.Status, func(atOnce bool), error) {
	began := time.Now()
	status, service := c.awaitStableLeader(ctx)
	if ctx.Err() != nil || status.Needed != "" {
		return status, nil, ctx.Err()
	}
	if c.isBroken() {
		return c.withdraw(ctx, c.awaitSuccessor)
	}
	return c.withdraw(ctx, func(ctx context.Context) standby.Status {
		status := c.awaitStableSuccessor(ctx, service)
		if time.Since(began) >= standby.WithdrawTimeout { // the caller has left, and will ask again
			status.HasFailedElsewhere = false
		}
		return status
	})
}

// isBroken reports whether this machine has no working version to keep. While a crashing service goes from one machine to the
// next, that includes the standbys on which it has failed. A leader finds out anew.
func (c *Candidate) isBroken() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.status.State == standby.Leading {
		return c.report.Failure != "" && c.withdrawn.open == 0 // a slow stop says nothing about the version
	}
	return time.Since(c.failedAt) < healthyTime
}

// awaitStableLeader returns when the service is stable, or broken on this machine. Otherwise the status has Needed or IsSole.
// The machine stays in the election meanwhile, so it gets the service if that fails elsewhere.
func (c *Candidate) awaitStableLeader(ctx context.Context) (status standby.Status, service *recipes.Service) {
	began := time.Now()
	poll(ctx, func() bool {
		status, service = c.readStatus(ctx)
		if status.Needed != "" || status.IsSole || c.isBroken() || isStable(service) {
			return true
		}
		if time.Since(began) >= maxUnstable {
			status.Needed = "it may have the last version that works, because the service is not stable: " + DescribeLeader(service)
		}
		return status.Needed != ""
	})
	return status, service
}

// awaitStableSuccessor returns when the service is stable on another machine. Otherwise the status has Needed or IsSole.
// before is the service before the withdrawal.
func (c *Candidate) awaitStableSuccessor(ctx context.Context, before *recipes.Service) (status standby.Status) {
	since := time.Now() // the present leader has run the service
	poll(ctx, func() bool {
		var service *recipes.Service
		if status, service = c.readStatus(ctx); service == nil { // a short outage of the store is no failure
			return time.Since(since) >= maxUnstable
		}
		isMoved := hasMoved(status, service)
		if !isMoved || before.Leader == nil || before.Leader.Key != service.Leader.Key {
			since = time.Now()
		}
		failure := newFailure(before, service)
		before = service
		switch {
		case failure != "":
		case isMoved && isStable(service):
			return true
		case time.Since(since) >= maxUnstable:
			failure = fmt.Sprintf("it has not become stable on %s within %v", service.Leader.Holder.Host, human.Duration(maxUnstable))
		default:
			return status.Needed != "" || status.IsSole
		}
		status.Needed = line.Of(failure, maxFailureBytes) +
			". If a new version is at fault, cancel the rollout and start one with a fixed package"
		status.HasFailedElsewhere = true
		return true
	})
	return status
}

// newFailure describes a candidate that has given up the service between two reads, or returns "".
func newFailure(before, now *recipes.Service) string {
	for _, other := range now.Candidates {
		isKnown := func(old recipes.ServiceCandidate) bool { return old.Lease == other.Lease && hasGivenUp(old) }
		if hasGivenUp(other) && !slices.ContainsFunc(before.Candidates, isKnown) {
			return "it has failed on " + other.Host + ": " + other.Report.Failure
		}
	}
	return ""
}

// hasGivenUp leaves out a machine that withdraws, and whose failure is a slow stop.
func hasGivenUp(c recipes.ServiceCandidate) bool {
	return !c.IsReady && c.Report.Failure != "" && c.Note != errWithdrawn.Error()
}

// isStable reports whether the leader has run the service for stableTime without a crash.
func isStable(s *recipes.Service) bool {
	switch leading := s.Leading(); {
	case !isRunning(s):
		return false
	case leading == nil: // another program leads, and does not tell
		return true
	case leading.Report.Unit == "": // release 5 tells only since when it leads, by its own clock
		return time.Since(leading.RunningSince).Abs() >= stableTime
	default:
		return leading.IsReady && leading.Report.IsStable
	}
}
