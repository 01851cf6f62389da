package maintenance

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/proto/coordpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// startExpirer runs the expiry of the node's leases for the rest of the test.
func (n *fakeNode) startExpirer(t *testing.T) {
	t.Helper()
	start(t, (&Expirer{n.member()}).Run)
	synctest.Wait()
}

// ends returns the proposals that expire leases.
func (n *fakeNode) ends() []*coordpb.LeaseExpireRequest {
	return proposals[*coordpb.LeaseExpireRequest](n)
}

func (n *fakeNode) checkpoints() []*coordpb.LeaseCheckpointRequest {
	return proposals[*coordpb.LeaseCheckpointRequest](n)
}

// leaderWithLease returns the leader of term 1, which has granted lease 1 just now.
func leaderWithLease(t *testing.T, ttlSeconds int64) *fakeNode {
	t.Helper()
	n := newNode(t)
	n.startExpirer(t)
	n.grant(t, 1, ttlSeconds)
	return n
}

func (n *fakeNode) grant(t *testing.T, id, ttlSeconds int64) {
	t.Helper()
	n.mustApply(t, &pb.LeaseGrantRequest{ID: id, TTL: ttlSeconds})
}

func TestLeaseExpiresSoonAfterItsTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.lead(self, 3)
		n.startExpirer(t)
		n.grant(t, 1, 5)
		time.Sleep(5*time.Second - time.Millisecond)
		if got := n.ends(); len(got) != 0 {
			t.Fatalf("proposed %v before the lease's TTL was over", got)
		}
		time.Sleep(2 * time.Second)
		got := n.ends()
		if len(got) != 1 || got[0].Term != 3 || !slices.Equal(got[0].Ids, []int64{1}) {
			t.Fatalf("proposed %v, want lease 1 in term 3", got)
		}
	})
}

func TestRenewedLeaseLivesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := leaderWithLease(t, 2)
		for range 10 {
			time.Sleep(time.Second)
			if _, err := n.store.Leases().Renew(1, time.Now()); err != nil {
				t.Fatal(err)
			}
		}
		if got := n.ends(); len(got) != 0 {
			t.Fatalf("proposed %v although the lease was renewed", got)
		}
	})
}

func TestFollowerExpiresNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.lead(self+1, 1)
		n.startExpirer(t)
		n.grant(t, 1, 1)
		time.Sleep(time.Minute)
		if got := n.ends(); len(got) != 0 {
			t.Fatalf("a follower proposed %v", got)
		}
	})
}

func TestLeaderHoldsNoDeadlinesBeforeItHasCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		caughtUp := make(chan struct{})
		n.readIndex = func(ctx context.Context) error {
			select {
			case <-caughtUp:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		n.grant(t, 1, 1)
		n.startExpirer(t)
		time.Sleep(time.Minute)
		if _, err := n.store.Leases().Renew(1, time.Now()); !errors.Is(err, lease.ErrNotPromoted) {
			t.Fatalf("renewal before the leader caught up: %v, want %v", err, lease.ErrNotPromoted)
		}
		close(caughtUp)
		synctest.Wait()
		if _, err := n.store.Leases().Renew(1, time.Now()); err != nil {
			t.Fatalf("renewal after the leader caught up: %v", err)
		}
	})
}

func TestDeposedLeaderForgetsDeadlinesWhileAProposalHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.refuse = func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}
		n.startExpirer(t)
		n.grant(t, 1, 1)
		n.grant(t, 2, 1000)
		time.Sleep(10 * time.Second)
		if len(n.ends()) != 1 {
			t.Fatal("the expiry of the due lease was not proposed")
		}
		n.lead(self+1, 2)
		synctest.Wait()
		if _, err := n.store.Leases().Renew(2, time.Now()); !errors.Is(err, lease.ErrNotPromoted) {
			t.Fatalf("renewal on a deposed leader: %v, want %v", err, lease.ErrNotPromoted)
		}
	})
}

