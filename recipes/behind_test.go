package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/coordd/coordd/e2e/cluster"
)

// These tests check single rules about members that are degraded, on the real stores.

func TestOldDeletionEndsNoHold(t *testing.T) {
	f := newFixture(t)
	h := f.lock(f.mutex(f.session, "one"))
	watch := &ownWatch{entry: h.entry, key: h.entry.key}
	old := &mvccpb.KeyValue{Key: []byte(watch.key), ModRevision: h.entry.revision - 1}
	if watch.handle(clientv3.WatchResponse{Events: []*clientv3.Event{{Type: mvccpb.Event_DELETE, Kv: old}}}) != nil {
		t.Error("a hold believes a deletion that is older than its key")
	}
}

// etcd answers a transaction from the member's own state unless an operation of either branch is linearizable.
func TestVerifyHasALinearizableRead(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	h := f.lock(f.mutex(f.session, "one"))
	var sent sync.Once
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		sent.Do(func() {
			linearizable := func(op *pb.RequestOp) bool { return !op.GetRequestRange().GetSerializable() }
			if !slices.ContainsFunc(slices.Concat(req.Success, req.Failure), linearizable) {
				t.Errorf("Verify sent %v", req)
			}
		})
		return send(ctx)
	})
	if err := h.Verify(t.Context()); err != nil {
		t.Error(err)
	}
}

// formerLeader answers keepalives as an etcd leader that has not heard of its successor.
type formerLeader struct {
	pb.LeaseClient
	pb.Lease_LeaseKeepAliveClient
	ttlSeconds int64
}

func (l formerLeader) LeaseKeepAlive(context.Context, ...grpc.CallOption) (pb.Lease_LeaseKeepAliveClient, error) {
	return l, nil
}
func (formerLeader) Send(*pb.LeaseKeepAliveRequest) error { return nil }
func (formerLeader) Header() (metadata.MD, error)         { return nil, nil }
func (l formerLeader) Recv() (*pb.LeaseKeepAliveResponse, error) {
	return &pb.LeaseKeepAliveResponse{Header: &pb.ResponseHeader{RaftTerm: 1}, TTL: l.ttlSeconds}, nil
}

func TestFormerLeaderNeitherRenewsNorEndsALease(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		for _, ttlSeconds := range []int64{60, 0} {
			s, err := prepareSession(f.client, &SessionOptions{Leases: formerLeader{ttlSeconds: ttlSeconds}}, localClock())
			if err != nil {
				f.Fatal(err)
			}
			if _, err := s.renewLease(f.Context(), f.session.lease); !errors.Is(err, rpctypes.ErrLeaderChanged) {
				f.Errorf("an answer of term 1 with a TTL of %d s: %v, want that the leader has changed", ttlSeconds, err)
			}
			s.Detach()
		}
	})
}

// withThreeEndpoints returns a client that reaches the store by three proxies, once it uses all of them.
func (f *fixture) withThreeEndpoints(opts ...grpc.DialOption) (*clientv3.Client, *tcpProxy) {
	f.Helper()
	endpoint := f.client.Endpoints()[0]
	config, first := cluster.Config(endpoint), newProxy(f.T, endpoint)
	config.Endpoints = []string{first.endpoint(), newProxy(f.T, endpoint).endpoint(), newProxy(f.T, endpoint).endpoint()}
	config.DialOptions = opts
	c, err := clientv3.New(config)
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { c.Close() })
	for used := map[string]bool{}; len(used) < len(config.Endpoints); {
		var to peer.Peer
		if _, err := clientv3.RetryKVClient(c).Range(f.Context(), &pb.RangeRequest{Key: []byte("/")}, grpc.Peer(&to)); err != nil {
			f.Fatal(err)
		}
		used[to.Addr.String()] = true
	}
	return c, first
}

// No stream of keepalives is ever answered. The renewal succeeds by a further call.
func TestRenewalLeavesASilentStream(t *testing.T) {
	t.Parallel()
	deaf := grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		if strings.HasSuffix(method, "/LeaseKeepAlive") {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return streamer(ctx, desc, cc, method, opts...)
	})
	onEachStore(t, func(f *fixture) {
		c, _ := f.withThreeEndpoints(deaf)
		ctx, cancel := context.WithTimeout(f.Context(), time.Minute)
		defer cancel()
		s, err := ResumeSession(ctx, c, f.session.Lease(), nil)
		if err != nil {
			f.Fatal(err)
		}
		s.Detach()
	})
}

