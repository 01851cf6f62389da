package seeded

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// These tests show that the model is as hostile as the stores. Without that, the runs would pass for no reason.

// withIllFollower runs f with a client of one follower. That became degraded before the key "k" was put.
func withIllFollower(t *testing.T, p product, h health, f func(context.Context, *member, *clientv3.Client)) {
	violation := inHealthyWorld(t, p, func(wk *worker, _ *hold) {
		m := wk.members[1]
		client := wk.newClient("test", m)
		_ = wk.do("connects", func(ctx context.Context) error {
			_, err := client.Get(ctx, "k")
			return err
		})
		m.become(h, time.Second)
		wk.put("k", "v")
		wk.outside(func() { f(wk.ctx, m, client) })
	})
	if violation != "" {
		t.Error(violation)
	}
}

func TestOnlyEtcdComparesAtTheMember(t *testing.T) {
	for p, wantStale := range map[product]bool{etcd: true, coordd: false} {
		withIllFollower(t, p, lagging, func(ctx context.Context, _ *member, client *clientv3.Client) {
			absent := clientv3.Compare(clientv3.CreateRevision("k"), "=", 0)
			if resp, err := client.Txn(ctx).If(absent).Commit(); err != nil || resp.Succeeded != wantStale {
				t.Errorf("%s: a comparison alone gives %v, %v; want stale: %t", p, resp, err, wantStale)
			}
			if resp, err := client.Txn(ctx).If(absent).Then(clientv3.OpGet("k")).Commit(); err != nil || resp.Succeeded {
				t.Errorf("%s: a comparison with a read gives %v, %v", p, resp, err)
			}
		})
	}
}

func TestReadAtAPastRevisionGivesThePast(t *testing.T) {
	withIllFollower(t, coordd, lagging, func(ctx context.Context, _ *member, client *clientv3.Client) {
		now, err := client.Get(ctx, "k")
		if err != nil || len(now.Kvs) != 1 {
			t.Errorf("a read of the present gives %v, %v", now, err)
			return
		}

		before, err := client.Get(ctx, "k", clientv3.WithRev(now.Kvs[0].CreateRevision-1))
		if err != nil || len(before.Kvs) != 0 {
			t.Errorf("a read from before the put gives %v, %v", before, err)
		}
	})
}

func TestWatchAtLaggingMemberReportsThePast(t *testing.T) {
	withIllFollower(t, etcd, lagging, func(ctx context.Context, _ *member, client *clientv3.Client) {
		if resp := <-client.Watch(ctx, "k"); len(resp.Events) != 1 {
			t.Errorf("the watch reports %v, want the earlier put", resp)
		}
	})
}

func TestCutOffMemberRefusesWhatRequiresALeader(t *testing.T) {
	withIllFollower(t, etcd, cutOff, func(ctx context.Context, _ *member, client *clientv3.Client) {
		ctx = clientv3.WithRequireLeader(ctx)
		if resp := <-client.Watch(ctx, "k"); !errors.Is(resp.Err(), rpctypes.ErrNoLeader) {
			t.Errorf("the watch reports %v", resp)
		}
		if _, err := client.Delete(ctx, "k"); !errors.Is(err, rpctypes.ErrNoLeader) {
			t.Errorf("the error of a write is %v", err)
		}
	})
}

func TestFrozenMemberAppliesRequestsLate(t *testing.T) {
	withIllFollower(t, coordd, frozen, func(ctx context.Context, m *member, client *clientv3.Client) {
		for range 30 { // it drops half of them
			try, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			if _, err := client.Delete(try, "k"); err == nil {
				t.Error("a frozen member has answered")
			}
			cancel()
		}
		m.inside(func() {
			before := m.store.Now["k"]
			m.become(healthy, healthyLag)
			m.sleep(ctx, time.Second)
			if after := m.store.Now["k"]; before == nil || after != nil {
				t.Errorf("the key is %v before the member continues and %v after it", before, after)
			}
		})
	})
}
