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

type queue struct {
	taken chan struct{} // has an element while a call has the turn
	calls int           // that have the turn or wait for it; guarded by queues.mu
}

// turn keeps the later calls of a queue waiting.
type turn struct {
	release func() // lets the next call proceed; may be called repeatedly
	limit   *time.Timer
}

// awaitTurn waits until the earlier calls with the same database and token have had their turns, or until ctx ends.
func awaitTurn(ctx context.Context, db *sql.DB, t fence.Token) (turn, error) {
	key := queueKey{db, t}
	q := joinQueue(key)

	select {
	case q.taken <- struct{}{}:
	case <-ctx.Done():
		leaveQueue(key)
		return turn{}, ctx.Err()
	}

	release := sync.OnceFunc(func() {
		<-q.taken
		leaveQueue(key)
	})
	return turn{release: release, limit: time.AfterFunc(maxTurn, release)}, nil
}

// withoutLimit keeps the turn for as long as f waits for the row, so that only one call of the queue waits there.
func (t turn) withoutLimit(f func() error) error {
	t.limit.Stop()
	defer t.limit.Reset(maxTurn)
	return f()
}

func (t turn) end() {
	t.limit.Stop()
	t.release()
}

func joinQueue(key queueKey) *queue {
	queues.mu.Lock()
	defer queues.mu.Unlock()

	q := queues.byKey[key]
	if q == nil {
		q = &queue{taken: make(chan struct{}, 1)}
		queues.byKey[key] = q
	}
	q.calls++
	return q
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
