package etcdapi

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
)

func TestLeaseGrantChoosesIDAndLeastTTL(t *testing.T) {
	r := newHarness(t, nil)
	leases := pb.NewLeaseClient(r.Conn)
	for _, c := range []struct{ id, ttl, wantTTL int64 }{{0, 100, 100}, {0, 0, 2}, {7, 1, 2}, {-7, -1, 2}} {
		got, err := leases.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: c.id, TTL: c.ttl})
		if err != nil {
			t.Fatal(err)
		}
		if c.id == 0 && got.ID <= 0 || c.id != 0 && got.ID != c.id || got.TTL != c.wantTTL {
			t.Errorf("LeaseGrant of id %d for %d s returned id %d for %d s", c.id, c.ttl, got.ID, got.TTL)
		}
	}
}

func TestKeepAlive(t *testing.T) {
	r := newHarness(t, nil)
	ctx := t.Context()
	granted, err := r.Client.Grant(ctx, 60)
	if err != nil {
		t.Fatal(err)
	}
	stream, err := pb.NewLeaseClient(r.Conn).LeaseKeepAlive(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for id, want := range map[int64]int64{int64(granted.ID): 60, 12345: 0} {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			t.Fatal(err)
		}
		got, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		apitest.CheckHeader(t, got.Header)
		if got.ID != id || got.TTL != want {
			t.Errorf("keep-alive of %d: %v, want TTL %d", id, got, want)
		}
	}
	if _, err := r.Client.KeepAliveOnce(ctx, 12345); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		t.Errorf("KeepAliveOnce of an unknown lease: %v, want %v", err, rpctypes.ErrLeaseNotFound)
	}
}

func TestLeaseTimeToLive(t *testing.T) {
	r := newHarness(t, nil)
	ctx := t.Context()
	granted, err := r.Client.Grant(ctx, 60)
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"b", "a"} {
		if _, err := r.Client.Put(ctx, key, "", clientv3.WithLease(granted.ID)); err != nil {
			t.Fatal(err)
		}
	}
	got, err := r.Client.TimeToLive(ctx, granted.ID, clientv3.WithAttachedKeys())
	if err != nil {
		t.Fatal(err)
	}
	if got.TTL < 1 || got.TTL > 60 || got.GrantedTTL != 60 || len(got.Keys) != 2 || string(got.Keys[0]) != "a" {
		t.Errorf("TimeToLive returned %+v, want up to 60 s and the keys a and b", got)
	}
	if got, err := r.Client.TimeToLive(ctx, 12345); err != nil || got.TTL != -1 {
		t.Errorf("time to live of an unknown lease: %+v, %v; want -1", got, err)
	}
	list, err := r.Client.Leases(ctx)
	if err != nil || len(list.Leases) != 1 || list.Leases[0].ID != granted.ID {
		t.Errorf("Leases returned %v, %v; want only the granted lease", list, err)
	}
}

func TestLeaseExpires(t *testing.T) {
	t.Parallel()
	r := newHarness(t, func(c *rpc.Config) { c.MinLeaseTTLSeconds = 1 })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	granted, err := r.Client.Grant(ctx, 1)
	if err != nil {
		t.Fatal(err)
	}
	put, err := r.Client.Put(ctx, "k", "", clientv3.WithLease(granted.ID))
	if err != nil {
		t.Fatal(err)
	}
	response := <-r.Client.Watch(ctx, "k", clientv3.WithRev(put.Header.Revision+1))
	if len(response.Events) != 1 || response.Events[0].Type != clientv3.EventTypeDelete {
		t.Fatalf("the watch returned %v, want the deletion of the lease's key", response)
	}
	if got, err := r.Client.TimeToLive(ctx, granted.ID); err != nil || got.TTL != -1 {
		t.Errorf("time to live of the expired lease: %+v, %v; want -1", got, err)
	}
}

