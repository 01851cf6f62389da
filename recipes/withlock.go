package recipes

import (
	"context"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
)

// WithLock waits for the lock with this name, calls f once, and releases the lock. It waits through outages of the store
// until ctx ends. The context of f carries the token, and ends with ctx and when the lock is lost. If the store stops
// answering, it ends a second before another client can get the lock. Closing the client counts as the end of ctx.
//
// The error joins that of f with an unconfirmed release, or with ErrLost if the lock has not lasted until f returned.
// Outages and the warnings of SessionOptions.Warn are logged with [log/slog.Default].
//
// Concurrent calls with one client share sessions with the default TTL, and queue inside the process. For other
// options, use [NewSessionProvider] and [Mutex.WithHold].
func WithLock(ctx context.Context, client *clientv3.Client, name string, f func(context.Context, fence.Token) error) error {
	return holdOnce(ctx, client, target{lockKind, name}, lockAcquirer(name), passToken(f))
}

// WithSemaphore is [WithLock] for one slot of a semaphore. limit is stored if the semaphore has none yet.
func WithSemaphore(ctx context.Context, client *clientv3.Client, name string, limit int64, f func(context.Context, fence.Token) error) error {
	acquire := func(ctx context.Context, s *Session) (*Hold, error) {
		return NewSemaphore(s, name, &SemaphoreOptions{Limit: limit}).Acquire(ctx, 1)
	}
	return holdOnce(ctx, client, target{semaphoreKind, name}, acquire, passToken(f))
}

// Lead is [WithLock] for one term as the leader of an election. Others read value, such as an address, with [Leader].
// To campaign again after each term, call Lead in a loop.
func Lead(ctx context.Context, client *clientv3.Client, name, value string, f func(context.Context, fence.Token) error) error {
	election := target{electionKind, name}
	campaign := func(ctx context.Context, s *Session) (*Hold, error) {
		switch enclosing, err := s.nestedOn(ctx, election.isHeldBy); {
		case err != nil:
			return nil, err
		case len(enclosing) > 0:
			return nil, ErrAlreadyHeld
		}
		leadership, err := NewElection(s, name, nil).Campaign(ctx, value)
		if err != nil {
			return nil, err
		}
		return leadership.Hold(), nil
	}
	return holdOnce(ctx, client, election, campaign, passToken(f))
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
	err = holdOnce(ctx, client, target{lockKind, name}, lockAcquirer(name), func(ctx context.Context, h *Hold) (err error) {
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

// holdOnce calls f with a hold.
func holdOnce(ctx context.Context, client *clientv3.Client, t target, acquire acquirer, f func(context.Context, *Hold) error) error {
	if client == nil {
		return errNoClient
	}
	ctx, stop := join(ctx, client.Ctx())
	defer stop()
	shared := callerGroups.join(client, newCallerGroup)
	defer func() {
		if last := callerGroups.leave(client); last {
			shared.close()
		}
	}()
	return do(ctx, func(ctx context.Context) (*Hold, error) { return shared.acquire(ctx, t, acquire) }, carryToken(f))
}
