package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/tasks"
	"github.com/coordd/coordd/recipes/internal/watch"
)

// Session is for a program that needs more than the five calls: it opens one, and passes it to [NewMutex] and the other
// recipes. It is a lease that the library renews, and everything that is held with it ends with it. One session is enough for
// a program, and it is safe for concurrent use.
//
// A session ends once: by Close or Detach, if the store does not answer for one TTL, or when the store has lost the lease or
// changed its epoch. Then you need a new one, which [Run] and [SessionProvider] open for you.
//
// Its validity is counted on the local clock, from the moment when the last confirmed renewal was sent. So it always ends
// before the store can grant what it holds to another session.
type Session struct {
	client  *clientv3.Client
	leases  pb.LeaseClient
	options SessionOptions
	host    string
	now     func() time.Duration

	// These are unchanged once the session is open.
	kind       leaseKind
	lease      clientv3.LeaseID
	delayLease clientv3.LeaseID // outlives lease by the lock delay; NoLease without one
	ttl        time.Duration    // as granted; before that, as requested
	epoch      sessionEpoch

	mu       sync.Mutex   // orders the end of the session with renewals
	deadline atomic.Int64 // the end of validity, on the clock now; written under mu, and read without it
	renewals renewals     // owned by ResumeSession, then by keepAlive

	ctx     context.Context
	cancel  context.CancelCauseFunc
	tasks   *tasks.Group
	store   *requester
	watches *watch.Streams

	state    sync.Map // of recipes: see stateOf
	cleanups sync.Map // of recipes: each value is a func(context.Context) that Close calls before it revokes the lease

	close    sync.Once
	closeErr error
}

// stateOf returns the session's one value of type T, which begins as the zero value. That is where a recipe keeps what it must
// remember from one call to the next. The session knows none of these types.
func stateOf[T any](s *Session) *T {
	key := (*T)(nil)
	state, ok := s.state.Load(key)
	if !ok {
		state, _ = s.state.LoadOrStore(key, new(T))
	}
	return state.(*T)
}

// Context ends with the session; its cause is then a *LostError, also after Close. A timer on the local clock ends it,
// so a process that did not run can see the end late: Valid is exact.
func (s *Session) Context() context.Context { return s.ctx }

// Lease returns the session's lease. The store deletes keys put with it after the session has ended.
func (s *Session) Lease() clientv3.LeaseID { return s.lease }

// Valid returns nil while the store cannot have expired the lease, by the local clock and MaxDrift, and a *LostError
// from then on. It does no I/O.
func (s *Session) Valid() error {
	if s.ctx.Err() == nil && int64(s.now()) < s.deadline.Load() {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expireIfDue()
	return context.Cause(s.ctx)
}

// Remaining returns the time until the session's validity ends, by the local clock; 0 once it has ended. Renewals
// extend it.
func (s *Session) Remaining() time.Duration {
	if s.Valid() != nil {
		return 0
	}
	return s.remaining()
}

// put returns the put of a key that ends with the session.
func (s *Session) put(key, value string) clientv3.Op {
	return clientv3.OpPut(key, value, clientv3.WithLease(s.lease))
}

// putDelayed is put for a key to which the session's lock delay applies.
func (s *Session) putDelayed(key, value string) []clientv3.Op {
	if s.delayLease == clientv3.NoLease {
		return []clientv3.Op{s.put(key, value)}
	}
	return []clientv3.Op{s.put(key, value), clientv3.OpPut(key+keys.DelaySuffix, value, clientv3.WithLease(s.delayLease))}
}

// pollThenFollow is watch.Streams.Follow for a caller that often need not wait. If the first poll ends the wait, it opens no watch.
func (s *Session) pollThenFollow(ctx context.Context, key string, poll watch.Poll, apply watch.Apply, opts ...clientv3.OpOption) error {
	polled, done, err := poll(ctx)
	if done || err != nil {
		return err
	}

	if !s.store.isCoordd.Load() {
		return s.watches.Follow(ctx, key, poll, apply, opts...)
	}
	return s.watches.FollowSince(ctx, polled, key, poll, apply, opts...)
}

// Close ends the session and everything held with it. It waits for the session's goroutines, gives back the items of
// interrupted consumers, and tries for up to ten seconds to revoke the lease. An error means that the revocation was
// not confirmed, and the lease lasts for up to its TTL. Further calls, and calls after Detach, return the
// first result.
func (s *Session) Close() error { return s.closeWithin(context.Background()) }

// Shutdown is Close for a caller with a deadline: once ctx has ended, it waits only one more second for the store.
func (s *Session) Shutdown(ctx context.Context) error {
	ctx, cancel := contexts.ForCleanup(ctx)
	defer cancel()
	return s.closeWithin(ctx)
}

// Detach ends the session in this process. The lease, with everything held, lasts until its TTL ends or ResumeHold
// takes it over.
func (s *Session) Detach() { s.close.Do(s.stop) }

// end ends the session with the given reason, unless it has already ended.
func (s *Session) end(why error) {
	s.cancel(&LostError{What: fmt.Sprintf("session %016x", int64(s.lease)), Err: why})
}

// closeWithin is Close that waits for the store only until ctx ends.
func (s *Session) closeWithin(ctx context.Context) error {
	s.close.Do(func() {
		s.stop()
		if !s.kind.ownsLease() {
			return
		}

		// The lease soon expires by itself, but even then the revocation gets one try.
		ctx, cancel := context.WithTimeout(ctx, max(s.store.timeout(), min(s.remaining(), contexts.ReleaseTimeout)))
		defer cancel()
		for _, cleanup := range s.cleanups.Range {
			cleanup.(func(context.Context))(ctx)
		}
		s.closeErr = errors.Join(s.revoke(ctx, s.lease), s.revoke(ctx, s.delayLease))
	})
	return s.closeErr
}

// stop ends the session and waits for its goroutines.
func (s *Session) stop() {
	s.mu.Lock()
	s.end(ErrSessionClosed)
	s.mu.Unlock()
	s.tasks.Wait()
}

// revoke ends a lease. It is no error if the store does not know it.
func (s *Session) revoke(ctx context.Context, lease clientv3.LeaseID) error {
	if lease == clientv3.NoLease {
		return nil
	}

	err := s.store.repeatWhileAway(ctx, func(ctx context.Context) error {
		_, err := hedge(ctx, s.store, always, func(ctx context.Context, _ bool) (*pb.LeaseRevokeResponse, error) {
			resp, err := s.leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: int64(lease)})
			return resp, clientv3.ContextError(ctx, err)
		})
		return err
	})
	if err == nil || storeerr.Is(err, rpctypes.ErrLeaseNotFound) {
		return nil
	}

	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		err = context.Cause(ctx) // such as the timeout of contexts.ForCleanup
	}
	return fmt.Errorf("recipes: revoke lease %016x: %w", int64(lease), err)
}
