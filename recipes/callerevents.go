package recipes

import (
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// A call of a Locker may wait in its process, try two layouts, outlast several sessions and end with a try. So the events
// of its session do not describe it, and it has its own.

// notify tells Locker.Notify a state of the call.
func (c *caller) notify(state State, after time.Duration, err error) {
	if c.Notify == nil || *c.Notify == nil {
		return
	}

	t := c.target
	path, _ := keys.Path(t.defaultPrefix(), t.name) // an invalid name is the error of the call
	(*c.Notify)(Event{State: state, Kind: t.kind, Name: t.name, What: t.kind + " " + path, After: after, Err: err})
}

// notifyWaiting reports the first reason to wait, in the process or in the store.
func (c *caller) notifyWaiting() {
	if !c.waited {
		c.waited = true
		c.notify(Waiting, 0, nil)
	}
}

// notifyFailure reports a call that ends without a hold.
func (c *caller) notifyFailure(ctx context.Context, err error) {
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
func (c *caller) notifyHolding(hold *Hold) (awaitEnd func()) {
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
