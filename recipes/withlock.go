package recipes

import (
	"context"
	"errors"
	"log/slog"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/retry"
)

// WithLock waits for the lock with this name, calls f once, and releases the lock. It waits through outages of the store
// until ctx ends. The context of f carries the token, and ends with ctx and when the lock is lost. If the store stops
// answering, it ends a second before another client can get the lock.
//
// The error joins that of f with an unconfirmed release, or with ErrLost if the lock has not lasted until f returned.
// Outages and the warnings of SessionOptions.Warn are logged with [slog.Default].
//
// Each call has a session of its own, with the default TTL. For other options, or to share one session among many
// calls, use [NewSessionProvider] and [Mutex.WithHold].
func WithLock(ctx context.Context, client *clientv3.Client, name string, f func(context.Context, fence.Token) error) error {
	return holdOnce(ctx, client, lockAcquirer(name), passToken(f))
}

// WithSemaphore is [WithLock] for one slot of a semaphore. limit is stored if the semaphore has none yet.
func WithSemaphore(ctx context.Context, client *clientv3.Client, name string, limit int64, f func(context.Context, fence.Token) error) error {
	acquire := func(ctx context.Context, s *Session) (*Hold, error) {
		return NewSemaphore(s, name, &SemaphoreOptions{Limit: limit}).Acquire(ctx, 1)
	}
	return holdOnce(ctx, client, acquire, passToken(f))
}

// Lead is [WithLock] for one term as the leader of an election. Others read value, such as an address, with [Leader].
// To campaign again after each term, call Lead in a loop.
func Lead(ctx context.Context, client *clientv3.Client, name, value string, f func(context.Context, fence.Token) error) error {
	campaign := func(ctx context.Context, s *Session) (*Hold, error) {
		leadership, err := NewElection(s, name, nil).Campaign(ctx, value)
		if err != nil {
			return nil, err
		}
		return leadership.Hold(), nil
	}
	return holdOnce(ctx, client, campaign, passToken(f))
}

// Leader returns the value of the leader of an election, or ErrNoLeader.
func Leader(ctx context.Context, client *clientv3.Client, name string) (string, error) {
	s := AttachSession(ctx, client, clientv3.NoLease)
	defer s.Close()
	state, err := NewElection(s, name, nil).Leader(ctx)
	return string(state.KV.GetValue()), err
}

// RunOnce is [WithLock] for a job that every host starts. It calls f unless the job has run for the scheduled time or a
// later one, and reports whether it did. [Mutex.RunOnce] says when a run counts.
func RunOnce(
	ctx context.Context, client *clientv3.Client, name string, scheduled time.Time, f func(context.Context, fence.Token) error,
) (ran bool, err error) {
	err = holdOnce(ctx, client, lockAcquirer(name), func(ctx context.Context, h *Hold) (err error) {
		ran, err = h.RunOnce(ctx, scheduled, 0, func(ctx context.Context) error { return f(ctx, h.Token()) })
		return err
	})
	return ran, err
}

// acquirer waits for a hold.
type acquirer func(context.Context, *Session) (*Hold, error)

// lockAcquirer acquires a lock in the same layouts as coordctl and the other libraries.
func lockAcquirer(name string) acquirer {
	return func(ctx context.Context, s *Session) (*Hold, error) {
		return InPermittedLayout(func(layout Layout) (*Hold, error) {
			return NewMutex(s, name, layout.Mutex(MutexOptions{})).Lock(ctx)
		}, LayoutOwn)
	}
}

// holdOnce calls f with a hold. After each outage it waits for the hold again, with a new session, unless f has begun.
func holdOnce(ctx context.Context, client *clientv3.Client, acquire acquirer, f func(context.Context, *Hold) error) error {
	begun, abandoned := false, clientv3.NoLease
	work := carryToken(func(ctx context.Context, h *Hold) error {
		begun = true
		return f(ctx, h)
	})
	try := func() error {
		s, err := NewSession(ctx, client, holdOnceOptions(ctx))
		if err != nil {
			return err
		}
		defer s.Close() // do reports a release that is not confirmed
		// After an outage, each lease has its whole TTL again. So the last try may still be ahead in the queue.
		_ = s.revoke(ctx, abandoned) // if this fails, the lease expires
		abandoned = s.lease
		return do(ctx, func(ctx context.Context) (*Hold, error) { return acquire(ctx, s) }, work)
	}
	for {
		err := try()
		if begun || ctx.Err() != nil || !IsOutage(err) {
			return err
		}
		if !retry.Sleep(ctx, restartDelay) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// holdOnceOptions returns the options of a session that logs its warnings, and why it waits for the store.
func holdOnceOptions(ctx context.Context) *SessionOptions {
	return &SessionOptions{
		GracePeriod: time.Second,
		Warn:        func(warning error) { slog.WarnContext(ctx, warning.Error()) },
		Notify: func(e Event) {
			if e.State == Unavailable && ctx.Err() == nil {
				slog.WarnContext(ctx, "recipes: waiting for the store", "error", e.Err)
			}
		},
	}
}
