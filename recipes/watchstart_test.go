package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/keys"
)

func TestSessionKnowsItsStore(t *testing.T) {
	for _, header := range []metadata.MD{nil, metadata.Pairs(coordv1.ServerHeader, "")} {
		f := newFixture(t)
		s := f.openWatching(dial(t, f.client.Endpoints()[0]), header)
		if s.store.isCoordd.Load() != (header != nil) {
			t.Errorf("with the header %v, the session's onCoordd is %t", header, s.store.isCoordd.Load())
		}
	}
}

// openWatching returns a session that waits with watches. It gets the given header from any store.
func (f *fixture) openWatching(c *clientv3.Client, header metadata.MD) *Session {
	f.Helper()
	leases := headerLeases{clientv3.RetryLeaseClient(c), header, make(chan struct{}, 1)}
	s, err := NewSession(f.Context(), c, &SessionOptions{TTLSeconds: 60, Leases: leases})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { s.Close() })
	<-leases.known
	s.store.translatesKeys = true // so the session uses no turns
	return s
}

// headerLeases replaces the header of keepalive streams.
type headerLeases struct {
	pb.LeaseClient
	header metadata.MD
	known  chan struct{} // receives a value once the session has the header
}

func (l headerLeases) LeaseKeepAlive(ctx context.Context, opts ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	stream, err := l.LeaseClient.LeaseKeepAlive(ctx, opts...)
	return headerStream{stream, l}, err
}

type headerStream struct {
	pb.Lease_LeaseKeepAliveClient
	leases headerLeases
}

func (s headerStream) Header() (metadata.MD, error) { return s.leases.header, nil }

func (s headerStream) Recv() (*pb.LeaseKeepAliveResponse, error) {
	offer(s.leases.known)
	return s.Lease_LeaseKeepAliveClient.Recv()
}

// A release between entering the queue and watching the entry ahead is not missed, whether or not the session takes the
// store for coordd. On coordd, the waiter reads once, to see that it is first.
func TestReleaseBeforeTheWatchIsSeen(t *testing.T) {
	for _, header := range []metadata.MD{nil, metadata.Pairs(coordv1.ServerHeader, "")} {
		onEachStore(t, func(f *fixture) {
			away, bill, gate := *f, &callCounts{}, newWatchGate()
			away.client = dial(f.T, f.client.Endpoints()[0], append(bill.options(), gate.option())...)
			away.session = f.openWatching(away.client, header)
			<-gate.passed // the watch of the epoch
			held := f.lock(f.mutex(f.session, "one"))
			gate.shut()
			m := away.mutex(away.session, "one")
			later := away.lockLater(context.WithValue(f.Context(), callers{}, true), m)
			f.awaitQueue(m, 2)
			<-gate.reached
			f.unlock(held)
			gate.open()
			h := away.await(later)
			if _, reads := bill.take(); header != nil && reads != 1 {
				f.Errorf("the waiter read the store %d times on coordd, want 1", reads)
			}
			away.unlock(h)
		})
	}
}

// A waiter whose key is deleted before it watches learns that it has lost its place.
func TestWaiterDeletedBeforeTheWatch(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		away, gate := *f, newWatchGate()
		away.client = dial(f.T, f.client.Endpoints()[0], gate.option())
		away.session = f.openWatching(away.client, metadata.Pairs(coordv1.ServerHeader, ""))
		<-gate.passed
		held := f.lock(f.mutex(f.session, "one"))
		gate.shut()
		m := away.mutex(away.session, "one")
		later := away.lockLater(f.Context(), m)
		keys := f.awaitQueue(m, 2)
		<-gate.reached
		if _, err := f.client.Delete(f.Context(), keys[1]); err != nil {
			f.Fatal(err)
		}
		gate.open()
		if o := <-later; o.hold != nil {
			f.Error("a waiter whose key was deleted has the lock")
		}
		f.unlock(held)
	})
}

// In a long line, a waiter does not watch its own key at once. It still sees the loss of its position.
func TestWaiterDeletedInALongQueue(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		m := f.mutex(f.session, "one")
		var others []clientv3.Op
		for i := range shortQueue + 1 {
			others = append(others, clientv3.OpPut(fmt.Sprintf("%s%s%02d", m.path, keys.WritersDir, i), ""))
		}
		if _, err := f.client.Txn(f.Context()).Then(others...).Commit(); err != nil {
			f.Fatal(err)
		}
		later := f.lockLater(f.Context(), m)
		keys := f.awaitQueue(m, shortQueue+2)
		if _, err := f.client.Delete(f.Context(), keys[shortQueue+1]); err != nil {
			f.Fatal(err)
		}
		if o := <-later; !errors.Is(o.err, ErrKeyDeleted) {
			f.Errorf("a waiter whose key was deleted got %v, %v", o.hold, o.err)
		}
	})
}

// watchGate delays requests for watches while it is closed.
type watchGate struct {
	reached, passed chan struct{} // a request is at the gate, has passed it; both have room for one value

	mu     sync.Mutex
	closed chan struct{} // nil while open
}

func newWatchGate() *watchGate {
	return &watchGate{reached: make(chan struct{}, 1), passed: make(chan struct{}, 1)}
}

func (g *watchGate) shut() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = make(chan struct{})
}

func (g *watchGate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	close(g.closed)
	g.closed = nil
}

func (g *watchGate) pass() {
	g.mu.Lock()
	closed := g.closed
	g.mu.Unlock()
	if closed != nil {
		offer(g.reached)
		<-closed
	}
	offer(g.passed)
}

func offer(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (g *watchGate) option() grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		stream, err := streamer(ctx, desc, cc, method, opts...)
		if err == nil && strings.HasSuffix(method, "/Watch") {
			stream = gatedStream{stream, g}
		}
		return stream, err
	})
}

type gatedStream struct {
	grpc.ClientStream
	gate *watchGate
}

func (s gatedStream) SendMsg(m any) error {
	if m.(*pb.WatchRequest).GetCreateRequest() != nil {
		s.gate.pass()
	}
	return s.ClientStream.SendMsg(m)
}
