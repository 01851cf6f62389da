//go:build long

package recovery

import (
	"context"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/fence"
)

// TestRestoreEndsHolders restores a backup that lacks a held lock. The holder must learn that its lock is lost, and a
// resource must admit the next holder, even if its revision is lower. The test runs on coordd, on etcd and in a
// namespace.
func TestRestoreEndsHolders(t *testing.T) {
	t.Parallel()
	keepRevision := []string{"--bump-revision", "0"}
	plain := func(*clientv3.Client) {}
	inTeam := func(c *clientv3.Client) {
		c.KV, c.Watcher, c.Lease = namespace.NewKV(c.KV, "team/"), namespace.NewWatcher(c.Watcher, "team/"), namespace.NewLease(c.Lease, "team/")
	}
	for name, c := range map[string]struct {
		server, restorer string
		client           func(*clientv3.Client)
		flags            []string
	}{
		"coordd":                        {harness.Coordd, harness.Coordctl, plain, nil},
		"coordd in a namespace":         {harness.Coordd, harness.Coordctl, inTeam, nil},
		"coordd with the revision kept": {harness.Coordd, harness.Coordctl, plain, keepRevision},
		"coordd in a namespace with the revision kept": {harness.Coordd, harness.Coordctl, inTeam, keepRevision},
		"etcd":                {harness.Etcd, harness.Etcdutl, plain, nil},
		"etcd in a namespace": {harness.Etcd, harness.Etcdutl, inTeam, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := harness.Context(t)
			store := harness.Plan(t, cluster.Spec{Program: c.server, Flags: []string{"--watch-progress-notify-interval=1s"}})
			m := store.Members[0]
			harness.StartReady(t, m)
			all := harness.NewClient(t, store.Endpoints()...)
			former, next := harness.NewClient(t, store.Endpoints()...), harness.NewClient(t, store.Endpoints()...)
			c.client(former)
			c.client(next)

			session := harness.NewSession(t, former)
			backup := harness.SaveSnapshot(t, harness.Coordctl, m)
			for range 50 {
				harness.Put(t, all, "k", "")
			}
			awaitProgress(t, all, 2) // so the session's watch has received at least one
			held := mustLock(t, session)
			guard := fence.NewGuard(held.Token().Fields().Resource)
			testenv.Must(t, guard.Advance(held.Token()))

			m.Kill()
			harness.Restore(t, c.restorer, backup, store, store.Members, c.flags...)
			harness.StartReady(t, m)
			if c.restorer != harness.Coordctl {
				_, err := admin.BumpEpoch(ctx, all)
				testenv.Must(t, err)
			}

			if err := guard.Advance(mustLock(t, harness.NewSession(t, next)).Token()); err != nil {
				t.Errorf("the resource refuses the next holder: %v", err)
			}
			if err := guard.Do(held.Token(), func() error { return nil }); err == nil {
				t.Error("the resource admits the former holder")
			}
			select {
			case <-held.Context().Done():
			case <-ctx.Done():
				t.Errorf("the former holder does not learn that its lock is lost: %v", held.Valid())
			}
		})
	}
}

func mustLock(t *testing.T, s *recipes.Session) *recipes.Hold {
	t.Helper()
	h, err := recipes.NewMutex(s, "job", nil).Lock(t.Context())
	testenv.Must(t, err)
	return h
}

// awaitProgress returns when an idle watch has received n progress notifications.
func awaitProgress(t *testing.T, c *clientv3.Client, n int) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for resp := range c.Watch(ctx, "idle", clientv3.WithProgressNotify()) {
		if resp.IsProgressNotify() {
			n--
		}
		if n == 0 {
			return
		}
	}
	t.Fatal("the watch ended early")
}
