package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// tryTimeout is how long a caller whose wait is over gives a silent store. It covers the election of a leader.
	tryTimeout = 3 * time.Second
	// outageSilence is the silence of the store from which a deadline counts as an outage. After a shorter one, the
	// deadline has only met a request in flight.
	outageSilence = time.Second
)

// errWaitOver says that Locker.MaxWait has passed.
var errWaitOver = errors.New("recipes: the wait is over")

// lockerCall is one call of a Locker on its way to a hold. Only the call's goroutine changes it.
type lockerCall struct {
	Locker
	target   target
	acquirer acquirer
	group    *callGroup
	began    time.Time

	queue        *callQueue // during acquire
	waited       bool       // whether Notify was told so
	leaveSession func()     // is set with the hold, and must be called after its release
}

// acquire waits for a hold as long as ctx and the options allow.
func (c *lockerCall) acquire(ctx context.Context) (hold *Hold, err error) {
	if slices.ContainsFunc(nestedIn(ctx), c.target.isHeldBy) { // the callers in the shared queue may wait for this one
		c.queue = newCallQueue(c.target)
	} else {
		c.queue = c.group.queues.join(c.target, newCallQueue)
		defer c.group.queues.leave(c.target)
	}

	beganLate := ctx.Err() != nil
	if c.Try || c.MaxWait > 0 {
		hold, err = c.waitThenTry(ctx)
	} else {
		hold, err = c.wait(ctx, context.Background())
	}

	if errors.Is(ctx.Err(), context.DeadlineExceeded) && IsOutage(err) {
		if beganLate || time.Since(c.queue.lastContact()) < outageSilence {
			return nil, timeoutError{err}
		}
	}
	return hold, err
}

// waitThenTry ends a limited wait with a try. So even the shortest wait gets what is free, and ErrLocked is always an
// answer that the store has given after the wait.
func (c *lockerCall) waitThenTry(call context.Context) (hold *Hold, err error) {
	ctx, stop := context.WithCancelCause(call)
	defer stop(nil)
	limit, endLimit := context.WithTimeoutCause(context.Background(), c.MaxWait, errWaitOver)
	defer endLimit()
	defer context.AfterFunc(limit, func() {
		c.awaitSilence(ctx)
		stop(context.DeadlineExceeded)
	})()

	if !c.Try {
		hold, err = c.wait(ctx, limit)
	}
	if c.Try || errors.Is(err, errWaitOver) {
		hold, err = c.queue.try(ctx, func() (*Hold, error) { return c.ask(ctx, tryOnly, nil) })
	}

	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	switch t := c.target; {
	case errors.Is(err, ErrLocked) && c.Try:
		return nil, fmt.Errorf("%w: the %s %q is not free", ErrLocked, t.kind, t.name)
	case errors.Is(err, ErrLocked):
		return nil, fmt.Errorf("%w: the %s %q was not free within %v", ErrLocked, t.kind, t.name, human.Duration(c.MaxWait))
	case IsOutage(err) && call.Err() == nil:
		return nil, fmt.Errorf("recipes: the store has not said whether the %s %q is free: %w", t.kind, t.name, err)
	}
	return hold, err
}

// awaitSilence returns when ctx ends, or when the store has owed the queue an answer for tryTimeout of this call. While it
// answers the callers ahead, this one keeps its turn.
func (c *lockerCall) awaitSilence(ctx context.Context) {
	since := c.queue.lastContact()
	if since.Before(c.began) {
		since = c.began
	}

	for retry.Sleep(ctx, time.Until(since.Add(tryTimeout))) {
		answered := c.queue.lastAnswer()
		if !answered.After(since) {
			return
		}
		since = answered
	}
}

// wait waits in the process and then in the store. If limit ends first, the error is its cause. limit does not interrupt
// the request that enters the store's queue: the key of that request could make the next try fail.
func (c *lockerCall) wait(ctx, limit context.Context) (*Hold, error) {
	waiting, onWait := ctx, c.notifyWaiting
	if c.MaxWait > 0 {
		var stop context.CancelCauseFunc
		waiting, stop = context.WithCancelCause(ctx)
		defer stop(nil)
		onWait = func() {
			context.AfterFunc(limit, func() { stop(context.Cause(limit)) })
			c.notifyWaiting()
		}
	}

	hasAsked := false
	hold, err := c.queue.wait(ctx, limit, c.notifyWaiting, func() (*Hold, error) {
		hasAsked = true
		return c.ask(waiting, mayWait, onWait)
	})
	switch {
	case err != nil && waiting.Err() != nil && ctx.Err() == nil:
		return nil, context.Cause(limit)
	case err != nil && !hasAsked:
		return nil, fmt.Errorf("recipes: wait for the %s %q: %w", c.target.kind, c.target.name, err)
	}
	return hold, err
}

// ask acquires from the store, and tells the queue what the store answers. onWait is called when the caller must wait there.
func (c *lockerCall) ask(ctx context.Context, how waitMode, onWait func()) (*Hold, error) {
	return c.acquireInSession(ctx, func(ctx context.Context, s *Session) (*Hold, error) {
		waits := false
		options := &callOptions{identity: c.Identity, reportsHold: true, onLoss: c.queue.noteAnswer, onWait: func() {
			waits = true
			c.queue.noteAnswer()
			c.queue.noteWaiting(s)
			onWait()
		}}

		hold, err := c.acquirer(ctx, s, options, how)
		if !IsOutage(err) && (waits || ctx.Err() == nil) {
			c.queue.noteAnswer()
		}
		if waits {
			c.queue.noteWaiting(nil)
		}
		return hold, err
	})
}

// A call of a Locker may wait in its process, try two layouts, outlast several sessions and end with a try. So the events
// of its session do not describe it, and it has its own.

// notify tells Locker.Notify a state of the call.
func (c *lockerCall) notify(state State, after time.Duration, err error) {
	if c.Notify == nil || *c.Notify == nil {
		return
	}

	t := c.target
	path, _ := keys.Path(t.defaultPrefix(), t.name) // an invalid name is the error of the call
	(*c.Notify)(Event{State: state, Kind: t.kind, Name: t.name, What: t.kind + " " + path, After: after, Err: err})
}

// notifyWaiting reports the first reason to wait, in the process or in the store.
func (c *lockerCall) notifyWaiting() {
	if !c.waited {
		c.waited = true
		c.notify(Waiting, 0, nil)
	}
}

// notifyFailure reports a call that ends without a hold.
func (c *lockerCall) notifyFailure(ctx context.Context, err error) {
	switch after := time.Since(c.began); {
	case errors.Is(err, ErrLocked) && c.Try:
		c.notify(Busy, after, err)
	case errors.Is(err, ErrLocked), isTimeout(err):
		c.notify(TimedOut, after, err)
	case IsOutage(err):
		c.notify(Unavailable, after, err)
	case ctx.Err() == nil:
		c.notify(Failed, after, err)
	case c.waited:
		c.notify(Released, after, nil)
	}
}

// notifyHolding reports the hold and, as soon as it ends, how. awaitEnd returns after that second event.
func (c *lockerCall) notifyHolding(hold *Hold) (awaitEnd func()) {
	if c.Notify == nil {
		return func() {}
	}

	since := time.Now()
	c.notify(Holding, since.Sub(c.began), hold.warning)

	reported := make(chan struct{})
	context.AfterFunc(hold.Context(), func() {
		defer close(reported)
		state, why := hold.entry.ending()
		c.notify(state, time.Since(since), why)
	})
	return func() { <-reported }
}
