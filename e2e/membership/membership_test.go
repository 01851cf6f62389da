//go:build long

package membership

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestMembersComeAndGo adds a learner, promotes it and removes another member, while a client writes.
func TestMembersComeAndGo(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 3, Plain: true}) // nobody logs in at a learner
	leader, followers := harness.SplitLeader(t, c)
	client := harness.NewClient(t, leader.ClientURL, followers[0].ClientURL)
	harness.Fill(t, client, 100, 4096)
	term := harness.StatusOf(t, client, leader).RaftTerm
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

	joined, id := harness.AddMember(t, c, client, true)
	if _, err := client.MemberPromote(harness.Context(t), id); !errors.Is(err, rpctypes.ErrMemberLearnerNotReady) {
		t.Errorf("promotion of a learner that does not run: %v, want ErrMemberLearnerNotReady", err)
	}
	harness.StartReady(t, joined)
	own := harness.NewClient(t, joined.ClientURL)
	harness.WantKeys(t, own, "fill/", 100, clientv3.WithSerializable())
	if _, err := own.Get(harness.Context(t), "w"); !errors.Is(err, rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner)) {
		t.Errorf("a linearizable read of a learner: %v, want a refusal", err)
	}
	harness.Promote(t, harness.NewClient(t, followers[0].ClientURL), id) // a follower forwards the request to the leader
	harness.Await(t, "the promoted member refuses linearizable reads", func() bool {
		_, err := own.Get(harness.Context(t), "w")
		return err == nil
	})

	harness.RemoveMember(t, c, client, followers[1])
	harness.ExpectRefusal(t, followers[1], harness.WasRemoved)
	done.Store(true)
	if members := harness.ListMembers(t, client); len(members) != 3 {
		t.Errorf("the members are %v, want three", members)
	}
	// On a slow machine, an election can happen at any time.
	if err := writing.Wait(); err != nil && harness.StatusOf(t, client, leader).RaftTerm == term {
		t.Errorf("a write failed during the changes of members: %v", err)
	}
	harness.CheckHashes(t, c)
}

// TestJoiningWaitsForTheOthers checks that a new member that starts while all others restart joins when one is back.
func TestJoiningWaitsForTheOthers(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 1)
	joins, _ := harness.AddMember(t, c, harness.NewClient(t, c.Endpoints()...), true)
	c.Members[0].Kill()
	testenv.Must(t, joins.Start())
	harness.AwaitLog(t, joins, `"msg":"member"`) // next, the new member asks the others
	harness.StartReady(t, c.Members[0])
	if err := joins.AwaitReady(harness.Context(t)); err != nil {
		t.Error(err)
	}
}

// TestForcedCluster starts one member with --force-new-cluster. It must continue alone with all data, accept new
// members, and refuse the old ones.
func TestForcedCluster(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	leader, followers := harness.SplitLeader(t, c)
	client := harness.NewClient(t, leader.ClientURL)
	harness.Fill(t, client, 100, 4096)
	left := followers[0]
	harness.Get(t, harness.NewClient(t, left.ClientURL), "x") // afterwards it has all keys

	left.Kill()
	testenv.Must(t, left.Start("--force-new-cluster"))
	harness.ExpectExit(t, left, "stop them first") // refused, because the others still run
	c.Kill()
	harness.StartReady(t, left, "--force-new-cluster")
	client = harness.NewClient(t, left.ClientURL)
	harness.WantKeys(t, client, "fill/", 100)
	if members := harness.ListMembers(t, client); len(members) != 1 {
		t.Errorf("the members are %v, want one", members)
	}
	harness.ExpectRefusal(t, leader, harness.WasRemoved)
	left.Stop()
	harness.StartReady(t, left) // without the flag

	c.Forget(leader)
	c.Forget(followers[1])
	joined, _ := harness.AddMember(t, c, client, false)
	harness.StartReady(t, joined)
	harness.Put(t, harness.NewClient(t, joined.ClientURL), "after", "1")
	harness.CheckHashes(t, c)
}

