package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

func TestCloseRevokesAndEndsEverything(t *testing.T) {
	f := newFixture(t)
	m := f.mutex(f.session, "one")
	holder := f.lock(m)
	for range 2 {
		if err := f.session.Close(); err != nil {
			t.Fatal(err)
		}
	}
	for _, ctx := range []context.Context{f.session.Context(), holder.Context()} {
		if cause := context.Cause(ctx); !errors.Is(cause, ErrLost) || !errors.Is(cause, ErrSessionClosed) {
			t.Errorf("the context ended with %v, want ErrSessionClosed", cause)
		}
	}
	if keys := f.queue(m); len(keys) != 0 {
		t.Errorf("Close left keys in the queue: %v", keys)
	}
	if err := holder.Unlock(t.Context()); !errors.Is(err, ErrLost) {
		t.Errorf("Unlock: %v", err)
	}
	if _, err := m.Lock(t.Context()); !errors.Is(err, ErrSessionClosed) {
		t.Errorf("Lock of a closed session: %v", err)
	}
	if _, err := f.client.KeepAliveOnce(t.Context(), f.session.Lease()); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		t.Errorf("KeepAliveOnce after Close: %v, want ErrLeaseNotFound", err)
	}
}

func TestRevokedLeaseEndsTheSession(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	s := openSession(t, f.client, 3)
	if _, err := f.client.Revoke(t.Context(), s.Lease()); err != nil {
		t.Fatal(err)
	}
	<-s.Context().Done()
	if err := s.Valid(); !errors.Is(err, ErrLeaseGone) {
		t.Errorf("Valid without a lease: %v, want ErrLeaseGone", err)
	}
}

// A session survives if all connections break for less time than its validity.
func TestSessionSurvivesBrokenConnections(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	proxy := newProxy(t, startServer(t))
	s := openSession(t, dial(t, proxy.endpoint()), 3)
	for range 3 {
		proxy.reset()
		f.awaitRenewals(s, 1)
	}
	f.lock(f.mutex(s, "one"))
}

// The first request of each kind reaches a member that hangs. NewSession repeats its requests.
func TestSessionBeginsBesideASilentMember(t *testing.T) {
	var asked sync.Map
	silent := func(method string) bool {
		_, again := asked.LoadOrStore(method[strings.LastIndexByte(method, '/')+1:], true)
		return !again
	}
	unary := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if silent(method) {
			<-ctx.Done()
			return status.FromContextError(ctx.Err()).Err()
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	stream := func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := streamer(ctx, desc, cc, method, opts...)
		if err != nil || !silent(method) {
			return stream, err
		}
		return &alteredStream{stream, func(any, error) error {
			<-ctx.Done()
			return status.FromContextError(ctx.Err()).Err()
		}}, nil
	}
	asked.Store("LeaseRevoke", true)  // the session's last request is answered
	asked.Store("Authenticate", true) // clientv3.New does not repeat the login
	c := dial(t, startServer(t), grpc.WithChainUnaryInterceptor(unary), grpc.WithChainStreamInterceptor(stream))
	asked.Delete("Authenticate")
	o := &SessionOptions{TTLSeconds: 1} // so that it repeats requests soon
	if err := Run(t.Context(), c, o, func(context.Context, *Session) error { return nil }); err != nil {
		t.Fatal(err)
	}
	left := openSession(t, dial(t, startServer(t)), 60)
	left.Detach()
	s, err := ResumeSession(t.Context(), c, left.Lease(), o)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	for _, method := range []string{"Range", "LeaseGrant", "LeaseKeepAlive"} {
		if _, ok := asked.Load(method); !ok {
			t.Errorf("the session did not call %s", method)
		}
	}
}

// The error says why there is no connection to the store, not only that the deadline passed.
func TestErrorsSayWhyThereIsNoConnection(t *testing.T) {
	t.Parallel()
	proxy := newProxy(t, startServer(t))
	c := dial(t, proxy.endpoint())
	s := openSession(t, c, 60)
	proxy.Close()
	soon := func() context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		t.Cleanup(cancel)
		return ctx
	}
	for what, err := range map[string]error{
		"a session": second(NewSession(soon(), c, nil)),
		"a lock":    second(NewMutex(s, "one", nil).Lock(soon())),
		"a barrier": NewBarrier(s, "one", nil).Wait(soon()),
	} {
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "connection refused") {
			t.Errorf("%s: the error does not say that the connection was refused: %v", what, err)
		}
	}
	s.Detach()
}

// The end of a lease deletes its keys before the next keepalive. The reason is still the lease, for holders and waiters.
func TestLossByTheLeaseNamesTheLease(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ending, ctx := openSession(f.T, f.client, 60), f.Context()
		hold, slot := f.lock(f.mutex(ending, "one")), f.mustHold(f.semaphore(ending, 1).Acquire(ctx, 1))
		leadership := f.campaign(f.election(ending), "v")
		f.lock(f.mutex(f.session, "two"))
		waiting := f.lockLater(ctx, f.mutex(ending, "two"))
		f.awaitQueue(f.mutex(ending, "two"), 2)
		waitingSlot := f.later(acquire(f.semaphore(ending, 1), 1))
		f.awaitWaiting(f.semaphore(ending, 1), 1)
		if _, err := f.client.Revoke(ctx, ending.Lease()); err != nil {
			f.Fatal(err)
		}
		for what, held := range map[string]context.Context{"lock": hold.Context(), "semaphore": slot.Context(), "election": leadership.Context()} {
			if <-held.Done(); !errors.Is(context.Cause(held), ErrLeaseGone) {
				f.Errorf("%s: lost with %v, want ErrLeaseGone", what, context.Cause(held))
			}
		}
		for what, waiter := range map[string]<-chan outcome{"lock": waiting, "semaphore": waitingSlot} {
			if o := <-waiter; !errors.Is(o.err, ErrLeaseGone) {
				f.Errorf("a waiter for a %s got %v, want ErrLeaseGone", what, o.err)
			}
		}
	})
}

// Thousands of goroutines lock at the same moment. Their requests wait in the session, so that its renewals do not.
func TestCrowdOfCallersSendsFewRequests(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		var now, most atomic.Int64
		client := dial(f.T, f.client.Endpoints()[0], grpc.WithChainUnaryInterceptor(
			func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				if txn := transactionOf(req); txn != nil && isWrite(txn) {
					flying := now.Add(1)
					defer now.Add(-1)
					for before := most.Load(); flying > before && !most.CompareAndSwap(before, flying); before = most.Load() {
					}
				}
				return invoke(ctx, method, req, reply, cc, opts...)
			}))
		s := openSession(f.T, client, 60)
		var callers sync.WaitGroup
		for i := range 10 * maxRequests {
			callers.Go(func() {
				if _, err := f.mutex(s, fmt.Sprint(i)).Lock(f.Context()); err != nil {
					f.Error(err)
				}
			})
		}
		callers.Wait()
		if most.Load() > maxRequests {
			f.Errorf("%d requests were in flight, want at most %d", most.Load(), maxRequests)
		}
	})
}
