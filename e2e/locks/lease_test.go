//go:build long

package locks

import (
	"context"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestLeaseOutlivesItsLeader checks that a client of a follower can keep a lease alive while the leader is killed, and
// that the lease expires afterwards.
func TestLeaseOutlivesItsLeader(t *testing.T) {
	t.Parallel()
	const ttl = 9 // the client gives up if an election takes longer
	c := harness.StartCluster(t, 3)
	leader, followers := harness.SplitLeader(t, c)
	client := harness.NewClient(t, followers[0].ClientURL, followers[1].ClientURL)
	ctx := harness.Context(t)
	lease := harness.GrantLease(t, client, ttl)
	revision := harness.Put(t, client, "leased", "", clientv3.WithLease(lease))
	alive, stopKeepAlive := context.WithCancel(ctx)
	defer stopKeepAlive()
	answers, err := client.KeepAlive(alive, lease)
	testenv.Must(t, err)
	// Answers come every third of the TTL, so the ones after the leader's end take longer than the TTL.
	for n := range 6 {
		if n == 1 {
			leader.Kill()
		}
		if answer, ok := <-answers; !ok || answer.TTL != ttl {
			t.Fatalf("keepalive %d got the answer %v, %t", n, answer, ok)
		}
	}
	harness.WantKeys(t, client, "leased", 1)
	stopKeepAlive()
	events := client.Watch(ctx, "leased", clientv3.WithRev(revision+1))
	if resp := <-events; len(resp.Events) != 1 || resp.Events[0].Type != clientv3.EventTypeDelete {
		t.Fatalf("after the last keepalive, the watch got %+v, want the key's deletion", resp)
	}
	left, err := client.TimeToLive(ctx, lease)
	if err != nil || left.TTL != -1 {
		t.Errorf("the time to live of an ended lease is %v, %v; want -1", left, err)
	}
}

// TestNewLeaderKnowsRemainingTTLs checks that a new leader does not extend an old lease as much as a renewed one.
func TestNewLeaderKnowsRemainingTTLs(t *testing.T) {
	t.Parallel()
	const ttl = 20
	c := harness.StartCluster(t, 3)
	leader, followers := harness.SplitLeader(t, c)
	client := harness.NewClient(t, followers[0].ClientURL, followers[1].ClientURL)
	ctx := harness.Context(t)
	leases := []clientv3.LeaseID{harness.GrantLease(t, client, ttl), harness.GrantLease(t, client, ttl)}
	left := func(id clientv3.LeaseID) int64 {
		t.Helper()
		return harness.Retry(t, func(ctx context.Context) (*clientv3.LeaseTimeToLiveResponse, error) {
			return client.TimeToLive(ctx, id)
		}).TTL
	}
	for left(leases[0]) > ttl/2-2 { // the leader records that half of the time is over, at most a second late
		time.Sleep(100 * time.Millisecond)
	}
	if alive, err := client.KeepAliveOnce(ctx, leases[1]); err != nil || alive.TTL != ttl {
		t.Fatalf("keepalive: %v, %v", alive, err)
	}
	leader.Kill()
	renewed := left(leases[1])
	if old := left(leases[0]); renewed-old < ttl/4 { // in this order, a pause between the two calls cannot fail the test
		t.Errorf("under the new leader, the old lease has %d s left, the renewed one only %d s", old, renewed)
	}
}
