package rpc

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
)

// leasesOf is another member. It answers requests about leases, or hangs.
type leasesOf struct {
	coordpb.PeerClient
	hangs   bool
	waiting *atomic.Int64
}

func (l leasesOf) wait(ctx context.Context) error {
	if !l.hangs {
		return nil
	}
	l.waiting.Add(1)
	<-ctx.Done()
	return ctx.Err()
}

func (l leasesOf) LeaseRenew(ctx context.Context, _ *coordpb.LeaseRenewRequest, _ ...grpc.CallOption) (*coordpb.LeaseRenewResponse, error) {
	return &coordpb.LeaseRenewResponse{TtlSeconds: 7}, l.wait(ctx)
}

func TestRenewalLeavesTheOldLeader(t *testing.T) {
	var waiting atomic.Int64
	r := newHarness(t, func(c *Config) {
		c.RequestTimeout = time.Hour
		c.Member = func(id uint64) coordpb.PeerClient { return leasesOf{hangs: id == 2, waiting: &waiting} }
	}, 2, 3)
	ctx := apitest.Minute(t)
	r.Follow(t, 2)
	stream, err := pb.NewLeaseClient(r.Conn).LeaseKeepAlive(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}); err != nil {
		t.Fatal(err)
	}
	apitest.Eventually(ctx, t, func() bool { return waiting.Load() > 0 })
	r.Follow(t, 3)
	if got, err := stream.Recv(); got.GetTTL() != 7 {
		t.Errorf("the renewal returned %v, %v; want the answer of the new leader", got, err)
	}
}

func TestTurnIsNotAwaitedWithoutLeader(t *testing.T) {
	r := newHarness(t, nil)
	r.Put(t, "q/a", "")
	entered := r.Enter(t, "q/b", time.Hour)
	r.AwaitWatchers(t, 2)
	r.Follow(t, 2)
	select {
	case got := <-entered:
		if got.GetTurn() != nil || !got.GetTxn().GetSucceeded() {
			t.Errorf("Enter returned %v, want its transaction and no turn", got)
		}
	case <-apitest.Minute(t).Done():
		t.Error("Enter still waits")
	}
}

// TestWaitsEndWithoutLeader checks the calls that wait for other clients.
func TestWaitsEndWithoutLeader(t *testing.T) {
	testenv.Long(t)
	// Each function prepares a call that waits with a watch.
	for name, prepare := range map[string]func(*testing.T, context.Context, *harness) (call func() error){
		"coord.v1 lock": func(t *testing.T, ctx context.Context, r *harness) func() error {
			request := &coordv1.LockRequest{Name: "l", TtlSeconds: 3600}
			r.Acquire(t, ctx, request).Granted()
			waiter := r.Acquire(t, ctx, request)
			session := lease.ID(waiter.Begun().Session)
			return func() error {
				err := waiter.Ended()
				if _, kept := r.Store.Leases().Lookup(session); !kept {
					t.Error("the session is gone, so the caller cannot resume it")
				}
				return err
			}
		},
		"barrier": func(t *testing.T, ctx context.Context, r *harness) func() error {
			barriers := coordv1.NewBarriersClient(r.Conn)
			_, err := barriers.Hold(ctx, &coordv1.HoldBarrierRequest{Name: "b"})
			if err != nil {
				t.Fatal(err)
			}
			return func() error {
				_, err := barriers.Wait(ctx, &coordv1.WaitBarrierRequest{Name: "b"})
				return err
			}
		},
		"coord.v1 observer": func(t *testing.T, ctx context.Context, r *harness) func() error {
			stream, err := coordv1.NewElectionsClient(r.Conn).Observe(ctx, &coordv1.ObserveRequest{Name: "e"})
			if err != nil {
				t.Fatal(err)
			}
			_, err = stream.Recv()
			if err != nil {
				t.Fatal(err)
			}
			return func() error {
				_, err := stream.Recv()
				return err
			}
		},
		"etcd's lock with require-leader": func(t *testing.T, ctx context.Context, r *harness) func() error {
			lock := func() error {
				_, err := v3lockpb.NewLockClient(r.Conn).Lock(clientv3.WithRequireLeader(ctx), &v3lockpb.LockRequest{Name: []byte("l")})
				return err
			}
			if err := lock(); err != nil {
				t.Fatal(err)
			}
			return lock
		},
		"etcd's election with require-leader": func(t *testing.T, ctx context.Context, r *harness) func() error {
			campaign := func() error {
				_, err := v3electionpb.NewElectionClient(r.Conn).Campaign(clientv3.WithRequireLeader(ctx), &v3electionpb.CampaignRequest{Name: []byte("e")})
				return err
			}
			if err := campaign(); err != nil {
				t.Fatal(err)
			}
			return campaign
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r, ctx := newHarness(t, withSilentPeers), apitest.Minute(t)
			call, ended := prepare(t, ctx, r), make(chan error)
			go func() { ended <- call() }()
			apitest.Eventually(ctx, t, func() bool { return r.Store.Watchers() > 0 })
			r.Follow(t, 2)
			apitest.WantStatus(t, name, <-ended, rpctypes.ErrGRPCNoLeader)
		})
	}
}

