package e2e

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
)

// addMember plans a member and adds it to the cluster, as a learner or as a voter. Like etcd, coordd refuses changes until
// the members were connected for five seconds.
func addMember(t *testing.T, c *cluster.Cluster, client *clientv3.Client, learner bool) (*cluster.Member, uint64) {
	t.Helper()
	m, err := c.Prepare()
	must(t, err)
	adopt(t, m)
	add := client.MemberAdd
	if learner {
		add = client.MemberAddAsLearner
	}
	return m, repeated(t, func(ctx context.Context) (*clientv3.MemberAddResponse, error) { return add(ctx, []string{m.PeerURL}) }).Member.ID
}

func promote(t *testing.T, client *clientv3.Client, id uint64) {
	t.Helper()
	repeated(t, func(ctx context.Context) (*clientv3.MemberPromoteResponse, error) {
		return client.MemberPromote(ctx, id)
	}, rpctypes.ErrMemberLearnerNotReady)
}

// removeMember removes a running member, which must then end.
func removeMember(t *testing.T, c *cluster.Cluster, client *clientv3.Client, m *cluster.Member) {
	t.Helper()
	id := memberID(t, client, m)
	repeated(t, func(ctx context.Context) (*clientv3.MemberRemoveResponse, error) { return client.MemberRemove(ctx, id) })
	expectExit(t, m, wasRemoved)
	c.Forget(m)
}

const wasRemoved = "was removed from the cluster and cannot rejoin"

// TestMembersComeAndGo adds a learner, promotes it and removes another member, while a client writes.
func TestMembersComeAndGo(t *testing.T) {
	t.Parallel()
	c := startSpec(t, cluster.Spec{Size: 3, Plain: true}) // nobody logs in at a learner
	leader, followers := splitLeader(t, c)
	client := newClient(t, leader.ClientURL, followers[0].ClientURL)
	fill(t, client, 100, 4096)
	term := statusOf(t, client, leader).RaftTerm
	var writing errgroup.Group
	var done atomic.Bool
	writing.Go(func() (err error) {
		for ; err == nil && !done.Load(); time.Sleep(5 * time.Millisecond) {
			if _, err = client.Put(t.Context(), "w", ""); errors.Is(err, rpctypes.ErrTooManyRequests) {
				err = nil
			}
		}
		return err
	})

	joined, id := addMember(t, c, client, true)
	if _, err := client.MemberPromote(within(t, patience), id); !errors.Is(err, rpctypes.ErrMemberLearnerNotReady) {
		t.Errorf("promotion of a learner that does not run: %v, want ErrMemberLearnerNotReady", err)
	}
	startReady(t, joined)
	own := newClient(t, joined.ClientURL)
	wantKeys(t, own, "fill/", 100, clientv3.WithSerializable())
	if _, err := own.Get(within(t, patience), "w"); !errors.Is(err, rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner)) {
		t.Errorf("a linearizable read of a learner: %v, want a refusal", err)
	}
	promote(t, newClient(t, followers[0].ClientURL), id) // a follower forwards the request to the leader
	await(t, "the promoted member refuses linearizable reads", func() bool {
		_, err := own.Get(within(t, patience), "w")
		return err == nil
	})

	removeMember(t, c, client, followers[1])
	expectRefusal(t, followers[1], wasRemoved)
	done.Store(true)
	if members := listMembers(t, client); len(members) != 3 {
		t.Errorf("the members are %v, want three", members)
	}
	// On a slow machine, an election can happen at any time.
	if err := writing.Wait(); err != nil && statusOf(t, client, leader).RaftTerm == term {
		t.Errorf("a write failed during the changes of members: %v", err)
	}
	checkHashes(t, c)
}

// TestJoiningWaitsForTheOthers checks that a new member that starts while all others restart joins when one is back.
func TestJoiningWaitsForTheOthers(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	joins, _ := addMember(t, c, newClient(t, c.Endpoints()...), true)
	c.Members[0].Kill()
	must(t, joins.Start())
	awaitLog(t, joins, `"msg":"member"`) // next, the new member asks the others
	startReady(t, c.Members[0])
	if err := joins.AwaitReady(within(t, patience)); err != nil {
		t.Error(err)
	}
}