func TestFailedProposalIsRepeatedAndItsLeasesStayExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.refuse = failures(3, raftnode.ErrTimeout)
		n.startExpirer(t)
		n.grant(t, 1, 1)
		time.Sleep(1600 * time.Millisecond) // due at 1.5 s at the latest
		if _, err := n.store.Leases().Renew(1, time.Now()); !errors.Is(err, lease.ErrNotFound) {
			t.Fatalf("renewal of a lease whose expiry is proposed: %v, want %v", err, lease.ErrNotFound)
		}
		time.Sleep(5 * time.Second)
		if got := n.ends(); len(got) != 4 {
			t.Fatalf("%d proposals, want 4: three that fail and one more", len(got))
		}
		if _, ok := n.store.Leases().Lookup(1); ok {
			t.Fatal("the lease still exists")
		}
	})
}

// TestProposalsNameTheLifeOfALease checks that a late or repeated proposal does not expire or
// shorten a newer lease with the same ID.
func TestProposalsNameTheLifeOfALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.refuse = func(context.Context) error { return raftnode.ErrTimeout }
		n.startExpirer(t)
		life := func(l lease.Lease) {
			t.Helper()
			n.store.Leases().Revoke(l.ID)
			if err := n.store.Leases().Grant(l); err != nil {
				t.Fatal(err)
			}
		}
		life(lease.Lease{ID: 1, TTLSeconds: 1, Life: 5})
		life(lease.Lease{ID: 2, TTLSeconds: 8, Life: 6})
		time.Sleep(5 * time.Second)
		life(lease.Lease{ID: 1, TTLSeconds: 100, Life: 7})
		time.Sleep(time.Second)
		ends, checkpoints := n.ends(), n.checkpoints()
		if len(ends) < 2 || len(checkpoints) == 0 {
			t.Fatalf("%d expiries and %d checkpoints proposed, want at least 2 and 1", len(ends), len(checkpoints))
		}
		for _, r := range ends {
			if !slices.Equal(r.Ids, []int64{1}) || !slices.Equal(r.Lives, []uint64{5}) {
				t.Errorf("proposed the expiry %v, want only lease 1 with life 5", r)
			}
		}
		for _, r := range checkpoints {
			if len(r.Checkpoints) != 1 || r.Checkpoints[0].Life != 6 {
				t.Errorf("proposed the checkpoints %v, want only one with life 6", r)
			}
		}
	})
}

func TestManyLeasesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leases, bound = 1250, 500
		n := newNode(t)
		for id := range int64(leases) {
			n.grant(t, id+1, 1)
		}
		n.startExpirer(t)
		time.Sleep(2 * time.Second)
		got := n.ends()
		if len(got) != 3 {
			t.Fatalf("%d proposals, want 3", len(got))
		}
		for _, p := range got {
			if len(p.Ids) > bound {
				t.Errorf("%d leases in one proposal, want at most %d", len(p.Ids), bound)
			}
		}
		if left := n.store.Leases().List(); len(left) != 0 {
			t.Fatalf("%d leases are left", len(left))
		}
	})
}

// TestCheckpoints checks that a leader records the remaining time of leases, many per entry, and
// that the next leader continues from there.
func TestCheckpoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leases, bound = 2500, 1000
		n := newNode(t)
		for id := range int64(leases) {
			n.grant(t, id+1, 100)
		}
		n.startExpirer(t)
		time.Sleep(60 * time.Second)
		got := n.checkpoints()
		if len(got) != 3 {
			t.Fatalf("%d proposals, want 3", len(got))
		}
		for _, r := range got {
			if r.Term != 1 || len(r.Checkpoints) > bound {
				t.Errorf("%d leases in a proposal of term %d", len(r.Checkpoints), r.Term)
			}
			for _, c := range r.Checkpoints {
				if c.RemainingTtlSeconds < 49 || c.RemainingTtlSeconds > 50 {
					t.Fatalf("lease %d has %d s left", c.Id, c.RemainingTtlSeconds)
				}
			}
		}
		n.lead(self+1, 2)
		synctest.Wait()
		n.lead(self, 3)
		time.Sleep(48 * time.Second)
		if got := n.ends(); len(got) != 0 {
			t.Fatal("leases expired before their remaining time was over")
		}
		time.Sleep(3 * time.Second)
		if left := n.store.Leases().List(); len(left) != 0 {
			t.Fatalf("%d leases are left", len(left))
		}
	})
}