// renewOne renews a lease as a member of an earlier release asks for it.
func renewOne(t *testing.T, leases LeaderLeases, id int64) (ttlSeconds int64, err error) {
	response, err := leases.Renew(t.Context(), &coordpb.LeaseRenewRequest{Id: id})
	return response.GetTtlSeconds(), err
}

func TestOnlyTheLeaderAnswersForLeases(t *testing.T) {
	r := newHarness(t, nil, 2, 3)
	leases := LeaderLeases{Node: r.Node, Table: r.Store.Leases(), Now: time.Now, Await: rpc.Await}
	if _, err := renewOne(t, leases, 1); !errors.Is(err, raftnode.ErrNotLeader) {
		t.Errorf("renewal on a member that does not lead: %v, want %v", err, raftnode.ErrNotLeader)
	}
	if _, _, err := leases.TimeToLive(t.Context(), 1); !errors.Is(err, raftnode.ErrNotLeader) {
		t.Errorf("time to live on a member that does not lead: %v, want %v", err, raftnode.ErrNotLeader)
	}
}

// TestRenewalNeedsTheCurrentTerm checks a leader that was deposed and elected again. At first, it still has the
// deadlines of its earlier term. A renewal of such a deadline would be lost, so it must fail.
func TestRenewalNeedsTheCurrentTerm(t *testing.T) {
	r := newHarness(t, nil)
	granted, err := r.Client.Grant(t.Context(), 1000)
	if err != nil {
		t.Fatal(err)
	}
	leases := LeaderLeases{Node: r.Node, Table: r.Store.Leases(), Now: time.Now, Await: rpc.Await}
	if _, err := renewOne(t, leases, int64(granted.ID)); err != nil {
		t.Fatal(err)
	}
	r.Store.Leases().Promote(time.Now(), r.Node.Status().Term-1)
	if _, err := renewOne(t, leases, int64(granted.ID)); !errors.Is(err, lease.ErrNotPromoted) {
		t.Errorf("renewal with the deadlines of an earlier term: %v, want %v", err, lease.ErrNotPromoted)
	}
}

// TestRenewalClearsTheCheckpoint checks that a renewal is answered only when the next leader would also give the
// lease its full TTL.
func TestRenewalClearsTheCheckpoint(t *testing.T) {
	t.Parallel()
	var passed atomic.Int64 // seconds
	now := func() time.Time { return time.Now().Add(time.Duration(passed.Load()) * time.Second) }
	r := newHarness(t, func(c *rpc.Config) { c.Now = now })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	granted, err := r.Client.Grant(ctx, 1000)
	if err != nil {
		t.Fatal(err)
	}
	left := func() int64 {
		l, ok := r.Store.Leases().Lookup(lease.ID(granted.ID))
		if !ok {
			t.Fatal("the lease is gone")
		}
		return l.RemainingSeconds
	}
	for round := range 2 {
		apitest.Eventually(ctx, t, func() bool { // the lease's deadline is set
			remaining, err := r.Store.Leases().Remaining(lease.ID(granted.ID), now())
			return err == nil && remaining < 1000*time.Second
		})
		passed.Add(600)
		apitest.Eventually(ctx, t, func() bool { return left() != 0 })
		if got := left(); got < 395 || got > 400 {
			t.Errorf("round %d: the checkpoint has %d s left, want 395 to 400", round, got)
		}
		alive, err := r.Client.KeepAliveOnce(ctx, granted.ID)
		if err != nil || alive.TTL != 1000 {
			t.Fatalf("KeepAliveOnce returned %v, %v; want a TTL of 1000 s", alive, err)
		}
		if got := left(); got != 0 {
			t.Errorf("round %d: the lease was renewed, but its checkpoint still has %d s left", round, got)
		}
	}
}

// asked is a node that calls once in KnowsAll. A renewal calls KnowsAll to check that its member leads.
type asked struct {
	*raftnode.Node
	once func()
}

func (a asked) KnowsAll() bool {
	a.once()
	return a.Node.KnowsAll()
}

