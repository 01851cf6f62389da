package etcdapi

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
)

func (r *harness) grant(t *testing.T) clientv3.LeaseID {
	t.Helper()
	granted, err := r.Client.Grant(t.Context(), 60)
	if err != nil {
		t.Fatal(err)
	}
	return granted.ID
}

type locked struct {
	response *v3lockpb.LockResponse
	err      error
}

func lockLater(ctx context.Context, c v3lockpb.LockClient, name string, lease int64) <-chan locked {
	done := make(chan locked, 1)
	go func() {
		response, err := c.Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: lease})
		done <- locked{response, err}
	}()
	return done
}

func TestLockServiceExcludesEtcdsLibrary(t *testing.T) {
	r := newHarness(t, nil)
	locks := v3lockpb.NewLockClient(r.Conn)
	session, err := concurrency.NewSession(r.Client)
	if err != nil {
		t.Fatal(err)
	}
	mutex := concurrency.NewMutex(session, "l")
	if err := mutex.Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	first := lockLater(t.Context(), locks, "l", 0)
	r.AwaitQueue(t, "l", 2)
	second := lockLater(t.Context(), locks, "l", int64(r.grant(t)))
	r.AwaitQueue(t, "l", 3)
	if err := mutex.Unlock(t.Context()); err != nil {
		t.Fatal(err)
	}
	held := <-first
	if held.err != nil {
		t.Fatal(held.err)
	}
	apitest.CheckHeader(t, held.response.GetHeader())
	select {
	case got := <-second:
		t.Fatalf("a second caller got a held lock: %v", got)
	default:
	}
	if _, err := locks.Unlock(t.Context(), &v3lockpb.UnlockRequest{Key: held.response.GetKey()}); err != nil {
		t.Fatal(err)
	}
	if got := <-second; got.err != nil {
		t.Fatal(got.err)
	}
	if err := mutex.TryLock(t.Context()); !errors.Is(err, concurrency.ErrLocked) {
		t.Fatalf("TryLock of a held lock returned %v", err)
	}
}

func TestLockTwiceWithOneLeaseIsOneAcquisition(t *testing.T) {
	r := newHarness(t, nil)
	locks, lease := v3lockpb.NewLockClient(r.Conn), int64(r.grant(t))
	first, second := <-lockLater(t.Context(), locks, "l", lease), <-lockLater(t.Context(), locks, "l", lease)
	if first.err != nil || second.err != nil || string(first.response.GetKey()) != string(second.response.GetKey()) {
		t.Fatalf("the calls returned %v and %v, want the same key", first, second)
	}
}

func TestLockWithoutLeaseIsHeldForItsWholeTTL(t *testing.T) {
	r := newHarness(t, nil)
	held := <-lockLater(t.Context(), v3lockpb.NewLockClient(r.Conn), "l", 0)
	if held.err != nil {
		t.Fatal(held.err)
	}
	kv, err := r.Client.Get(t.Context(), string(held.response.GetKey()))
	if err != nil || len(kv.Kvs) != 1 {
		t.Fatalf("the key of the lock is %v, %v", kv, err)
	}
	ttl, err := r.Client.TimeToLive(t.Context(), clientv3.LeaseID(kv.Kvs[0].Lease))
	if err != nil || ttl.GrantedTTL != sessionTTLSeconds {
		t.Fatalf("the lease of the lock is %v, %v", ttl, err)
	}
}

// TestCanceledLockLeavesNothing checks that a canceled call leaves no key in the queue, and no lease if it granted one
// itself.
func TestCanceledLockLeavesNothing(t *testing.T) {
	r := newHarness(t, nil)
	locks := v3lockpb.NewLockClient(r.Conn)
	holder := int64(r.grant(t))
	if got := <-lockLater(t.Context(), locks, "l", holder); got.err != nil {
		t.Fatal(got.err)
	}
	for _, lease := range []int64{0, int64(r.grant(t))} {
		ctx, cancel := context.WithCancel(t.Context())
		waiting := lockLater(ctx, locks, "l", lease)
		r.AwaitQueue(t, "l", 2)
		cancel()
		if got := <-waiting; status.Code(got.err) != codes.Canceled {
			t.Errorf("a canceled Lock returned %v", got)
		}
		r.AwaitQueue(t, "l", 1)
	}
	apitest.Eventually(apitest.Minute(t), t, func() bool { // the member revokes its lease after the caller has gone
		leases, err := r.Client.Leases(t.Context())
		return err == nil && len(leases.Leases) == 2 // those that the test has granted
	})
}

// TestWaiterWhoseLeaseEndsFails checks that a waiter fails at once when its lease is revoked.
func TestWaiterWhoseLeaseEndsFails(t *testing.T) {
	r := newHarness(t, nil)
	locks, elections := v3lockpb.NewLockClient(r.Conn), v3electionpb.NewElectionClient(r.Conn)
	holder, lost := int64(r.grant(t)), r.grant(t)
	for _, name := range []string{"l", "e"} {
		if got := <-lockLater(t.Context(), locks, name, holder); got.err != nil {
			t.Fatal(got.err)
		}
	}
	waiting := lockLater(t.Context(), locks, "l", int64(lost))
	campaigning := make(chan error, 1)
	go func() {
		_, err := elections.Campaign(t.Context(), &v3electionpb.CampaignRequest{Name: []byte("e"), Lease: int64(lost)})
		campaigning <- err
	}()
	r.AwaitQueue(t, "l", 2)
	r.AwaitQueue(t, "e", 2)
	if _, err := r.Client.Revoke(t.Context(), lost); err != nil {
		t.Fatal(err)
	}
	if got := <-waiting; status.Convert(got.err).Message() != "mutex: session is expired" {
		t.Errorf("Lock with a revoked lease returned %v, want an expired session", got)
	}
	if err := <-campaigning; status.Convert(err).Message() != "election: not leader" {
		t.Errorf("Campaign with a revoked lease returned %v, want not leader", err)
	}
}

