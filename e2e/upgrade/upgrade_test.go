//go:build long

package upgrade

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestRollingUpgrade upgrades the members of a cluster from the last release, one after the other, and then takes them back to it.
// Clients write, read and watch meanwhile. Nothing may be lost, and all members must end with the same store.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	c := harness.StartFilled(t, harness.Released, 3)
	l := harness.StartLoad(t, c, c.Endpoints()...).Watch(t)

	for _, program := range []string{harness.Coordd, harness.Released} {
		leader, followers := harness.SplitLeader(t, c)
		for _, m := range append(followers, leader) {
			l.Rush(t)
			harness.RestartWith(t, m, program)
			voters := coordv1.NewVotersClient(harness.NewClient(t, m.ClientURL).ActiveConnection())
			harness.Retry(t, func(ctx context.Context) (*coordv1.KeepResponse, error) {
				return voters.Keep(ctx, &coordv1.KeepRequest{Voters: new(uint32(3))})
			})
		}
		l.Compact(t)
	}

	l.Check(t)
	harness.CheckLogs(t, c.Members)
}

// TestRestoredStoreBesideTheLastRelease runs a member of the last release on a store whose revision was raised without a compaction.
func TestRestoredStoreBesideTheLastRelease(t *testing.T) {
	t.Parallel()
	old := harness.StartCluster(t, 1)
	last := harness.Put(t, harness.NewClient(t, old.Endpoints()...), "k", "old")
	c := harness.StartRestored(t, cluster.Spec{Size: 3}, harness.SaveSnapshot(t, harness.Coordctl, old.Members[0]))
	harness.RestartWith(t, c.Members[0], harness.Released)

	client := harness.NewClient(t, c.Members[0].ClientURL)
	harness.Put(t, client, "k", "new")
	if got := harness.Get(t, client, "k", clientv3.WithRev(last)).Kvs; len(got) != 1 || string(got[0].Value) != "old" {
		t.Errorf("at the backup's revision, the key is %v", got)
	}
	harness.CheckHashes(t, c)
	harness.Compact(t, client, last+1)
	harness.CheckHashes(t, c)
	harness.CheckChains(t, c, client)

	harness.RestartWith(t, c.Members[0], harness.Coordd)
	watch := harness.NewClient(t, c.Members[0].ClientURL).Watch(harness.Context(t), "k", clientv3.WithRev(last+2))
	if got := <-watch; got.CompactRevision == 0 {
		t.Errorf("after the upgrade, a watch from a skipped revision has %v, %v", got.Events, got.Err())
	}
}

// TestUsersBesideTheLastRelease checks that users, tokens and permissions work while members of the last release and new ones run.
func TestUsersBesideTheLastRelease(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"simple": nil, "jwt": {"--auth-token", harness.JWTSetting(t)}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := harness.StartSpec(t, cluster.Spec{Program: harness.Released, Size: 3, Flags: flags})
			root := harness.NewClient(t, c.Endpoints()...)
			change := func(user string) {
				harness.AddUser(t, root, user, user+"/", authpb.READWRITE)
				for _, m := range c.Members {
					client := harness.Login(t, user, user, m.ClientURL)
					harness.Put(t, client, user+"/k", m.Name)
					if _, err := client.Put(harness.Context(t), "other", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
						t.Errorf("a write of %s without permission at %s: %v, want ErrPermissionDenied", user, m.Name, err)
					}
				}
			}
			change("user-first")
			for _, m := range c.Members {
				harness.Upgrade(t, m)
				change("user-" + m.Name)
			}
			harness.WantKeys(t, root, "user-", 4)
			harness.CheckLogs(t, c.Members)
		})
	}
}

// TestSignOutBesideTheLastRelease checks that members of both releases agree about the store after a token has ended.
func TestSignOutBesideTheLastRelease(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Program: harness.Released, Size: 3})
	harness.Upgrade(t, c.Members[0])
	harness.Upgrade(t, c.Members[1])
	root, member := harness.NewClient(t, c.Endpoints()...), c.Members[0].ClientURL
	token, err := cluster.Login(harness.Context(t), member)
	testenv.Must(t, err)

	request, err := http.NewRequestWithContext(harness.Context(t), http.MethodPost, member+"/console/sign-out", nil)
	testenv.Must(t, err)
	request.Header.Set("Authorization", token)
	response, err := harness.NewHTTPClient(t, &http.Transport{TLSClientConfig: cluster.TLS()}).Do(request)
	testenv.Must(t, err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatalf("the sign-out has the status %s", response.Status)
	}

	harness.CheckChains(t, c, root)
	harness.CheckLogs(t, c.Members)
}

// TestFleetUpgrade upgrades the voters and observers of a cluster with --join from the last release, one after the other, while
// clients write, read and watch. That costs no vote. Then a vote goes to another machine, and all go back to the release.
func TestFleetUpgrade(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Program: harness.Released, Size: 5, Join: 3})
	l := harness.StartLoad(t, c, c.Endpoints()...).Watch(t)
	roll := func(path string, voters []uint64) {
		for _, m := range c.Members {
			l.Rush(t)
			harness.RestartWith(t, m, path)
		}
		if after := awaitThreeVoters(t, l.Client, 0); !slices.Equal(after, voters) {
			t.Errorf("the voters were %x, and are %x after the restarts with %s", voters, after, path)
		}
	}
	voters := awaitThreeVoters(t, l.Client, 0)
	roll(harness.Coordd, voters)

	harness.Await(t, "a voter cannot be removed", func() bool { // the others must have been connected for a while
		_, err := l.Client.MemberRemove(harness.Context(t), voters[0])
		return err == nil || errors.Is(err, rpctypes.ErrMemberNotFound)
	})
	roll(harness.Released, awaitThreeVoters(t, l.Client, voters[0]))
	l.Check(t)
}

// awaitThreeVoters waits until a cluster has three members that vote and have run, none of them gone, and returns their sorted IDs.
func awaitThreeVoters(t *testing.T, client *clientv3.Client, gone uint64) (ids []uint64) {
	t.Helper()
	harness.AwaitEvery(t, 200*time.Millisecond, "the cluster does not have three voters", func() bool {
		members := harness.Retry(t, func(ctx context.Context) (*clientv3.MemberListResponse, error) { return client.MemberList(ctx) }).Members
		ids = nil
		for _, m := range members {
			if !m.IsLearner && len(m.ClientURLs) > 0 && m.ID != gone {
				ids = append(ids, m.ID)
			}
		}
		return len(members) == 3 && len(ids) == 3
	})
	slices.Sort(ids)
	return ids
}