// TestForcedCluster starts one member with --force-new-cluster. It must continue alone with all data, accept new
// members, and refuse the old ones.
func TestForcedCluster(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	leader, followers := splitLeader(t, c)
	client := newClient(t, leader.ClientURL)
	fill(t, client, 100, 4096)
	left := followers[0]
	get(t, newClient(t, left.ClientURL), "x") // afterwards it has all keys

	left.Kill()
	must(t, left.Start("--force-new-cluster"))
	expectExit(t, left, "stop them first") // refused, because the others still run
	c.Kill()
	startReady(t, left, "--force-new-cluster")
	client = newClient(t, left.ClientURL)
	wantKeys(t, client, "fill/", 100)
	if members := listMembers(t, client); len(members) != 1 {
		t.Errorf("the members are %v, want one", members)
	}
	expectRefusal(t, leader, wasRemoved)
	left.Stop()
	startReady(t, left) // without the flag

	c.Forget(leader)
	c.Forget(followers[1])
	joined, _ := addMember(t, c, client, false)
	startReady(t, joined)
	put(t, newClient(t, joined.ClientURL), "after", "1")
	checkHashes(t, c)
}

// TestEtcdctlChangesMembers replaces a member with the real etcdctl. The member that was removed while it was down must
// refuse to start, with and without its data.
func TestEtcdctlChangesMembers(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	leader, followers := splitLeader(t, c)
	client := newClient(t, leader.ClientURL)
	operate := func(want string, args ...string) {
		t.Helper()
		if out := mustRun(t, etcdctl, append(args, "--endpoints", leader.ClientURL+","+followers[0].ClientURL)...); !strings.Contains(out, want) {
			t.Errorf("etcdctl %v: want %q in\n%s", args, want, out)
		}
	}
	id := func(m *cluster.Member) string { return fmt.Sprintf("%x", memberID(t, client, m)) }

	operate("Leadership transferred from "+id(leader)+" to "+id(followers[0]), "move-leader", id(followers[0]))
	// coordctl also takes a name. It must find the leader behind another endpoint, and the member that has the name.
	for _, move := range [][2]*cluster.Member{{followers[0], followers[1]}, {followers[1], leader}} {
		from, to := move[0], move[1]
		out := mustRun(t, coordctl, "move-leader", to.Name, "--endpoints", to.ClientURL+","+from.ClientURL)
		if now, _ := splitLeader(t, c); now != to || !strings.Contains(out, "from "+id(from)+" to "+id(to)) {
			t.Fatalf("after coordctl move-leader %s, %s leads:\n%s", to.Name, now.Name, out)
		}
	}
	operate("updated in cluster", "member", "update", id(followers[1]), "--peer-urls", followers[1].PeerURL+",http://127.0.0.1:1")
	operate("http://127.0.0.1:1,", "member", "list")
	operate("updated in cluster", "member", "update", id(followers[1]), "--peer-urls", followers[1].PeerURL)
	joined, joinedID := addMember(t, c, client, true)
	startReady(t, joined)
	operate("promoted in cluster", "member", "promote", fmt.Sprintf("%x", joinedID))
	gone := followers[1]
	goneID := id(gone)
	gone.Kill()
	operate("removed from cluster", "member", "remove", goneID)
	c.Forget(gone)
	checkHashes(t, c)
	expectRefusal(t, gone, wasRemoved)
	remove(t, gone.DataDir)
	expectRefusal(t, gone, wasRemoved)
}

// TestMemberAddPrintsWhatCoorddReads starts a new member with the environment variables that 'member add' prints. It
// must join the cluster instead of starting a new one.
func TestMemberAddPrintsWhatCoorddReads(t *testing.T) {
	t.Parallel()
	first := startSpec(t, cluster.Spec{Plain: true}).Members[0] // the printed settings have no certificates
	peer := "http://" + freeAddress(t)
	cmd := command(t, coordd, "--data-dir", t.TempDir(), "--listen-peer-urls", peer,
		"--listen-client-urls", "http://127.0.0.1:0", "--advertise-client-urls", "http://127.0.0.1:0")
	for line := range strings.Lines(mustRun(t, coordctl, "--endpoints", first.ClientURL, "member", "add", "new", "--peer-urls", peer)) {
		name, value, ok := strings.Cut(strings.TrimSpace(line), "=")
		if text, err := strconv.Unquote(value); ok && err == nil {
			cmd.Env = append(cmd.Env, name+"="+text)
		}
	}
	background(t, cmd)
	client := newClient(t, first.ClientURL)
	await(t, fmt.Sprintf("no member joins with the environment %q", cmd.Env), func() bool {
		members := listMembers(t, client)
		return len(members) == 2 && len(members[0].ClientURLs) > 0 && len(members[1].ClientURLs) > 0
	})
}