// One endpoint of three freezes while jobs run. Each run is recorded and each lock released.
func TestJobsFinishBesideAFrozenMember(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(f *fixture) {
		c, frozen := f.withThreeEndpoints()
		s, due := openSession(f.T, c, 60), time.Now()
		var running sync.WaitGroup
		var jobs []<-chan error
		finish := make(chan struct{})
		for i := range 9 {
			running.Add(1)
			jobs = append(jobs, later(func() error {
				return second(f.mutex(s, fmt.Sprint(i)).RunOnce(f.Context(), due, func(context.Context, *Hold) error {
					running.Done()
					<-finish
					return nil
				}))
			}))
		}
		running.Wait()
		frozen.partition(true)
		close(finish)
		for i, job := range jobs {
			if err := <-job; err != nil {
				f.Error(err)
			}
			ran, err := f.mutex(f.session, fmt.Sprint(i)).RunOnce(f.Context(), due, func(context.Context, *Hold) error { return nil })
			if ran || err != nil {
				f.Errorf("on another host, RunOnce = %t, %v", ran, err)
			}
		}
		if err := s.Close(); err != nil {
			f.Error(err)
		}
	})
}

// A member without a leader has changed nothing, so the attempt needs no mark, however long that member stays cut off.
func TestMemberWithoutALeaderLeavesNoTombstone(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	faults.set(func(ctx context.Context, _ *pb.TxnRequest, _ func(context.Context) error) error {
		if md, _ := metadata.FromOutgoingContext(ctx); len(md.Get(rpctypes.MetadataRequireLeaderKey)) == 0 {
			t.Error("the request would wait at a member without a leader")
		}
		faults.set(nil)
		return rpctypes.ErrGRPCNoLeader
	})
	m := f.mutex(f.session, "one")
	f.unlock(f.lock(m))
	f.empty(m.path, "/")
}

// Tools.Break takes three requests, so with three endpoints one of them always reaches the member that is frozen.
func TestBreakBesideAFrozenMember(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	c, frozen := f.withThreeEndpoints()
	m := f.mutex(f.session, "one")
	h, operator := f.lock(m), openSession(t, c, 3)
	places, err := m.Places(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	frozen.partition(true)
	defer frozen.partition(false)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := operator.Break(ctx, places[0], "it hangs"); err != nil {
		t.Error(err)
	}
	if err := h.Verify(ctx); !errors.Is(err, ErrLost) {
		t.Errorf("Verify of the broken hold: %v", err)
	}
}

// The removal of a lock that was lost before says so, even if it cannot tell which of its tries has found the key gone.
func TestUnlockReportsAnEarlierLoss(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	h := f.lock(f.mutex(f.session, "one"))
	if _, err := f.client.Delete(t.Context(), h.Key()); err != nil {
		t.Fatal(err)
	}
	<-h.Context().Done()
	f.holdBack(&faults, isRemoval)
	if err := h.Unlock(t.Context()); !errors.Is(err, ErrLost) {
		t.Errorf("Unlock: %v, want the loss", err)
	}
}

// The first creation is never answered. The second one does not wait for its timeout.
func TestCreationLeavesASilentMember(t *testing.T) {
	t.Parallel()
	var faults faults
	f := newFixture(t)
	client, _ := f.withThreeEndpoints(faults.option())
	m := f.mutex(openSession(t, client, 60), "one")
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if isEnqueue(req) {
			faults.set(nil)
			<-ctx.Done()
		}
		return send(ctx)
	})
	if hold := f.mustHold(m.TryLock(t.Context())); hold.entry.canceledEarly.Load() == 0 {
		t.Error("the creation has waited for its timeout")
	}
}

// Between two tries of a request, other requests of the client bring the round robin back to the frozen member. The interceptor
// plays the three members for the requests of this test.
func TestTriesDoNotStayAtOneMember(t *testing.T) {
	type played struct{}
	const members, frozen, enough = 3, 0, 5
	turn := 0
	c, _ := newFixture(t).withThreeEndpoints(grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if ctx.Value(played{}) == nil {
				return invoke(ctx, method, req, reply, cc, opts...)
			}
			member := turn % members
			turn++
			if member == frozen {
				return errors.New("no answer")
			}
			return nil
		}))
	tries := 0
	err := openSession(t, c, 60).store.repeat(context.WithValue(t.Context(), played{}, true), func(ctx context.Context) error {
		if tries++; tries > enough {
			t.Fatalf("%d tries in a row have gone to the frozen member", enough)
		}
		if _, err := c.Get(ctx, "key"); err != nil {
			turn += members - 1 // the other requests
			return context.DeadlineExceeded
		}
		return nil
	})
	if err != nil || tries == 1 {
		t.Errorf("retry returned %v after %d tries; want success, but not at the first", err, tries)
	}
}
