//go:build long

package membership

import (
	"context"
	"io"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestOthersMoveWhileMemberIsDown changes the peer URLs of all other members while one is down. After its start, the
// others must find it, because it knows only old URLs.
func TestOthersMoveWhileMemberIsDown(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	leader, followers := harness.SplitLeader(t, c)
	down, others := followers[0], []*cluster.Member{leader, followers[1]}
	down.Kill()
	client := harness.NewClient(t, others[0].ClientURL, others[1].ClientURL)
	for _, m := range others {
		move(t, client, m)
	}
	harness.Put(t, client, "k", "v")
	harness.StartReady(t, down)
	harness.WantKeys(t, harness.NewClient(t, down.ClientURL), "k", 1)
}

// TestOthersAreReplacedWhileMemberIsDown replaces all other members while one is down. After its start, the new members
// must find it, because it knows none of them.
func TestOthersAreReplacedWhileMemberIsDown(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3, "--strict-reconfig-check=false")
	leader, followers := harness.SplitLeader(t, c)
	down := followers[0]
	down.Kill()
	client := harness.NewClient(t, leader.ClientURL)
	var joined []*cluster.Member
	for range 2 {
		m, _ := harness.AddMember(t, c, client, false)
		harness.StartReady(t, m)
		joined = append(joined, m)
	}
	client = harness.NewClient(t, joined[0].ClientURL, joined[1].ClientURL)
	for _, m := range []*cluster.Member{leader, followers[1]} {
		harness.RemoveMember(t, c, client, m)
	}
	harness.Put(t, client, "k", "v")
	harness.StartReady(t, down)
	harness.WantKeys(t, harness.NewClient(t, down.ClientURL), "k", 1)
	harness.CheckHashes(t, c)
}

// TestAuthIsEnabledWhileMemberHangs stops a member with SIGSTOP while authentication is enabled. Through this member, a
// client without a user must neither compact nor get a snapshot.
func TestAuthIsEnabledWhileMemberHangs(t *testing.T) {
	t.Parallel()
	// A member that loses its leader, or cannot catch up in 5 s plus two election timeouts, sends its old state on purpose.
	c := harness.StartSpec(t, cluster.Spec{Size: 3, Plain: true, Flags: []string{"--election-timeout", "10000"}})
	leader, followers := harness.SplitLeader(t, c)
	lagging := followers[0]
	nobody := harness.NewClient(t, lagging.ClientURL)
	harness.Get(t, nobody, "k")
	lagging.Signal(syscall.SIGSTOP)
	client := harness.NewClient(t, leader.ClientURL)
	harness.Fill(t, client, 200, 100<<10) // more than the buffers of a connection hold
	harness.EnableAuth(t, client)
	compacted, snapshot := make(chan error, 1), make(chan error, 1)
	go func() {
		_, err := nobody.Compact(harness.Context(t), 2)
		compacted <- err
	}()
	go func() {
		r, err := nobody.Snapshot(harness.Context(t))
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
	id := harness.MemberID(t, client, m)
	url := "http://" + harness.FreeAddress(t)
	harness.Retry(t, func(ctx context.Context) (*clientv3.MemberUpdateResponse, error) {
		return client.MemberUpdate(ctx, id, []string{url})
	})
	m.Stop()
	harness.StartReady(t, m, "--listen-peer-urls", url, "--initial-advertise-peer-urls", url)
}
