package e2e

import (
	"context"
	"io"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestOthersMoveWhileMemberIsDown changes the peer URLs of all other members while one is down. After its start, the
// others must find it, because it knows only old URLs.
func TestOthersMoveWhileMemberIsDown(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	leader, followers := splitLeader(t, c)
	down, others := followers[0], []*cluster.Member{leader, followers[1]}
	down.Kill()
	client := newClient(t, others[0].ClientURL, others[1].ClientURL)
	for _, m := range others {
		move(t, client, m)
	}
	put(t, client, "k", "v")
	startReady(t, down)
	wantKeys(t, newClient(t, down.ClientURL), "k", 1)
}

// TestOthersAreReplacedWhileMemberIsDown replaces all other members while one is down. After its start, the new members
// must find it, because it knows none of them.
func TestOthersAreReplacedWhileMemberIsDown(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, "--strict-reconfig-check=false")
	leader, followers := splitLeader(t, c)
	down := followers[0]
	down.Kill()
	client := newClient(t, leader.ClientURL)
	var joined []*cluster.Member
	for range 2 {
		m, _ := addMember(t, c, client, false)
		startReady(t, m)
		joined = append(joined, m)
	}
	client = newClient(t, joined[0].ClientURL, joined[1].ClientURL)
	for _, m := range []*cluster.Member{leader, followers[1]} {
		removeMember(t, c, client, m)
	}
	put(t, client, "k", "v")
	startReady(t, down)
	wantKeys(t, newClient(t, down.ClientURL), "k", 1)
	checkHashes(t, c)
}

// TestAuthIsEnabledWhileMemberHangs stops a member with SIGSTOP while authentication is enabled. Through this member, a
// client without a user must neither compact nor get a snapshot.
func TestAuthIsEnabledWhileMemberHangs(t *testing.T) {
	t.Parallel()
	c := startSpec(t, cluster.Spec{Size: 3, Plain: true})
	leader, followers := splitLeader(t, c)
	lagging := followers[0]
	nobody := newClient(t, lagging.ClientURL)
	get(t, nobody, "k")
	lagging.Signal(syscall.SIGSTOP)
	client := newClient(t, leader.ClientURL)
	fill(t, client, 200, 100<<10) // more than the buffers of a connection hold
	enableAuth(t, client)
	compacted, snapshot := make(chan error, 1), make(chan error, 1)
	go func() {
		_, err := nobody.Compact(within(t, patience), 2)
		compacted <- err
	}()
	go func() {
		r, err := nobody.Snapshot(within(t, patience))
		if err == nil {
			_, err = io.Copy(io.Discard, r)
			r.Close()
		}
		snapshot <- err
	}()
	time.Sleep(100 * time.Millisecond) // the requests should reach the stopped member; the test also passes if they are later
	lagging.Signal(syscall.SIGCONT)
	if err := <-compacted; err == nil {
		t.Error("a client without a user has compacted")
	}
	if err := <-snapshot; err == nil {
		t.Error("a client without a user got a snapshot")
	}
}

// move changes a member's peer URL and restarts it there.
func move(t *testing.T, client *clientv3.Client, m *cluster.Member) {
	t.Helper()
	id := memberID(t, client, m)
	url := "http://" + freeAddress(t)
	repeated(t, func(ctx context.Context) (*clientv3.MemberUpdateResponse, error) {
		return client.MemberUpdate(ctx, id, []string{url})
	})
	m.Stop()
	startReady(t, m, "--listen-peer-urls", url, "--initial-advertise-peer-urls", url)
}
