package recipes

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/client/v3/namespace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// aside returns a fixture with its own client, whose calls go through intercept.
func (f *fixture) aside(intercept grpc.UnaryClientInterceptor) *fixture {
	f.Helper()
	away := *f
	away.client = dial(f.T, f.client.Endpoints()[0], grpc.WithChainUnaryInterceptor(intercept))
	away.session = openSession(f.T, away.client, 60)
	away.session.awaitStore(f.T)
	return &away
}

// The keys of a client in a namespace differ from those on its connection, so it uses no turns.
func TestTurnsInANamespace(t *testing.T) {
	f := newFixture(t)
	within := "/within" + f.options.Prefix
	contender := func() *Session {
		c := dial(t, f.client.Endpoints()[0])
		c.KV, c.Watcher = namespace.NewKV(c.KV, within), namespace.NewWatcher(c.Watcher, within)
		s := openSession(t, c, 60)
		s.awaitStore(t)
		return s
	}
	a, b := f.mutex(contender(), "one"), f.mutex(contender(), "one")
	held := f.lock(a)
	for range 3 {
		later := f.lockLater(t.Context(), b)
		f.awaitKeys(within+b.path+keys.QueueDir, 2)
		f.unlock(held)
		held, a, b = f.await(later), b, a
	}
	f.unlock(held)
	f.empty(a.path, keys.QueueDir)
}

// During an upgrade of a cluster, only some of its members report turns.
func TestMemberWithoutTurns(t *testing.T) {
	f := newFixture(t)
	var changed atomic.Bool
	away := f.aside(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if changed.Load() && strings.HasPrefix(method, "/coord.v1.") {
			return status.Error(codes.Unimplemented, "unknown service")
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	})
	changed.Store(true)
	held := f.lock(f.mutex(f.session, "one"))
	later := away.lockLater(t.Context(), away.mutex(away.session, "one"))
	f.awaitQueue(f.mutex(f.session, "one"), 2)
	f.unlock(held)
	away.unlock(away.await(later))
}

// Once the session knows that the store reports turns, a waiter needs one call.
func TestWaiterTakesOneCall(t *testing.T) {
	if coorddIsEtcd() {
		testenv.Skip(t, "etcd does not report turns")
	}
	f := newFixture(t)
	var calls []string
	away := f.aside(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		calls = append(calls, method)
		return invoke(ctx, method, req, reply, cc, opts...)
	})
	held := f.lock(f.mutex(f.session, "one"))
	calls = nil
	later := away.lockLater(t.Context(), away.mutex(away.session, "one"))
	f.awaitQueue(f.mutex(f.session, "one"), 2)
	f.unlock(held)
	h := away.await(later)
	if len(calls) != 1 || calls[0] != coordv1.Turns_Enter_FullMethodName {
		t.Errorf("Lock made the calls %q, want one Enter", calls)
	}
	if granted := h.Header().GetRevision(); granted <= h.Token().Revision() {
		t.Errorf("the lock was granted at revision %d, want above the enqueue at %d", granted, h.Token().Revision())
	}
	if order, err := held.Token().Compare(h.Token()); err != nil || order >= 0 {
		t.Errorf("token %s does not follow %s: %v", h.Token(), held.Token(), err)
	}
	away.unlock(h)
}

// With its second key, a waiter enters the queue, waits for its turn instead of watching, and reads both queues.
func TestDefaultWaiterAsksForItsTurn(t *testing.T) {
	if coorddIsEtcd() {
		testenv.Skip(t, "etcd does not report turns")
	}
	f := newFixture(t)
	var turns atomic.Int32
	away := f.aside(func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if method == coordv1.Turns_Enter_FullMethodName {
			turns.Add(1)
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	})
	m := NewMutex(f.session, f.ownName(), nil)
	held := f.lock(m)
	later := away.lockLater(t.Context(), NewMutex(away.session, f.ownName(), nil))
	f.awaitQueue(m, 2)

	f.unlock(held)
	away.unlock(away.await(later))
	if turns.Load() != 1 {
		t.Errorf("the waiter has asked %d times for its turn, want once", turns.Load())
	}
}
