package recipes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// callQueue is where the calls of a callGroup queue for one target. One of them at a time waits in the store, so other
// processes get their turn between ours, and one at a time tries. The others learn from their answers, and send nothing.
type callQueue struct {
	waitTurn localTurns // is taken while a caller waits in the store
	tryTurn  localTurns // is taken while a caller tries

	tries       atomic.Int64 // that have begun
	lastRefused int64        // number of the last try that got ErrLocked; owned by the caller that has tryTurn

	mu        sync.Mutex // guards the rest
	answered  time.Time  // when the store last answered a caller
	waitingIn *Session   // of the caller that the store has told to wait, or nil
}

func newCallQueue(target) *callQueue {
	return &callQueue{waitTurn: make(localTurns, 1), tryTurn: make(localTurns, 1)}
}

// wait calls acquire in the caller's turn, unless ctx or limit ends before. It calls onWait if another caller has the turn.
func (q *callQueue) wait(ctx, limit context.Context, onWait func(), acquire func() (*Hold, error)) (*Hold, error) {
	if q.waitTurn.take(ctx, limit, onWait) {
		defer q.waitTurn.release()
	}

	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if limit.Err() != nil {
		return nil, context.Cause(limit)
	}
	return acquire()
}

// try calls acquire in the caller's turn. A refusal also counts for all who were here before that try began.
func (q *callQueue) try(ctx context.Context, acquire func() (*Hold, error)) (*Hold, error) {
	earlier := q.tries.Load()
	select {
	case q.tryTurn <- struct{}{}:
		defer q.tryTurn.release()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	if q.lastRefused > earlier {
		return nil, ErrLocked
	}

	number := q.tries.Add(1)
	hold, err := acquire()
	if errors.Is(err, ErrLocked) {
		q.lastRefused = number
	}
	return hold, err
}

// noteAnswer records that the store has just answered a caller.
func (q *callQueue) noteAnswer() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.answered = time.Now()
}

// noteWaiting records the session in which a caller now waits in the store; nil says that the wait has ended.
func (q *callQueue) noteWaiting(s *Session) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waitingIn = s
}

// lastAnswer returns when the store last answered a caller, or the zero time.
func (q *callQueue) lastAnswer() time.Time {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.answered
}

// lastContact is lastAnswer, or the present while a caller waits in the store: no answer is due then.
func (q *callQueue) lastContact() time.Time {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waitingIn != nil && q.waitingIn.store.isConnected() {
		return time.Now()
	}
	return q.answered
}

// localTurns lets a limited number of goroutines do something at a time, in the order of their arrival. That number is its capacity.
type localTurns chan struct{}

// take waits for a turn, and reports false if ctx or limit ends first. It calls onWait if none is free.
func (t localTurns) take(ctx, limit context.Context, onWait func()) bool {
	select {
	case t <- struct{}{}:
		return true
	default:
		onWait()
	}

	select {
	case t <- struct{}{}:
		return true
	case <-limit.Done():
	case <-ctx.Done():
	}
	return false
}

func (t localTurns) release() { <-t }
