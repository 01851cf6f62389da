package e2e

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/proto/coordv1"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestRollingUpgrade upgrades the members of a cluster from a release, one after the other, while clients
// write, read and watch. Nothing may be lost, and all members must end with the same store.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	for name, release := range map[string]string{"first": firstReleased, "second": secondReleased, "last": released} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startOperated(t, release, 3)
			l := startLoad(t, c, c.Endpoints()...).watch(t)
			leader, followers := splitLeader(t, c)
			for _, m := range append(followers, leader) {
				l.rush(t)
				upgrade(t, m)
				// The releases of format 1 would stop at the command, so it waits for the last member.
				voters := coordv1.NewVotersClient(newClient(t, m.ClientURL).ActiveConnection())
				_, err := voters.Keep(within(t, patience), &coordv1.KeepRequest{Voters: new(uint32(3))})
				if want := map[bool]codes.Code{true: codes.OK, false: codes.FailedPrecondition}[m == leader || release == released]; status.Code(err) != want {
					t.Errorf("after the upgrade of %s, a policy for voters: %v, want %v", m.Name, err, want)
				}
			}
			l.compact(t)
			l.check(t)
			checkLogs(t, c.Members)
		})
	}
}

// upgrade restarts a member with the present program.
func upgrade(t *testing.T, m *cluster.Member) {
	t.Helper()
	restartWith(t, m, coordd)
}

func restartWith(t *testing.T, m *cluster.Member, path string) {
	t.Helper()
	m.Stop()
	m.Program = program(t, path)
	startReady(t, m)
}

// TestRollingUpgradeWithUsers checks that users, tokens and permissions work while members of the first release and new ones run.
func TestRollingUpgradeWithUsers(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"simple": nil, "jwt": {"--auth-token", jwtSetting(t)}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startSpec(t, cluster.Spec{Program: firstReleased, Size: 3, Flags: flags})
			root := newClient(t, c.Endpoints()...)
			change := func(user string) {
				addUser(t, root, user, user+"/", authpb.READWRITE)
				for _, m := range c.Members {
					client := login(t, user, user, m.ClientURL)
					put(t, client, user+"/k", m.Name)
					if _, err := client.Put(within(t, patience), "other", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
						t.Errorf("a write of %s without permission at %s: %v, want ErrPermissionDenied", user, m.Name, err)
					}
				}
			}
			change("user-first")
			for _, m := range c.Members {
				upgrade(t, m)
				change("user-" + m.Name)
			}
			wantKeys(t, root, "user-", 4)
			checkLogs(t, c.Members)
		})
	}
}

// TestHistoryAcrossReleases upgrades a cluster, takes it back to a release without a journal, and upgrades it again. The members always
// agree. What the new version wrote keeps its time and user. What the release wrote has none: nothing is guessed.
func TestHistoryAcrossReleases(t *testing.T) {
	t.Parallel()
	c := startSpec(t, cluster.Spec{Program: secondReleased, Size: 3})
	put := func(m *cluster.Member, value string) { put(t, newClient(t, m.ClientURL), "k", value) }
	put(c.Members[0], "old")
	for _, step := range []struct{ path, value string }{{coordd, "new"}, {secondReleased, "old"}, {coordd, "new"}} {
		for _, m := range c.Members {
			put(m, "mixed")
			restartWith(t, m, step.path)
		}
		put(c.Members[0], step.value)
		checkChains(t, c, newClient(t, c.Endpoints()...))
	}

	for _, m := range c.Members {
		got, err := coordv1.NewHistoryClient(newClient(t, m.ClientURL).ActiveConnection()).Changes(within(t, patience), &coordv1.ChangesRequest{Key: []byte("k")})
		if err != nil || len(got.Changes) < 13 {
			t.Fatalf("the changes at %s: %v, %v; want 13 or more", m.Name, got, err)
		}
		for _, change := range got.Changes {
			known, unknown := change.TimeMillis > 0 && change.User == "root", change.TimeMillis == 0 && change.User == ""
			if value := string(change.Value); value == "new" && !known || value == "old" && !unknown || !known && !unknown {
				t.Errorf("%s has the change %v", m.Name, change)
			}
		}
	}
}

// TestFleetUpgrade upgrades the voters and observers of a cluster with --join from the last release, one after the other, while
// clients write, read and watch. That costs no vote. Then a vote goes to another machine, and all go back to the release.
func TestFleetUpgrade(t *testing.T) {
	t.Parallel()
	c := startSpec(t, cluster.Spec{Program: released, Size: 5, Join: 3})
	l := startLoad(t, c, c.Endpoints()...).watch(t)
	roll := func(path string, voters []uint64) {
		for _, m := range c.Members {
			l.rush(t)
			restartWith(t, m, path)
		}
		if after := awaitThreeVoters(t, l.client, 0); !slices.Equal(after, voters) {
			t.Errorf("the voters were %x, and are %x after the restarts with %s", voters, after, path)
		}
	}
	voters := awaitThreeVoters(t, l.client, 0)
	roll(coordd, voters)

	await(t, "a voter cannot be removed", func() bool { // the others must have been connected for a while
		_, err := l.client.MemberRemove(within(t, patience), voters[0])
		return err == nil || errors.Is(err, rpctypes.ErrMemberNotFound)
	})
	roll(released, awaitThreeVoters(t, l.client, voters[0]))
	l.check(t)
}

// awaitThreeVoters waits until a cluster has three members that vote and have run, none of them gone, and returns their sorted IDs.
func awaitThreeVoters(t *testing.T, client *clientv3.Client, gone uint64) (ids []uint64) {
	t.Helper()
	awaitEvery(t, 200*time.Millisecond, "the cluster does not have three voters", func() bool {
		members := repeated(t, func(ctx context.Context) (*clientv3.MemberListResponse, error) { return client.MemberList(ctx) }).Members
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