// TestRenewalSeesConcurrentCheckpoints checks a checkpoint that is applied during a renewal. A leader that was
// deposed meanwhile may have missed it, and must not promise the full TTL.
func TestRenewalSeesConcurrentCheckpoints(t *testing.T) {
	r := newHarness(t, nil)
	granted, err := r.Client.Grant(t.Context(), 1000)
	if err != nil {
		t.Fatal(err)
	}
	id := lease.ID(granted.ID)
	node := asked{r.Node, sync.OnceFunc(func() { r.Store.Leases().SetRemaining(id, 0, 400) })}
	leases := LeaderLeases{Node: node, Table: r.Store.Leases(), Now: time.Now, Await: rpc.Await}
	if ttl, err := renewOne(t, leases, int64(id)); err == nil {
		t.Errorf("a renewal during a checkpoint promised %d s, want an error", ttl)
	}
	if ttl, err := renewOne(t, leases, int64(id)); err != nil || ttl != 1000 {
		t.Errorf("the next renewal returned %d s, %v; want 1000 s", ttl, err)
	}
	if l, _ := r.Store.Leases().Lookup(id); l.RemainingSeconds != 0 {
		t.Errorf("after the renewal, the checkpoint still has %d s left", l.RemainingSeconds)
	}
}

func TestRenewalOfABatch(t *testing.T) {
	r, ctx := newHarness(t, nil), apitest.Minute(t)
	const onTime, late, alsoLate, expired, missing = 1, 2, 3, 4, 5
	for id, ttl := range map[int64]int64{onTime: 3000, late: 4000, alsoLate: 5000, expired: 100} {
		if _, err := pb.NewLeaseClient(r.Conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: ttl}); err != nil {
			t.Fatal(err)
		}
	}
	table := r.Store.Leases()
	apitest.Eventually(ctx, t, func() bool {
		return len(table.Due(time.Now(), 1))+len(table.Due(time.Now().Add(200*time.Second), 1)) > 0
	})
	table.SetRemaining(late, 0, 400)
	table.SetRemaining(alsoLate, 0, 400)

	for _, c := range []struct {
		mayWrite    bool
		want        []int64
		wantEntries int
	}{
		{false, []int64{3000, undecided, undecided, undecided, 0, 3000}, 0},
		{true, []int64{3000, 4000, 5000, undecided, 0, 3000}, 1},
		{true, []int64{3000, 4000, 5000, undecided, 0, 3000}, 0},
	} {
		node := &proposing{Node: r.Node}
		leases := LeaderLeases{Node: node, Table: table, Now: time.Now, Await: rpc.Await}
		got, err := leases.Renew(ctx, &coordpb.LeaseRenewRequest{Ids: []int64{onTime, late, alsoLate, expired, missing, onTime}, MayWrite: c.mayWrite})
		if err != nil || !slices.Equal(got.GetTtlsSeconds(), c.want) || node.entries != c.wantEntries {
			t.Errorf("mayWrite %t: %v, %v with %d entries; want %v with %d", c.mayWrite, got, err, node.entries, c.want, c.wantEntries)
		}
	}
	for _, id := range []lease.ID{late, alsoLate} {
		if l, _ := table.Lookup(id); l.RemainingSeconds != 0 {
			t.Errorf("lease %d was renewed, but its checkpoint still has %d s left", id, l.RemainingSeconds)
		}
	}
}

// proposing is a node that counts the entries that it proposes.
type proposing struct {
	*raftnode.Node
	entries int
}

func (p *proposing) Propose(ctx context.Context, request proto.Message) (proto.Message, error) {
	p.entries++
	return p.Node.Propose(ctx, request)
}

// TestParallelKeepAlives checks that renewals in parallel are answered in the order of their requests.
func TestParallelKeepAlives(t *testing.T) {
	r := newHarness(t, nil)
	const n = 3 * maxParallelRenewals
	var want, got []int64
	for i := range int64(n) {
		if _, err := pb.NewLeaseClient(r.Conn).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: i + 1, TTL: 60}); err != nil {
			t.Fatal(err)
		}
		want = append(want, i+1)
	}
	stream, err := pb.NewLeaseClient(r.Conn).LeaseKeepAlive(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range want {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id}); err != nil {
			t.Fatal(err)
		}
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	for range want {
		response, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if response.TTL != 60 {
			t.Errorf("lease %d was renewed for %d s, want 60", response.ID, response.TTL)
		}
		got = append(got, response.ID)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the renewals were answered in the order %v, want ascending ids", got)
	}
}