func TestLockEndsWithTheServer(t *testing.T) {
	r := newHarness(t, nil)
	locks := v3lockpb.NewLockClient(r.Conn)
	if got := <-lockLater(t.Context(), locks, "l", int64(r.grant(t))); got.err != nil {
		t.Fatal(got.err)
	}
	waiting := lockLater(t.Context(), locks, "l", 0)
	r.AwaitQueue(t, "l", 2)
	r.server.Stop(time.Minute)
	if got := <-waiting; got.err == nil || !strings.Contains(got.err.Error(), "server stopped") {
		t.Errorf("a waiting Lock returned %v when the server stopped", got)
	}
}

func TestElection(t *testing.T) {
	r := newHarness(t, nil)
	c := v3electionpb.NewElectionClient(r.Conn)
	ctx := t.Context()
	name := []byte("e")
	observed, err := c.Observe(ctx, &v3electionpb.LeaderRequest{Name: name})
	if err != nil {
		t.Fatal(err)
	}
	check := func(want string) {
		t.Helper()
		got, err := observed.Recv()
		if err != nil || string(got.GetKv().GetValue()) != want {
			t.Fatalf("observed %v, %v; want %s", got, err, want)
		}
		apitest.CheckHeader(t, got.GetHeader())
		now, err := c.Leader(ctx, &v3electionpb.LeaderRequest{Name: name})
		if err != nil || string(now.GetKv().GetValue()) != want {
			t.Fatalf("leader is %v, %v; want %s", now, err, want)
		}
	}
	if _, err := c.Leader(ctx, &v3electionpb.LeaderRequest{Name: name}); status.Convert(err).Message() != "election: no leader" {
		t.Errorf("Leader of an election without a leader returned %v", err)
	}
	first, err := c.Campaign(ctx, &v3electionpb.CampaignRequest{Name: name, Lease: int64(r.grant(t)), Value: []byte("one")})
	if err != nil {
		t.Fatal(err)
	}
	check("one")
	if _, err := c.Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: first.GetLeader(), Value: []byte("two")}); err != nil {
		t.Fatal(err)
	}
	check("two")
	again, err := c.Campaign(ctx, &v3electionpb.CampaignRequest{Name: name, Lease: first.GetLeader().GetLease(), Value: []byte("three")})
	if err != nil || again.GetLeader().GetRev() != first.GetLeader().GetRev() {
		t.Fatalf("second campaign of the leader: %v, %v", again, err)
	}
	check("three")

	second := make(chan *v3electionpb.CampaignResponse, 1)
	go func() {
		response, err := c.Campaign(ctx, &v3electionpb.CampaignRequest{Name: name, Value: []byte("four")})
		if err != nil {
			t.Errorf("second candidate: %v", err)
		}
		second <- response
	}()
	r.AwaitQueue(t, "e", 2)
	if _, err := c.Resign(ctx, &v3electionpb.ResignRequest{Leader: first.GetLeader()}); err != nil {
		t.Fatal(err)
	}
	next := <-second
	check("four")
	if _, err := c.Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: first.GetLeader(), Value: []byte("x")}); status.Convert(err).Message() != "election: not leader" {
		t.Errorf("Proclaim by a former leader returned %v", err)
	}
	if _, err := c.Resign(ctx, &v3electionpb.ResignRequest{Leader: first.GetLeader()}); err != nil {
		t.Errorf("a second Resign failed: %v", err)
	}
	if _, err := c.Proclaim(ctx, &v3electionpb.ProclaimRequest{}); status.Convert(err).Message() != `"leader" field must be provided` {
		t.Errorf("Proclaim without a leader key returned %v", err)
	}

	// Without a lease in the request, the leadership keeps its own lease.
	next.Leader.Lease = 0
	if _, err := c.Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: next.GetLeader(), Value: []byte("five")}); err != nil {
		t.Fatal(err)
	}
	check("five")
	kv, err := pb.NewKVClient(r.Conn).Range(ctx, &pb.RangeRequest{Key: next.GetLeader().GetKey()})
	if err != nil || kv.GetKvs()[0].GetLease() == 0 {
		t.Errorf("after Proclaim, the leader's key has no lease: %v, %v", kv, err)
	}
}

// BenchmarkLockHandoff passes a lock between two callers. One operation is one acquisition.
func BenchmarkLockHandoff(b *testing.B) {
	r := newHarness(b, nil)
	locks := v3lockpb.NewLockClient(r.Conn)
	var wg sync.WaitGroup
	for i := range 2 {
		granted, err := r.Client.Grant(b.Context(), 600)
		if err != nil {
			b.Fatal(err)
		}
		wg.Go(func() {
			for n := i; n < b.N; n += 2 {
				held, err := locks.Lock(b.Context(), &v3lockpb.LockRequest{Name: []byte("l"), Lease: int64(granted.ID)})
				if err == nil {
					_, err = locks.Unlock(b.Context(), &v3lockpb.UnlockRequest{Key: held.GetKey()})
				}
				if err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
}

func BenchmarkLockUncontended(b *testing.B) {
	r := newHarness(b, nil)
	locks := v3lockpb.NewLockClient(r.Conn)
	granted, err := r.Client.Grant(b.Context(), 600)
	if err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		held, err := locks.Lock(b.Context(), &v3lockpb.LockRequest{Name: []byte("l"), Lease: int64(granted.ID)})
		if err == nil {
			_, err = locks.Unlock(b.Context(), &v3lockpb.UnlockRequest{Key: held.GetKey()})
		}
		if err != nil {
			b.Fatal(err)
		}
	}
}
