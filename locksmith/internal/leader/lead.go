package leader

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/coordd/coordd/locksmith/internal/standby"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes"
)

// After a failure, a machine stays out of the election for a time that doubles. A term of healthyTime resets that.
const (
	minBackOff, maxBackOff = 10 * time.Second, 5 * time.Minute
	healthyTime            = 10 * time.Minute
)

var errShutdown = errors.New("the machine shuts down")

// lead runs the unit until ctx ends or the machine must hand over. It resigns when the unit has no process. Its only error is
// [ErrUnfit].
func (c *Candidate) lead(ctx context.Context, s *store, leadership *recipes.Leadership) error {
	began := time.Now()
	c.setStatus(standby.Leading, "leading since %s; starting %s", clockTime(began), c.Unit.Name)
	t, why := c.begin(ctx, leadership.Hold())
	if t != nil {
		defer t.dismissGuard()
		why = c.watch(ctx, s, t, began)
		c.setStatus(standby.Leading, "stopping %s: %v", c.Unit.Name, why)
	}
	// The others must not count on this machine while it stops, and the stop must not wait for the store.
	var leaving sync.WaitGroup
	defer leaving.Wait()
	leaving.Go(func() { _ = s.Leave(context.Background(), line.Of(why.Error(), recipes.MaxReasonBytes)) }) // the end of the session says the same
	if t != nil {
		if killed := t.end(); killed != nil {
			c.setStatus(standby.Leading, "killed %s: %v", c.Unit.Name, killed)
		}
	}
	resigning, cancel := context.WithTimeout(context.Background(), storeTimeout)
	defer cancel()
	_ = leadership.Resign(resigning) // the session keeps trying, or has ended
	if errors.Is(why, ErrUnfit) {
		return why
	}
	if _, hasFailed := errors.AsType[failure](why); hasFailed {
		c.noteFailure(why, time.Since(began))
	}
	return nil
}

// begin begins a term. If this machine is why it cannot, the error is a [failure].
func (c *Candidate) begin(ctx context.Context, hold *recipes.Hold) (t *term, err error) {
	if err = c.checkFit(ctx, leaderTemplate); err == nil {
		t, err = c.beginTerm(ctx, hold, c.TTL, "COORDD_LOCK="+c.Name)
	}
	if err != nil && ctx.Err() == nil && hold.Valid() == nil && !errors.Is(err, ErrUnfit) {
		return nil, failure{err}
	}
	return t, err
}

// watch starts the unit, and returns why it must stop.
func (c *Candidate) watch(ctx context.Context, s *store, t *term, began time.Time) error {
	ctx, cancel := t.whileSafe(ctx)
	defer cancel()
	state, err := t.look(ctx)
	if err == nil {
		err = c.start(ctx, &state)
	}
	if err != nil && ctx.Err() == nil {
		return failure{fmt.Errorf("start %s: %w", c.Unit.Name, err)}
	}
	m, isReported := &monitor{unit: c.Unit.Name, check: c.Check, deadline: c.Deadline, invocation: state.Invocation, since: began}, false
	for {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-t.hold.ReleaseAsked():
			return askedBy(t.hold.Asker())
		case <-time.After(min(max(time.Since(began)/10, minFeedInterval), maxPoll)):
		}
		if state, err = t.look(ctx); err != nil { // the service manager may be reloading
			continue
		}
		if err := m.judge(ctx, &state, time.Now()); err != nil && ctx.Err() == nil {
			return c.blame(ctx, t, err)
		}
		if m.isRunning && !isReported {
			c.setStatus(standby.Leading, "leading since %s", clockTime(began))
			isReported = s.SetRunning(ctx, began) == nil
		}
	}
}

// blame returns the failure of a service, unless the guard or a shutdown has ended it.
func (c *Candidate) blame(ctx context.Context, t *term, failed error) error {
	if err := t.feed(); err != nil {
		return err
	}
	if c.isShuttingDown(ctx) {
		return failure{errShutdown}
	}
	return failed
}

func (c *Candidate) noteFailure(why error, led time.Duration) {
	if led >= healthyTime {
		c.backOff = 0
	}
	c.backOff = min(max(2*c.backOff, minBackOff), maxBackOff)
	c.lastFailure, c.nextTurn = why, time.Now().Add(c.backOff)
}
