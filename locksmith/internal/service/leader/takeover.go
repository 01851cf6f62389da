package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/services"
)

// takeOverTimeout ends a move whose leader never answers, or whose start takes very long. The caller has left by then.
const takeOverTimeout = time.Hour

// TakeOver implements [standby.Candidate]. It moves the service to this machine, so that a canary tries its new version.
func (c *Candidate) TakeOver(ctx context.Context) error {
	s, service, err := c.awaitStandby(ctx)
	if err != nil || service.Leader.Lease == s.session.Lease() {
		return err
	}

	at := ownPlace(s, service)
	if err := checkSuccessor(service, service.Waiting[at]); err != nil {
		return err
	}
	c.setUsual(leaderReport(service).Unsteady)

	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithTimeout(ctx, takeOverTimeout)
	defer cancel()
	watching.Go(func() { c.failOverIfDown(ctx) })

	move := &Move{Store: s.client, Name: c.Name, Reason: "a canary tries its update", Report: func(string) {}}
	_, err = move.Run(ctx, *service, at)
	return err
}

// awaitStandby returns when the service has a leader, and this machine leads or waits in the queue. After its update, the machine
// may still be withdrawn, connecting or backing off.
func (c *Candidate) awaitStandby(ctx context.Context) (s *store, service *services.Service, err error) {
	ctx, cancel := context.WithTimeout(ctx, standby.WithdrawTimeout)
	defer cancel()

	var status standby.Status
	isReady := unit.Poll(ctx, func() bool {
		s = c.currentStore()
		status, service = c.readStatus(ctx)
		if s == nil || service == nil || service.Leader == nil {
			return false
		}
		return service.Leader.Lease == s.session.Lease() || ownPlace(s, service) >= 0
	})
	if !isReady {
		return nil, nil, fmt.Errorf("this machine does not stand by: %s", status.Text)
	}
	return s, service, nil
}

// ownPlace returns the index of this machine among the standbys, or -1.
func ownPlace(s *store, service *services.Service) int {
	return slices.IndexFunc(service.Waiting, func(p recipes.Place) bool { return p.Lease == s.session.Lease() })
}

// failOverIfDown ends the term of this machine if it has reported for maxUnstable that the service is down, as when its start hangs.
// A leader usually waits for that start, but here another machine has a version that works.
func (c *Candidate) failOverIfDown(ctx context.Context) {
	since := time.Now()
	unit.Poll(ctx, func() bool {
		status, service := c.readStatus(ctx)
		if service == nil || status.State != standby.Leading || !service.IsDown() {
			since = time.Now()
		}
		if time.Since(since) < maxUnstable {
			return false
		}

		c.mu.Lock()
		endTurn := c.endTurn
		c.mu.Unlock()
		if endTurn != nil {
			endTurn(unit.AsFailure(errors.New(leaderReport(service).Failure)))
		}
		return true
	})
}

func (c *Candidate) setUsual(unsteady string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.usual = unsteady
}
