package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes/input"
	"github.com/coordd/coordd/recipes/services"
)

const (
	// lingerTime is how long a withdrawal outlasts a caller that has left without a word: see [standby.Withdrawal].
	lingerTime = time.Minute
	// refusalTime is how long a leader keeps its service after a handover that has failed. Each try interrupts the service.
	refusalTime = time.Hour
	// maxNamed bounds the machines that a reason names.
	maxNamed = 3
)

// withdrawals keep the machine out of the election.
type withdrawals struct {
	open  int
	until time.Time
}

// refusal is a handover that has failed.
type refusal struct {
	why   string
	until time.Time
}

func (c *Candidate) isWithdrawn() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.withdrawn.open > 0 || time.Now().Before(c.withdrawn.until)
}

func (c *Candidate) setStore(s *store) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.store = s
}

func (c *Candidate) currentStore() *store {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.store
}

func (c *Candidate) setTurn(end context.CancelCauseFunc) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.endTurn = end
}

func (c *Candidate) setRefusal(r refusal) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refusal = r
}

// enroll begins a turn, unless the machine has just been withdrawn.
func (c *Candidate) enroll(ctx context.Context, s *store, end context.CancelCauseFunc) (isEnrolled bool, err error) {
	c.enrolling.Lock()
	defer c.enrolling.Unlock()
	if c.isWithdrawn() {
		return false, nil
	}
	if err := s.Enroll(ctx); err != nil {
		return false, err
	}
	c.setTurn(end)
	return true, nil
}

// Status implements [standby.Candidate].
func (c *Candidate) Status(ctx context.Context) standby.Status {
	status, _ := c.readStatus(ctx)
	return status
}

// readStatus also returns the service, unless the store does not answer.
func (c *Candidate) readStatus(ctx context.Context) (standby.Status, *services.Service) {
	c.mu.Lock()
	status, s, refusal := c.status, c.store, c.refusal
	status.Name, status.FailedAt = c.Name, c.record.failedAt
	status.Usual = c.usual
	c.mu.Unlock()
	if s == nil {
		status.Needed = fmt.Sprintf("%s may have no other candidate: %s", c.Unit.Name, status.Text)
		return status, nil
	}
	ctx, cancel := context.WithTimeout(ctx, unit.StoreTimeout)
	defer cancel()
	service, err := services.Read(ctx, s.client, c.Name)
	if err != nil {
		status.Needed = fmt.Sprintf("%s may have no other candidate: %v", c.Unit.Name, err)
		return status, nil
	}
	others := s.Others(&service)
	status.IsSole, status.IsDown = len(others) == 0, !isRunning(&service)
	if leading := service.Leading(); leading != nil {
		status.LeaderID, status.LeaderHost = leading.MachineID, leading.Host
	}
	switch unclean := c.CheckClean(); {
	case status.IsSole, status.State == standby.BackingOff:
	case status.State == standby.Leading && unclean != nil:
		status.Needed = "it cannot hand over: " + unclean.Error()
	case status.State == standby.Leading && time.Now().Before(refusal.until):
		status.Needed = fmt.Sprintf("its last handover has failed, so the next one waits until %s, or for 'locksmithctl service move %s': %s",
			unit.ClockTime(refusal.until), input.ShellWord(c.Name), refusal.why)
	default:
		status.Needed = lackOfStandby(c.Unit.Name, c.Name, others)
	}
	return status, &service
}

// ReadStatuses returns IsSole and Needed for the candidates of another machine, by unit, as far as the store and the user's
// permissions tell. id is that of the machine, or its host name. A candidate that neither leads nor is ready is left out.
func ReadStatuses(ctx context.Context, kv clientv3.KV, id string) (map[string]standby.Status, error) {
	all, err := services.List(ctx, kv)
	if err != nil {
		return nil, err
	}

	statuses := map[string]standby.Status{}
	for _, s := range all {
		at := slices.IndexFunc(s.Candidates, func(c services.Candidate) bool {
			isLeader := s.Leader != nil && s.Leader.Lease == c.Lease
			return (c.MachineID == id || c.Host == id) && (c.IsReady || isLeader)
		})
		if at < 0 {
			continue
		}
		unit := cmp.Or(s.Candidates[at].Report.Unit, s.Name)
		others := slices.Delete(s.Candidates, at, at+1)
		statuses[unit] = standby.Status{IsSole: len(others) == 0, Needed: lackOfStandby(unit, s.Name, others)}
	}
	return statuses, nil
}