// TestHolderLeavesOnlyWhenItsTimeRunsOut checks that a holder can resume at another member, and that a long TTL outlasts an
// outage.
func TestHolderLeavesOnlyWhenItsTimeRunsOut(t *testing.T) {
	synctest.Test(t, testHolderLeavesOnlyWhenItsTimeRunsOut)
}

func testHolderLeavesOnlyWhenItsTimeRunsOut(t *testing.T) {
	r := newBubbleHarness(t, withSilentPeers)
	ctx := apitest.Minute(t)
	long := r.Acquire(t, ctx, &coordv1.LockRequest{Name: "long", TtlSeconds: 3600})
	long.Granted()
	short := r.Acquire(t, ctx, &coordv1.LockRequest{Name: "short", TtlSeconds: 8})
	short.Granted()
	r.Follow(t, 2)
	apitest.WantStatus(t, "the hold with a short TTL", short.Ended(), rpctypes.ErrGRPCNoLeader)
	r.server.stop()
	apitest.WantStatus(t, "the hold with a long TTL", long.Ended(), rpctypes.ErrGRPCStopped)
}

// seen is a node at one moment.
type seen struct {
	reaches, behind bool
	applied         uint64
}

func (s seen) ReachesLeader() bool     { return s.reaches }
func (s seen) Status() raftnode.Status { return raftnode.Status{Applied: s.applied} }
func (s seen) Lag() raftnode.Lag       { return raftnode.Lag{Behind: s.behind} }

func TestWhenAMemberHasStalled(t *testing.T) {
	var s stall
	for _, step := range []struct {
		second int64
		node   seen
		want   error
	}{
		{1, seen{true, false, 10}, nil},
		{100, seen{true, false, 10}, nil}, // idle
		{101, seen{false, false, 10}, nil},
		{103, seen{false, false, 10}, nil},
		{104, seen{false, false, 10}, raftnode.ErrNoLeader},
		{105, seen{true, true, 11}, nil},
		{110, seen{true, true, 12}, nil}, // slow
		{111, seen{true, true, 12}, nil},
		{114, seen{true, true, 12}, errStuck},
		{115, seen{true, true, 13}, nil},
	} {
		s.node = step.node
		s.check(time.Unix(step.second, 0), 3*time.Second)
		if got := s.reason(); !errors.Is(got, step.want) {
			t.Errorf("second %d: the reason is %v, want %v", step.second, got, step.want)
		}
	}
}

func TestStreamsLearnThatTheLeaderIsLost(t *testing.T) {
	led := newHarness(t, nil)
	if led.server.stall.isLeaderless() {
		t.Error("the server reports a lost leader, but the cluster has one")
	}
	alone := newHarness(t, nil, 2, 3)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	apitest.Eventually(ctx, t, alone.server.stall.isLeaderless)
}

// withSilentPeers lets requests to other members hang. A session may renew its lease just after the leader has changed.
func withSilentPeers(c *Config) {
	c.Member = func(uint64) coordpb.PeerClient { return leasesOf{hangs: true, waiting: new(atomic.Int64)} }
}
