package recipes

import (
	"context"
	"errors"
	"strings"
	"time"
)

// Event tells SessionOptions.Notify the new state of an acquisition.
type Event struct {
	State State  // Waiting, Holding, Lost or Released; a waiter that gives up is Released too
	Kind  string // lock, semaphore, election or queue
	Name  string // as passed to NewMutex and so on
	What  string // kind and path, for logs: "lock /coordd/locks/jobs"
	// After is, when Holding, how long the acquisition took. When Lost or Released, it is how long the hold or the wait
	// lasted.
	After time.Duration
	// Err is the reason when Lost. When a semaphore is Holding, it is ErrLimitDiffers if the limit in the store is not
	// SemaphoreOptions.Limit.
	Err error
}

// notify tells SessionOptions.Notify a state of e.
func (e *entry) notify(state State, after time.Duration, err error) {
	notify := e.session.options.Notify
	if notify == nil {
		return
	}
	name := strings.TrimSuffix(e.path, "/")
	if !e.inEtcdLayout() {
		name = nameOf(e.path[strings.LastIndexByte(e.path, '/')+1:])
	}
	notify(Event{State: state, Kind: e.what, Name: name, What: e.what + " " + e.path, After: after, Err: err})
}

func (w *waiter) notifyWaiting() {
	w.waits = true
	w.notify(Waiting, 0, nil)
}

// notifyHolding reports that e has become the owner and, later, how that ended.
func (e *entry) notifyHolding(warning error) {
	if e.session.options.Notify == nil {
		return
	}
	since := e.session.now()
	e.notify(Holding, since-e.started, warning)
	context.AfterFunc(e.ctx, func() {
		if why := context.Cause(e.ctx); errors.Is(why, ErrLost) && !errors.Is(why, ErrSessionClosed) {
			e.notify(Lost, e.session.now()-since, why)
		} else {
			e.notify(Released, e.session.now()-since, nil)
		}
	})
}