// lackOfStandby says why the other candidates of a service cannot spare a machine. It returns "" if they can, or if there are none.
func lackOfStandby(unit, name string, others []services.Candidate) string {
	if len(others) == 0 || slices.ContainsFunc(others, isReady) {
		return ""
	}
	return fmt.Sprintf("%s has no other ready candidate: %s. If a machine is gone for good, run: locksmithctl service forget %s HOST",
		unit, describeAbsent(others), input.ShellWord(name))
}

// isReady reports whether a drain may count on a candidate.
func isReady(c services.Candidate) bool { return c.IsReady && c.Report.FailedCleanup == "" }

func describeAbsent(all []services.Candidate) string {
	var absent []string
	for _, c := range all {
		absent = append(absent, line.Of(c.Host+" ("+cmp.Or(c.Report.FailedCleanup, c.WhyNotReady())+")", maxStatusBytes/maxNamed))
	}
	return line.Few(absent, ", ", maxNamed)
}

// WhyNotReady says what is known about a candidate that is not ready.
func WhyNotReady(c services.Candidate) string {
	return line.Printable(c.WhyNotReady())
}

// Withdraw implements [standby.Candidate]. It returns when another machine runs the service.
func (c *Candidate) Withdraw(ctx context.Context, purpose standby.Purpose) (standby.Status, func(atOnce bool), error) {
	if purpose == standby.ForUpdate {
		return c.withdrawForUpdate(ctx)
	}
	return c.withdraw(ctx, c.awaitSuccessor)
}

// withdraw leaves the election, and returns to it if the status of await has Needed.
func (c *Candidate) withdraw(ctx context.Context, await func(context.Context) standby.Status) (standby.Status, func(bool), error) {
	status, err := c.beginWithdrawal(ctx)
	if err != nil || status.Needed != "" {
		return status, nil, err
	}
	if status.IsSole {
		return status, func(bool) {}, nil
	}
	hasLed := status.State == standby.Leading
	status = await(ctx)
	// A leader whose stop has failed has refused already.
	if hasLed && status.Needed != "" && status.State != standby.Leading {
		c.setRefusal(refusal{status.Needed, time.Now().Add(refusalTime)})
	}
	if ctx.Err() != nil || status.Needed != "" {
		c.endWithdrawal(true)
		return status, nil, ctx.Err()
	}
	c.setRefusal(refusal{})
	return status, c.endWithdrawal, nil
}

// awaitSuccessor returns when another machine runs the service, or if that is not worth waiting for.
func (c *Candidate) awaitSuccessor(ctx context.Context) (status standby.Status) {
	failedOn := map[clientv3.LeaseID]bool{} // a standby can be ready again before the last one has failed
	unit.Poll(ctx, func() bool {
		var service *services.Service
		status, service = c.readStatus(ctx)
		switch {
		case status.Needed != "", status.IsSole, status.State == standby.BackingOff:
			return true
		case status.State != standby.Withdrawn:
			return false
		case isRunning(service):
			return true
		}
		isAnyUntried := false
		for _, other := range service.Candidates {
			failedOn[other.Lease] = failedOn[other.Lease] || hasGivenUp(other)
			isAnyUntried = isAnyUntried || (isReady(other) && !failedOn[other.Lease])
		}
		if !isAnyUntried {
			status.Needed = c.Unit.Name + " has failed on all other candidates"
		}
		return !isAnyUntried
	})
	return status
}

// beginWithdrawal opens a withdrawal, unless it fails or the status has Needed or IsSole.
func (c *Candidate) beginWithdrawal(ctx context.Context) (standby.Status, error) {
	c.enrolling.Lock()
	defer c.enrolling.Unlock()
	status := c.Status(ctx)
	if status.Needed != "" || status.IsSole {
		return status, nil
	}
	c.mu.Lock()
	s, endTurn := c.store, c.endTurn
	c.mu.Unlock()
	if s != nil && endTurn != nil {
		if err := s.Withdraw(ctx, errWithdrawn.Error()); errors.Is(err, services.ErrLastCandidate) {
			status.Needed = c.Unit.Name + " has no other ready candidate: the last one has just left"
			return status, nil
		} else if err != nil {
			return status, err
		}
	}
	c.mu.Lock()
	c.withdrawn.open++
	c.mu.Unlock()
	if endTurn != nil {
		endTurn(errWithdrawn)
	}
	return status, nil
}

func (c *Candidate) endWithdrawal(atOnce bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.withdrawn.open, c.withdrawn.until = c.withdrawn.open-1, time.Now().Add(lingerTime)
	if atOnce {
		c.withdrawn.until = time.Time{}
	}
}
