package leader

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/services"
)

// Standbys install a new version of a service without running it, so any machine may have the last version that works.
// It gives that version up only while the service is stable on another machine, or if the version has failed too.

const (
	// maxUnstable is how long a service may take to become stable. It allows for one crash.
	maxUnstable = 2 * stableTime
	// maxFailureBytes leaves room for the advice in the agent's reason.
	maxFailureBytes = 300
)

// trackRecord is how the installed version of the service has run on this machine.
type trackRecord struct {
	wasStable bool
	unsteady  string    // of the report, when the service was last stable
	failures  int       // the terms that have failed since then
	failedAt  time.Time // the end of the last of them
}

// isBroken reports whether the version is not worth keeping. One failure of a version that was stable may be an accident.
func (r trackRecord) isBroken() bool {
	return time.Since(r.failedAt) < healthyTime && (!r.wasStable || r.failures > 1)
}

// withdrawForUpdate is Withdraw for a machine that may replace its version of the service.
func (c *Candidate) withdrawForUpdate(ctx context.Context) (standby.Status, func(atOnce bool), error) {
	if !c.updating.TryLock() {
		return standby.Status{}, nil, errors.New("it still watches the service for an earlier attempt")
	}
	defer c.updating.Unlock()
	began := time.Now()
	status, service := c.awaitStableLeader(ctx)
	if ctx.Err() != nil || status.Needed != "" {
		return status, nil, ctx.Err()
	}
	if c.isBroken() {
		return c.withdraw(ctx, c.awaitSuccessor)
	}
	if status.State == standby.Leading {
		c.preferNewestStandby(ctx, service)
	}
	t := c.newTrial(service)
	status, end, err := c.withdraw(ctx, func(ctx context.Context) standby.Status { return c.awaitStableSuccessor(ctx, t) })
	switch {
	case end != nil:
		c.forgetRecord()
	case status.HasFailedElsewhere:
		c.takeBack(ctx)
		if time.Since(began) < standby.WithdrawTimeout { // the caller hears of the failure, so only an operator repeats it
			c.setRefusal(refusal{})
		}
	}
	return status, end, err
}

// newTrial takes this machine's own version as the measure, because the leader may have the new one already.
func (c *Candidate) newTrial(s *services.Service) *trial {
	c.mu.Lock()
	defer c.mu.Unlock()
	usual := c.record.unsteady
	if !c.record.wasStable { // it has nothing to compare with
		usual = leaderReport(s).Unsteady
	}
	return &trial{usual: strings.Fields(usual), last: s, since: time.Now()}
}

// forgetRecord is for a version that an update replaces.
func (c *Candidate) forgetRecord() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.record = trackRecord{}
	c.usual = ""
}

// isBroken reports whether this machine has no working version to keep. A leader never counts as broken, because its
// current term may still succeed.
func (c *Candidate) isBroken() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.status.State != standby.Leading && c.record.isBroken()
}

// preferNewestStandby makes the last standby the next leader. A machine joins the end of the queue after its update, so that one
// has the new version if any has. The service then moves only once in a rollout.
func (c *Candidate) preferNewestStandby(ctx context.Context, service *services.Service) {
	s, last := c.currentStore(), len(service.Waiting)-1
	if s == nil || service.Leader == nil || last < 0 || checkSuccessor(service, service.Waiting[last]) != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, unit.StoreTimeout)
	defer cancel()
	_ = requeue(ctx, s.session, service.Waiting[:last], "an update") // any successor is safe
}

// takeBack moves the service to this machine, past the standbys that may have the same bad version.
func (c *Candidate) takeBack(ctx context.Context) {
	s := c.currentStore()
	if s == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, unit.StoreTimeout)
	defer cancel()
	move := &Move{Store: s.client, Reason: "it has failed after the handover for an update"}
	asked := "" // the key of a leader, who may change meanwhile
	unit.Poll(ctx, func() bool {
		service, err := services.Read(ctx, s.client, c.Name)
		if err != nil || service.Leader == nil {
			return false
		}
		if at := ownPlace(s, &service); at >= 0 && service.Leader.Key != asked {
			if move.ask(ctx, *service.Leader, service.Waiting[:at]) == nil {
				asked = service.Leader.Key
			}
		}
		return service.Leader.Lease == s.session.Lease()
	})
}

// awaitStableLeader returns when the service is stable, or broken on this machine. Otherwise the status has Needed or IsSole.
// The machine stays in the election meanwhile, so it gets the service if that fails elsewhere.
func (c *Candidate) awaitStableLeader(ctx context.Context) (status standby.Status, service *services.Service) {
	began := time.Now()
	unit.Poll(ctx, func() bool {
		status, service = c.readStatus(ctx)
		if status.Needed != "" || status.IsSole || c.isBroken() {
			return true
		}
		if isStable(service) { // a single restart must not count as usual
			return status.State != standby.Leading || leaderReport(service).Unsteady == "" || time.Since(began) > stableTime
		}
		if time.Since(began) >= maxUnstable {
			status.Needed = fmt.Sprintf("it may have the last version that works, and the service is not stable: %s. "+
				"To try another machine, run: locksmithctl service move %s", line.Of(DescribeLeader(service), maxFailureBytes), input.ShellWord(c.Name))
		}
		return status.Needed != ""
	})
	return status, service
}

// awaitStableSuccessor returns when the service is stable on another machine. Otherwise the status has Needed or IsSole.
func (c *Candidate) awaitStableSuccessor(ctx context.Context, t *trial) (status standby.Status) {
	unit.Poll(ctx, func() bool {
		var service *services.Service
		if status, service = c.readStatus(ctx); service == nil { // a short outage of the store is no failure
			return time.Since(t.since) >= maxUnstable
		}
		hasPassed, failure := t.judge(status.State, service, time.Now())
		if failure != "" {
			status.HasFailedElsewhere = true
			status.Needed = line.Of(failure, maxFailureBytes) +
				". If a new version is at fault, cancel the rollout and start one with a fixed package, for a standby first"
		}
		return hasPassed || status.Needed != "" || status.IsSole
	})
	return status
}
