//go:build long

package upgrade

import (
	"context"
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// TestWithLockBesideTheLastRelease has a user who may not write etcd's layout at first, in a cluster in which only one member
// is upgraded. Its clients call that member, another one, and all in turn.
func TestWithLockBesideTheLastRelease(t *testing.T) {
	t.Parallel()
	const name = "shop"
	c := harness.StartSpec(t, cluster.Spec{Program: harness.Released, Size: 3})
	harness.Upgrade(t, c.Members[0])
	root := harness.NewClient(t, c.Members[0].ClientURL)
	harness.AddUser(t, root, name, "/coordd/", authpb.Permission_READWRITE)
	clients := map[string]*clientv3.Client{
		"the upgraded member": harness.Login(t, name, name, c.Members[0].ClientURL),
		"an earlier member":   harness.Login(t, name, name, c.Members[1].ClientURL),
		"all members":         harness.Login(t, name, name, c.Endpoints()...),
	}

	etcdSession, err := concurrency.NewSession(root, concurrency.WithTTL(600))
	testenv.Must(t, err)
	defer etcdSession.Close()

	// underEachLock lets each client hold the lock several times: its first lock is no guess, and the others reach each member.
	underEachLock := func(check func(holder string)) {
		for holder, client := range clients {
			for range 4 {
				err := recipes.Locker{TTLSeconds: 600}.WithLock(harness.Context(t), client, name, func(context.Context, fence.Token) error {
					check(holder)
					return nil
				})
				testenv.Must(t, err)
			}
		}
	}

	underEachLock(func(holder string) {
		harness.WantKeys(t, root, name+"/", 0)
		for other, client := range clients {
			err := recipes.Locker{TTLSeconds: 600, Try: true}.WithLock(harness.Context(t), client, name, func(context.Context, fence.Token) error {
				return nil
			})
			if !errors.Is(err, recipes.ErrLocked) {
				t.Errorf("a try at %s returned %v while a client of %s held the lock", other, err, holder)
			}
		}
	})

	_, err = root.RoleGrantPermission(harness.Context(t), name, name+"/", name+"0", clientv3.PermissionType(clientv3.PermReadWrite))
	testenv.Must(t, err)
	underEachLock(func(holder string) {
		if err := concurrency.NewMutex(etcdSession, name).TryLock(harness.Context(t)); !errors.Is(err, concurrency.ErrLocked) {
			t.Errorf("a try of etcd's library returned %v while a client of %s held the lock", err, holder)
		}
	})
	harness.CheckChains(t, c, root)
}
