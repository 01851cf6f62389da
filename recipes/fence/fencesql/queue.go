package fencesql

import (
	"context"
	"database/sql"
	"sync"
	"time"

	"github.com/coordd/coordd/recipes/fence"
)

// Calls of Do with the same token wait for each other in this process, not in the database. If they waited in the database
// and the process froze, each would get the mark's row in turn and keep it until the idle timeout. The next holder has
// another token, so it never waits here for a former one.
//
// The queues only limit that delay. The row lock is what keeps transactions apart.

// maxTurn limits a turn, so that a call that hangs does not block the others forever: the next call then waits in the
// database, whose timeouts apply. The time that a call waits for the row does not count.
const maxTurn = time.Second

// queues has an entry while a call with that key runs or waits. It belongs to the process because programs often make a new
// Guard for each call.
var queues = struct {
	mu    sync.Mutex
	byKey map[queueKey]*queue
}{byKey: map[queueKey]*queue{}}

type queueKey struct {
	db    *sql.DB
	token fence.Token
}

// queue is guarded by queues.mu.
type queue struct {
	taken    chan struct{} // has an element while a call has the turn; needs no lock
	released chan struct{} // closing it lets all waiting calls proceed; it is then replaced
	calls    int           // that have the turn or wait for it
}

// turn keeps the later calls of a queue waiting.
type turn struct {
	queue   *queue
	release func() // lets the next call proceed; may be called repeatedly
	limit   *time.Timer
}

// awaitTurn waits until the earlier calls with the same database and token have had their turns, or until ctx ends.
func awaitTurn(ctx context.Context, db *sql.DB, t fence.Token) (turn, error) {
	key := queueKey{db, t}
	q, released := joinQueue(key)

	release := func() {}
	select {
	case q.taken <- struct{}{}:
		release = sync.OnceFunc(func() {
			<-q.taken
			leaveQueue(key)
		})
	case <-released:
		leaveQueue(key)
	case <-ctx.Done():
		leaveQueue(key)
		return turn{}, ctx.Err()
	}
	return turn{queue: q, release: release, limit: time.AfterFunc(maxTurn, release)}, nil
}

// withoutLimit keeps the turn for as long as f waits for the row, so that only one call of the queue waits there.
func (t turn) withoutLimit(f func() error) error {
	t.limit.Stop()
	defer t.limit.Reset(maxTurn)
	return f()
}

// releaseAll lets all calls that are waiting now proceed together.
func (t turn) releaseAll() {
	queues.mu.Lock()
	defer queues.mu.Unlock()

	close(t.queue.released)
	t.queue.released = make(chan struct{})
}

func (t turn) end() {
	t.limit.Stop()
	t.release()
}

func joinQueue(key queueKey) (q *queue, released <-chan struct{}) {
	queues.mu.Lock()
	defer queues.mu.Unlock()

	q = queues.byKey[key]
	if q == nil {
		q = &queue{taken: make(chan struct{}, 1), released: make(chan struct{})}
		queues.byKey[key] = q
	}
	q.calls++
	return q, q.released
}

func leaveQueue(key queueKey) {
	queues.mu.Lock()
	defer queues.mu.Unlock()

	q := queues.byKey[key]
	q.calls--
	if q.calls == 0 {
		delete(queues.byKey, key)
	}
}