// TestCheckpointsAreLimited checks many leases that become late together, as when their clients pause.
func TestCheckpointsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leases = 10_000
		n := newNode(t)
		for id := range int64(leases) {
			n.grant(t, id+1, 100)
		}
		n.startExpirer(t)
		checkpointed := func() (count int) {
			for _, r := range n.checkpoints() {
				count += len(r.Checkpoints)
			}
			return count
		}

		time.Sleep(52 * time.Second)
		if got := checkpointed(); got > leases/2 {
			t.Errorf("%d leases have got a checkpoint within 2 s, want at most %d", got, leases/2)
		}
		time.Sleep(10 * time.Second)
		if got := checkpointed(); got != leases {
			t.Errorf("%d of %d leases have got a checkpoint", got, leases)
		}
	})
}

func TestFailedCheckpointIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t)
		n.refuse = failures(2, raftnode.ErrTimeout)
		n.grant(t, 1, 100)
		n.startExpirer(t)
		time.Sleep(60 * time.Second)
		if got := n.checkpoints(); len(got) != 3 {
			t.Fatalf("%d proposals, want 3: two that fail and one more", len(got))
		}
		if _, shortened, proposing := n.store.Leases().Shortened(1); !shortened || proposing != nil {
			t.Errorf("lease 1: shortened %t, proposing %v; want true, none", shortened, proposing)
		}
	})
}

// TestNoLeaseEndsWhileTheLeaderIsBehind checks that no lease expires because a lagging leader
// confirms no renewals.
func TestNoLeaseEndsWhileTheLeaderIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := leaderWithLease(t, 10)
		time.Sleep(5 * time.Second)
		n.fall(raftnode.Lag{Behind: true})
		time.Sleep(30 * time.Second)
		n.fall(raftnode.Lag{Lost: 31 * time.Second})
		time.Sleep(9 * time.Second)
		if got := n.ends(); len(got) != 0 {
			t.Fatalf("proposed %v, but the lease must be longer after the stall", got)
		}
		time.Sleep(2 * time.Second)
		if got := n.ends(); len(got) != 1 {
			t.Fatalf("proposed %v, want the expiry of the lease without renewals", got)
		}
	})
}

// TestStallWhileTheExpirerWaits stalls the leader while the expirer waits for a response.
func TestStallWhileTheExpirerWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := leaderWithLease(t, 10)
		time.Sleep(9900 * time.Millisecond)
		n.fall(raftnode.Lag{Lost: 2 * time.Second})
		time.Sleep(9 * time.Second)
		if got := n.ends(); len(got) != 0 {
			t.Fatalf("proposed %v, but the lease must be longer after the stall", got)
		}
	})
}

// TestLeasesExpireDespiteManyStalls checks that the leases of vanished clients still
// expire if the leader stalls more often than leases last. Only the time without renewals is added
// to them.
func TestLeasesExpireDespiteManyStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := leaderWithLease(t, 10)
		stall := func(lost time.Duration) {
			n.fall(raftnode.Lag{Behind: true, Lost: lost - 2*time.Second})
			time.Sleep(2 * time.Second)
			n.fall(raftnode.Lag{Lost: lost})
		}
		for i := range 3 {
			time.Sleep(4 * time.Second)
			stall(time.Duration(i+1) * 2 * time.Second)
			if got := n.ends(); len(got) != 0 {
				t.Fatalf("proposed %v too early, after stall %d", got, i)
			}
		}
		time.Sleep(3 * time.Second) // 11 s without a stall since the first one left the lease 10 s
		if got := n.ends(); len(got) != 1 {
			t.Fatalf("proposed %v, want the expiry of the lease without renewals", got)
		}
	})
}

func (n *fakeNode) fall(lag raftnode.Lag) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lag = lag
}
