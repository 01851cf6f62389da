package recipes

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// WithLock waits for the lock with this name, calls f once, and releases the lock. It waits through outages of the store
// until ctx ends. The context of f carries the token, and ends with ctx and when the lock is lost. If the store stops
// answering, it ends a second before another client can get the lock. Closing the client counts as the end of ctx.
//
// The error joins that of f with ErrLost if the lock has not lasted until f returned. The lock is released after f has
// returned, never before. WithLock waits ten seconds for the store to confirm that, and one second once ctx has ended.
// A release without an answer continues in the background, and is no error. It is logged with [log/slog.Default], as are
// outages and the warnings of SessionOptions.Warn.
//
// Calls with one client share sessions, and queue inside the process. After a call without an error, the session stays
// open for one TTL or until the client is closed. It holds nothing meanwhile, so the program may exit at any time.
// An empty lease then remains until its TTL ends.
//
// For a try, a limit on the wait, another TTL or more time to stop, use a [Locker]. [HoldFromContext] gives f its hold.
func WithLock(ctx context.Context, client *clientv3.Client, name string, f func(context.Context, fence.Token) error) error {
	return Locker{}.WithLock(ctx, client, name, f)
}

// WithSemaphore is [WithLock] for one slot of a semaphore. limit is as in [SemaphoreOptions].
func WithSemaphore(ctx context.Context, client *clientv3.Client, name string, limit int64, f func(context.Context, fence.Token) error) error {
	return Locker{}.WithSemaphore(ctx, client, name, limit, f)
}

// Lead is [WithLock] for one term as the leader of an election. Others read value, such as an address, with [Leader].
// To campaign again after each term, call Lead in a loop.
func Lead(ctx context.Context, client *clientv3.Client, name, value string, f func(context.Context, fence.Token) error) error {
	return Locker{}.Lead(ctx, client, name, value, f)
}

// Leader returns the value of the leader of an election, or ErrNoLeader.
func Leader(ctx context.Context, client *clientv3.Client, name string) (string, error) {
	s := AttachSession(ctx, client, clientv3.NoLease)
	defer s.Close()
	state, err := NewElection(s, name, nil).Leader(ctx)
	return string(state.KV.GetValue()), txn.Explain(s.client, err)
}

// RunOnce is [WithLock] for a job that every host starts. It calls f unless the job has run for the scheduled time or a
// later one, and reports whether it did. [Mutex.RunOnce] says when a run counts. A run that the store has not
// recorded is an error, because another host repeats it. Recording a run may take one second past the deadline of ctx.
func RunOnce(
	ctx context.Context, client *clientv3.Client, name string, scheduled time.Time, f func(context.Context, fence.Token) error,
) (ran bool, err error) {
	return Locker{}.RunOnce(ctx, client, name, scheduled, f)
}
