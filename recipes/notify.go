package recipes

import (
	"context"
	"errors"
	"time"
)

// Event is for logs and metrics: it tells SessionOptions.Notify or Locker.Notify the new state of an acquisition.
//
// An acquisition is Waiting if it has to wait. If it is granted, it is Holding, and later Released or Lost. Otherwise it
// ends as Busy, TimedOut, Unavailable or Failed, or as Released if its caller cancels the wait or closes the session.
// While a worker of Share holds a shard, each call of its function that fails is Retrying.
//
// A session that cannot begin because the store does not answer is Unavailable too, with the kind "session" and no name.
type Event struct {
	State State
	Kind  string // lock, semaphore, election, queue or session
	Name  string // as passed to NewMutex and so on
	What  string // kind and path, for logs: "lock /coordd/locks/jobs"
	// After is how long the hold lasted, at its end, and how long the function ran when Retrying. Otherwise it is how long
	// the acquisition took; 0 when Waiting.
	After time.Duration
	// Err is the reason when Lost, Busy, TimedOut, Unavailable, Failed or Retrying. When a semaphore is Holding, it
	// is ErrLimitDiffers if the limit in the store is not SemaphoreOptions.Limit.
	Err error
}

// The states that only an Event has.
const (
	Lost     State = "lost"     // a hold has ended without a release
	Released State = "released" // the caller has ended its hold or its wait
	Busy     State = "busy"     // a call that does not wait, such as TryLock, has returned ErrLocked
	TimedOut State = "timeout"  // the deadline of the caller's context, or Locker.MaxWait, has passed while others were ahead
	// Unavailable says that the store did not answer before the caller's deadline, or before the session expired.
	Unavailable State = "unavailable"
	// Failed is any other error of an acquisition: the store has refused it, or the position in the queue was lost.
	Failed State = "failed"
	// Retrying says that the function of a shard has returned an error or panicked, with Locker.RetryFailedShards. The worker
	// still holds the shard's lock.
	Retrying State = "retrying"
)

// notify tells SessionOptions.Notify a state of an acquisition.
func (o *object) notify(state State, after time.Duration, err error) {
	notify := o.session.options.Notify
	if notify == nil {
		return
	}
	notify(Event{State: state, Kind: o.what, Name: o.name(), What: o.what + " " + o.path, After: after, Err: err})
}

func (w *waiter) notifyWaiting() {
	if w.waits {
		return
	}
	w.waits = true
	if w.call != nil {
		w.call.onWait()
	}
	w.notify(Waiting, 0, nil)
}

// notifyFailure reports an acquisition that ends with err, and returns the error for its caller. waited says that it was
// Waiting.
func (o *object) notifyFailure(ctx context.Context, after time.Duration, waited bool, err error) error {
	late := errors.Is(ctx.Err(), context.DeadlineExceeded)
	switch {
	case errors.Is(err, ErrLocked):
		o.notify(Busy, after, err)
	case errors.Is(err, ErrSessionExpired), late && (!waited || !o.session.store.isConnected()):
		o.notify(Unavailable, after, err)
	case late:
		err = timeoutError{err}
		o.notify(TimedOut, after, err)
	case ctx.Err() == nil && !errors.Is(err, ErrSessionClosed):
		o.notify(Failed, after, err)
	case waited:
		o.notify(Released, after, nil)
	}
	return err
}

// mayBegin returns why an acquisition cannot even send a request, and reports that.
func (o *object) mayBegin(ctx context.Context) error {
	ended := o.session.Valid()
	err := errors.Join(o.layout().checkSession(o.session), ended, ctx.Err())
	switch {
	case err == nil:
		return nil
	case ended == nil && errors.Is(ctx.Err(), context.DeadlineExceeded): // no fault of the store
		err = timeoutError{err}
		o.notify(TimedOut, 0, err)
	default:
		err = o.notifyFailure(ctx, 0, false, err)
	}
	return o.failed(err)
}

// notifyHolding reports that e has become the owner and, later, how that ended.
func (e *entry) notifyHolding(warning error) {
	if e.session.options.Notify == nil {
		return
	}
	since := e.session.now()
	e.notify(Holding, since-e.started, warning)
	context.AfterFunc(e.ctx, func() {
		state, why := e.ending()
		e.notify(state, e.session.now()-since, why)
	})
}

// ending returns how a hold has ended: Released, or Lost with the reason.
func (e *entry) ending() (State, error) {
	if why := context.Cause(e.ctx); errors.Is(why, ErrLost) && !errors.Is(why, ErrSessionClosed) {
		return Lost, why
	}
	return Released, nil
}
