package e2e

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/proto/coordv1"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The programs of the last release and of the first one: 'make released' builds them.
const (
	released      = "bin/released/coordd"
	firstReleased = "bin/released/first/coordd"
)

// TestRollingUpgrade upgrades the members of a cluster from a release, one after the other, while clients
// write, read and watch. Nothing may be lost, and all members must end with the same store.
func TestRollingUpgrade(t *testing.T) {
	t.Run("first", func(t *testing.T) { testRollingUpgrade(t, firstReleased) })
	t.Run("last", func(t *testing.T) { testRollingUpgrade(t, released) })
}

func testRollingUpgrade(t *testing.T, release string) {
	o := startOperations(t, program(t, release), 3)
	o.during(t, "upgrade", func(t *testing.T) {
		leader, followers := splitLeader(t, o.cluster)
		for _, m := range append(followers, leader) {
			upgrade(t, m)
			o.log(t, "%s was upgraded", m.Name)
			// An earlier release would stop at the command, so it waits for the last member.
			voters := coordv1.NewVotersClient(newClient(t, m.ClientURL).ActiveConnection())
			_, err := voters.Keep(within(t, time.Minute), &coordv1.KeepRequest{Voters: new(uint32(3))})
			if want := map[bool]codes.Code{true: codes.OK, false: codes.FailedPrecondition}[m == leader]; status.Code(err) != want {
				t.Errorf("after the upgrade of %s, a policy for voters: %v, want %v", m.Name, err, want)
			}
		}
	})
	o.during(t, "compact", o.compact)
	o.stopLoad()
	o.check(t)
}

// upgrade restarts a member with the present program.
func upgrade(t *testing.T, m *cluster.Member) {
	t.Helper()
	restartWith(t, m, "bin/coordd")
}

func restartWith(t *testing.T, m *cluster.Member, path string) {
	t.Helper()
	m.Stop()
	m.Upgrade(program(t, path))
	startReady(t, m)
}

// TestRollingUpgradeWithUsers checks that users, tokens and permissions work while members of the first release and new ones run.
func TestRollingUpgradeWithUsers(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"simple": nil, "jwt": {"--auth-token", jwtSetting(t)}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := within(t, 2*time.Minute)
			c := startSpec(t, cluster.Spec{Program: program(t, firstReleased), Size: 3, NoUsers: true, Flags: append([]string{"--bcrypt-cost", "4"}, flags...)})
			enableAuth(t, newClient(t, c.Endpoints()...))
			root := login(t, "root", "r", c.Endpoints()...)
			steps := 0
			change := func() {
				user := fmt.Sprint("user-", steps)
				for _, do := range []func() error{
					func() error { _, err := root.RoleAdd(ctx, user); return err },
					func() error {
						_, err := root.RoleGrantPermission(ctx, user, user+"/", user+"0", clientv3.PermissionType(clientv3.PermReadWrite))
						return err
					},
					func() error { _, err := root.UserAdd(ctx, user, "secret"); return err },
					func() error { _, err := root.UserGrantRole(ctx, user, user); return err },
				} {
					if err := do(); err != nil {
						t.Fatalf("create %s: %v", user, err)
					}
				}
				for _, m := range c.Members {
					client := login(t, user, "secret", m.ClientURL)
					if _, err := client.Put(ctx, user+"/k", m.Name); err != nil {
						t.Errorf("a write of %s at %s: %v", user, m.Name, err)
					}
					if _, err := client.Put(ctx, "other", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
						t.Errorf("a write of %s without permission at %s: %v, want ErrPermissionDenied", user, m.Name, err)
					}
				}
				steps++
			}
			change()
			for _, m := range c.Members {
				upgrade(t, m)
				change()
			}
			if got, err := root.Get(ctx, "user-", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || got.Count != int64(steps) {
				t.Errorf("the store has %d keys of %d users, %v", got.Count, steps, err)
			}
			for _, m := range c.Members {
				checkLog(t, m)
			}
		})
	}
}

// TestHistoryAcrossReleases upgrades a cluster, takes it back to the last release, and upgrades it again. The members always
// agree. What the new version wrote keeps its time and user. What the release wrote has none: nothing is guessed.
func TestHistoryAcrossReleases(t *testing.T) {
	t.Parallel()
	ctx := within(t, 5*time.Minute)
	c := startSpec(t, cluster.Spec{Program: program(t, released), Size: 3})
	put := func(m *cluster.Member, value string) {
		t.Helper()
		client := newClient(t, m.ClientURL)
		await(t, "the put of "+value+" fails", func() bool { _, err := client.Put(ctx, "k", value); return err == nil })
	}
	put(c.Members[0], "old")
	for _, step := range []struct{ path, value string }{{"bin/coordd", "new"}, {released, "old"}, {"bin/coordd", "new"}} {
		for _, m := range c.Members {
			put(m, "mixed")
			restartWith(t, m, step.path)
		}
		put(c.Members[0], step.value)
		checkChains(t, c, newClient(t, c.Endpoints()...))
	}

	for _, m := range c.Members {
		got, err := coordv1.NewHistoryClient(newClient(t, m.ClientURL).ActiveConnection()).Changes(ctx, &coordv1.ChangesRequest{Key: []byte("k")})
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