// TestEtcdctlChangesMembers replaces a member with the real etcdctl. The member that was removed while it was down must
// refuse to start, with and without its data.
func TestEtcdctlChangesMembers(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	leader, followers := harness.SplitLeader(t, c)
	client := harness.NewClient(t, leader.ClientURL)
	operate := func(want string, args ...string) {
		t.Helper()
		if out := harness.MustRun(t, harness.Etcdctl, append(args, "--endpoints", leader.ClientURL+","+followers[0].ClientURL)...); !strings.Contains(out, want) {
			t.Errorf("etcdctl %v: want %q in\n%s", args, want, out)
		}
	}
	id := func(m *cluster.Member) string { return fmt.Sprintf("%x", harness.MemberID(t, client, m)) }

	operate("Leadership transferred from "+id(leader)+" to "+id(followers[0]), "move-leader", id(followers[0]))
	// coordctl also takes a name. It must find the leader behind another endpoint, and the member that has the name.
	for _, move := range [][2]*cluster.Member{{followers[0], followers[1]}, {followers[1], leader}} {
		from, to := move[0], move[1]
		out := harness.MustRun(t, harness.Coordctl, "move-leader", to.Name, "--endpoints", to.ClientURL+","+from.ClientURL)
		if now, _ := harness.SplitLeader(t, c); now != to || !strings.Contains(out, "from "+id(from)+" to "+id(to)) {
			t.Fatalf("after coordctl move-leader %s, %s leads:\n%s", to.Name, now.Name, out)
		}
	}
	operate("updated in cluster", "member", "update", id(followers[1]), "--peer-urls", followers[1].PeerURL+",http://127.0.0.1:1")
	operate("http://127.0.0.1:1,", "member", "list")
	operate("updated in cluster", "member", "update", id(followers[1]), "--peer-urls", followers[1].PeerURL)
	joined, joinedID := harness.AddMember(t, c, client, true)
	harness.StartReady(t, joined)
	operate("promoted in cluster", "member", "promote", fmt.Sprintf("%x", joinedID))
	gone := followers[1]
	goneID := id(gone)
	gone.Kill()
	operate("removed from cluster", "member", "remove", goneID)
	c.Forget(gone)
	harness.CheckHashes(t, c)
	harness.ExpectRefusal(t, gone, harness.WasRemoved)
	harness.RemoveAll(t, gone.DataDir)
	harness.ExpectRefusal(t, gone, harness.WasRemoved)
}

// TestMemberAddPrintsWhatCoorddReads starts a new member with the environment variables that 'member add' prints. It
// must join the cluster instead of starting a new one.
func TestMemberAddPrintsWhatCoorddReads(t *testing.T) {
	t.Parallel()
	first := harness.StartSpec(t, cluster.Spec{Plain: true}).Members[0] // the printed settings have no certificates
	peer := "http://" + harness.FreeAddress(t)
	cmd := harness.Command(t, harness.Coordd, "--data-dir", t.TempDir(), "--listen-peer-urls", peer,
		"--listen-client-urls", "http://127.0.0.1:0", "--advertise-client-urls", "http://127.0.0.1:0")
	for line := range strings.Lines(harness.MustRun(t, harness.Coordctl, "--endpoints", first.ClientURL, "member", "add", "new", "--peer-urls", peer)) {
		name, value, ok := strings.Cut(strings.TrimSpace(line), "=")
		if text, err := strconv.Unquote(value); ok && err == nil {
			cmd.Env = append(cmd.Env, name+"="+text)
		}
	}
	harness.Background(t, cmd)
	client := harness.NewClient(t, first.ClientURL)
	harness.Await(t, fmt.Sprintf("no member joins with the environment %q", cmd.Env), func() bool {
		members := harness.ListMembers(t, client)
		return len(members) == 2 && len(members[0].ClientURLs) > 0 && len(members[1].ClientURLs) > 0
	})
}
