package coordd

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/kvcore/lease"
)

// TestMemberThatMisappliesStopsServing has one member apply an entry differently from the others.
// The member must be found, whether it leads or not, and must stop serving. The others must
// continue.
func TestMemberThatMisappliesStopsServing(t *testing.T) {
	for name, pick := range map[string]func(leader *Server, followers []*Server) *Server{
		"follower": func(_ *Server, followers []*Server) *Server { return followers[0] },
		"leader":   func(leader *Server, _ []*Server) *Server { return leader },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			servers := startTrio(t).servers[:]
			leader, followers := leaderOf(t, servers)
			bad := pick(leader, followers)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			// Only this member has the lease in memory, so only here the put succeeds.
			if err := bad.storage.Store.Leases().Grant(lease.Lease{ID: 99, TTLSeconds: 3600}); err != nil {
				t.Fatal(err)
			}
			_, err := leader.replica.Node.Propose(ctx, &pb.PutRequest{Key: []byte("misapplied"), Lease: 99})
			if (err == nil) != (bad == leader) {
				t.Fatalf("the put returned %v at the leader, but should succeed only at the bad member", err)
			}
			for _, s := range servers {
				awaitCorrupt(ctx, t, s, bad)
			}
			local := connectTo(t, bad)
			if _, err := local.Get(ctx, "k", clientv3.WithSerializable()); !errors.Is(err, rpctypes.ErrCorrupt) {
				t.Errorf("a read at the corrupt member: %v, want ErrCorrupt", err)
			}
			if _, err := local.Put(ctx, "k", "v"); !errors.Is(err, rpctypes.ErrCorrupt) {
				t.Errorf("a write at the corrupt member: %v, want ErrCorrupt", err)
			}
			for _, s := range servers {
				if s != bad {
					checkServes(ctx, t, s)
				}
			}
		})
	}
}

// awaitCorrupt waits until s knows that bad, and no other member, is damaged.
func awaitCorrupt(ctx context.Context, t *testing.T, s, bad *Server) {
	t.Helper()
	for {
		changed := s.storage.Store.Changed()
		if s.storage.Store.HasAlarm(pb.AlarmType_CORRUPT, bad.storage.MemberID) {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
			t.Fatalf("alarms %v, want one for member %x", s.storage.Store.Alarms(), bad.storage.MemberID)
		}
	}
	if alarms := s.storage.Store.Alarms(); len(alarms) != 1 {
		t.Errorf("alarms %v, want one for member %x", alarms, bad.storage.MemberID)
	}
}

// checkServes writes and reads at an undamaged member. The member may have no leader for a moment.
func checkServes(ctx context.Context, t *testing.T, s *Server) {
	t.Helper()
	client := connectTo(t, s)
	for {
		_, err := client.Put(ctx, "k", "v")
		if err == nil {
			break
		}
		if errors.Is(err, rpctypes.ErrCorrupt) || ctx.Err() != nil {
			t.Fatalf("a write at an undamaged member: %v", err)
		}
	}
	got, err := client.Get(ctx, "", clientv3.WithPrefix())
	if err != nil {
		t.Fatal(err)
	}
	for _, kv := range got.Kvs {
		if string(kv.Key) == "misapplied" {
			t.Error("an undamaged member has the key of the misapplied put")
		}
	}
}

// TestSoundMembersAgree runs work of every kind and restarts a member. No member may get an alarm,
// and all chains must be equal at the last applied entry.
func TestSoundMembersAgree(t *testing.T) {
	t.Parallel()
	c := startTrio(t)
	servers := c.servers[:]
	client := connectTo(t, servers[0])

	// Each step has its own limit. On a busy machine and under the race detector, all together take more than a minute.
	nextStep := func() context.Context {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		t.Cleanup(cancel)
		return ctx
	}

	for i := range 100 {
		ctx := nextStep()
		lease, err := client.Grant(ctx, 60)
		if err != nil {
			t.Fatal(err)
		}
		key := fmt.Sprint("k", i%7)
		_, err = client.Txn(ctx).If(clientv3.Compare(clientv3.Version(key), ">", 1)).
			Then(clientv3.OpDelete(key, clientv3.WithPrevKV())).
			Else(clientv3.OpPut(key, "v", clientv3.WithLease(lease.ID)), clientv3.OpGet("k", clientv3.WithPrefix())).Commit()
		if err != nil {
			t.Fatal(err)
		}
		if i%3 == 0 {
			_, err = client.Revoke(ctx, lease.ID)
		} else if i%10 == 0 {
			_, err = client.Compact(ctx, int64(i))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	c.stop(2)
	c.start(t, 2)
	ctx := nextStep()
	if _, err := client.Put(ctx, "last", ""); err != nil {
		t.Fatal(err)
	}
	index, _ := servers[0].storage.Store.Applied()
	for agreed := false; !agreed; { // poll: no event reports the agreement
		for _, s := range servers {
			agreed = agreed || s.replica.Comparer.Agreed() >= index
		}
		select {
		case <-ctx.Done():
			t.Fatalf("no member has compared the chains up to entry %d", index)
		case <-time.After(10 * time.Millisecond):
		}
	}
	if alarms := servers[0].storage.Store.Alarms(); len(alarms) > 0 {
		t.Errorf("alarms %v, want none", alarms)
	}
}