// TestDeposedLeaderGivesRenewalsBack checks a renewal that waits for the log. Members of earlier releases do not cancel it.
func TestDeposedLeaderGivesRenewalsBack(t *testing.T) {
	r, ctx := newHarness(t, nil), apitest.Minute(t)
	granted, err := r.Client.Grant(ctx, 1000)
	if err != nil {
		t.Fatal(err)
	}
	table, later := r.Store.Leases(), time.Now().Add(900*time.Second)
	apitest.Eventually(ctx, t, func() bool { return len(table.Checkpoints(later, 1)) > 0 }) // its proposal never ends
	before, _ := table.Remaining(lease.ID(granted.ID), later)
	ended := make(chan error)
	go func() {
		_, err := r.etcd.Peer().LeaseRenew(ctx, &coordpb.LeaseRenewRequest{Id: int64(granted.ID)})
		ended <- err
	}()
	apitest.Eventually(ctx, t, func() bool {
		now, _ := table.Remaining(lease.ID(granted.ID), later)
		return now > before
	})
	r.Follow(t, 2)
	if err := <-ended; !errors.Is(err, raftnode.ErrLeaderChanged) {
		t.Errorf("the renewal ended with %v, want %v", err, raftnode.ErrLeaderChanged)
	}
}

// A follower can acknowledge a revocation before the leader has applied it. The leader then applies it during the renewal.
func TestRenewalSeesConcurrentRevocation(t *testing.T) {
	r, ctx := newHarness(t, nil), apitest.Minute(t)
	const kept, revoked, grantedAgain = 1, 2, 3
	grant := func(id, ttl int64) {
		if _, err := pb.NewLeaseClient(r.Conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: ttl}); err != nil {
			t.Fatal(err)
		}
	}
	ids := []int64{kept, revoked, grantedAgain}
	for _, id := range ids {
		grant(id, 1000)
	}

	node := asked{r.Node, sync.OnceFunc(func() {
		for _, id := range []int64{revoked, grantedAgain} {
			if _, err := pb.NewLeaseClient(r.Conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id}); err != nil {
				t.Fatal(err)
			}
		}
		grant(grantedAgain, 500)
	})}
	leases := LeaderLeases{Node: node, Table: r.Store.Leases(), Now: time.Now, Await: rpc.Await}
	got, err := leases.Renew(ctx, &coordpb.LeaseRenewRequest{Ids: ids})
	if want := []int64{1000, 0, undecided}; err != nil || !slices.Equal(got.GetTtlsSeconds(), want) {
		t.Errorf("the TTLs are %v, %v; want %v", got, err, want)
	}
}

// A member that is far from the leader needs many renewals of a stream in each call. The bound protects its memory.
func TestStreamHasManyRenewalsInFlight(t *testing.T) {
	r, ctx := newHarness(t, nil), apitest.Minute(t)
	r.Follow(t, 2)
	r.etcd.renewer.Go = func(func(AskLeader)) {} // the leader never answers
	r.etcd.RequestTimeout = time.Hour
	stream, err := pb.NewLeaseClient(r.Conn).LeaseKeepAlive(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for id := range int64(1500) {
		if err := stream.Send(&pb.LeaseKeepAliveRequest{ID: id + 1}); err != nil {
			t.Fatal(err)
		}
	}

	const want = 1024 + 2 // one more at each end of the window
	queue := &r.etcd.renewer.withoutLog
	apitest.Eventually(ctx, t, func() bool {
		queue.mu.Lock()
		defer queue.mu.Unlock()
		return len(queue.waiting) == want
	})
}
