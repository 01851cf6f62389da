package restore_test

import (
	"errors"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"

	"github.com/coordd/coordd/coordd"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/fence"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

func TestEpochKeyIsThatOfTheRecipes(t *testing.T) {
	if kvcore.EpochKey != recipes.EpochKey {
		t.Errorf("the epoch key of kvcore is %s, that of recipes is %s", kvcore.EpochKey, recipes.EpochKey)
	}
}

// runOnce starts a member of a cluster of one, lets f talk to it, and stops it.
func runOnce(t *testing.T, cfg coordd.Config, f func(*clientv3.Client)) {
	t.Helper()
	s, err := coordd.Start(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer s.Stop()
	f(clientOf(t, s))
}

// TestEachRestoreHasItsOwnEpoch restores one backup twice with the same flags, and then a
// backup of the restored cluster.
func TestEachRestoreHasItsOwnEpoch(t *testing.T) {
	settings, restores := plan(t, unpack(t, "etcd-3.7.3"), 1)
	var epochs []uint64
	for i := range 3 {
		settings[0].DataDir = filepath.Join(t.TempDir(), "data")
		restores[0].DataDir = settings[0].DataDir
		if i == 2 {
			restores[0].SkipHashCheck = true // the store of a stopped member has no checksum
		}
		layout := mustRestore(t, restores[0])
		runOnce(t, settings[0], func(c *clientv3.Client) { epochs = append(epochs, epochOf(t, c)) })
		if i == 1 {
			restores[0].Snapshot = layout.Store()
		}
	}
	if !(0 < epochs[0] && epochs[0] < epochs[1] && epochs[1] < epochs[2]) {
		t.Errorf("the epochs %d do not increase", epochs)
	}
}

// TestNoWriteComesBeforeTheEpoch: clients already send writes to every member before the
// new cluster has a leader.
func TestNoWriteComesBeforeTheEpoch(t *testing.T) {
	settings, restores := plan(t, unpack(t, "etcd-3.7.3"), 3)
	var servers []*coordd.Server
	var writing sync.WaitGroup
	for i, cfg := range restores {
		mustRestore(t, cfg)
		s, err := coordd.Start(settings[i], slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Stop)
		servers = append(servers, s)
		c, err := clientv3.New(clientv3.Config{Endpoints: s.ClientURLs(), Logger: zap.NewNop()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		for range 8 {
			writing.Go(func() {
				for written := false; !written && t.Context().Err() == nil; {
					_, err := c.Put(t.Context(), "eager", "")
					written = err == nil
				}
			})
		}
	}
	writing.Wait()
	c := clientOf(t, servers[0])
	first := <-c.Watch(t.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(newest+1))
	if len(first.Events) == 0 || string(first.Events[0].Kv.Key) != recipes.EpochKey || first.Events[0].Kv.ModRevision != newest+1 {
		t.Fatalf("the first write of the new cluster is %v, %v; want the epoch", first.Events, first.Err())
	}
	for _, e := range first.Events[1:] {
		if string(e.Kv.Key) == recipes.EpochKey {
			t.Error("the epoch was raised twice")
		}
	}
}

// TestRestartDoesNotRaiseTheEpoch: only a restore raises the epoch.
func TestRestartDoesNotRaiseTheEpoch(t *testing.T) {
	settings, restores := plan(t, unpack(t, "etcd-3.7.3"), 1)
	mustRestore(t, restores[0])
	var epochs [2]uint64
	for i := range epochs {
		runOnce(t, settings[0], func(c *clientv3.Client) { epochs[i] = epochOf(t, c) })
	}
	if epochs[0] == 0 || epochs[0] != epochs[1] {
		t.Errorf("epoch %d before the restart, %d after it", epochs[0], epochs[1])
	}
}

// TestEpochRisesWithoutAUser: the epoch rises even if the store requires users and has a
// NOSPACE alarm.
func TestEpochRisesWithoutAUser(t *testing.T) {
	settings, restores := plan(t, unpack(t, "etcd-3.5.35"), 1)
	mustRestore(t, restores[0])
	runOnce(t, settings[0], func(c *clientv3.Client) {
		if _, _, err := admin.ReadEpoch(t.Context(), c); err == nil {
			t.Error("the restored cluster does not require a user")
		}
		root, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Username: "root", Password: "rootpw", Logger: zap.NewNop()})
		if err != nil {
			t.Fatal(err)
		}
		defer root.Close()
		if epochOf(t, root) == 0 {
			t.Error("the epoch was not raised")
		}
	})
}

// TestFullStoreRaisesNamespacesLater: while a NOSPACE alarm prevents the put of a
// namespace's epoch, the alarm can be disarmed. The first put of a client comes after the
// epoch.
func TestFullStoreRaisesNamespacesLater(t *testing.T) {
	settings, restores := plan(t, unpack(t, "etcd-3.7.3"), 1)
	backup := mustRestore(t, restores[0])
	team := "team" + recipes.EpochKey
	runOnce(t, settings[0], func(c *clientv3.Client) {
		_, err := c.Put(t.Context(), team, "7")
		if err == nil {
			_, err = pb.NewMaintenanceClient(c.ActiveConnection()).Alarm(t.Context(), &pb.AlarmRequest{
				Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1,
			})
		}
		if err != nil {
			t.Fatal(err)
		}
	})
	settings[0].DataDir = filepath.Join(t.TempDir(), "data")
	restores[0].DataDir, restores[0].Snapshot, restores[0].SkipHashCheck = settings[0].DataDir, backup.Store(), true
	mustRestore(t, restores[0])
	runOnce(t, settings[0], func(c *clientv3.Client) {
		if _, err := c.Put(t.Context(), "k", ""); !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Errorf("a put into the full store: %v, want ErrNoSpace", err)
		}
		if _, err := c.AlarmDisarm(t.Context(), &clientv3.AlarmMember{}); err != nil {
			t.Fatal(err)
		}
		put, err := c.Put(t.Context(), "k", "")
		if err != nil {
			t.Fatal(err)
		}
		found, err := c.Get(t.Context(), team)
		if err != nil {
			t.Fatal(err)
		}
		if kv := found.Kvs[0]; string(kv.Value) == "7" || kv.ModRevision >= put.Header.Revision {
			t.Errorf("key %s has value %s at revision %d; the first put has revision %d", kv.Key, kv.Value, kv.ModRevision, put.Header.Revision)
		}
	})
}

// TestTokenFromBeforeARestoreIsOfAnotherEpoch: a lock that was granted after the backup,
// and a lock that is granted after the restore, may have the same revision. Their tokens
// differ in the epoch, so that no guard confuses them.
func TestTokenFromBeforeARestoreIsOfAnotherEpoch(t *testing.T) {
	settings, restores := plan(t, unpack(t, "etcd-3.7.3"), 1)
	tokens := make([]fence.Token, 2)
	for i := range tokens {
		settings[0].DataDir = filepath.Join(t.TempDir(), "data")
		restores[0].DataDir = settings[0].DataDir
		mustRestore(t, restores[0])
		runOnce(t, settings[0], func(c *clientv3.Client) { tokens[i] = lockOnce(t, c) })
	}
	if tokens[0].Revision() != tokens[1].Revision() {
		t.Fatalf("the tokens have revisions %d and %d, but this test needs equal ones", tokens[0].Revision(), tokens[1].Revision())
	}
	if order, err := tokens[0].Compare(tokens[1]); err == nil {
		t.Errorf("tokens %s and %s of different epochs compare as %d, want an error", tokens[0], tokens[1], order)
	}
}

// lockOnce acquires and releases a lock, and returns its token.
func lockOnce(t *testing.T, c *clientv3.Client) fence.Token {
	t.Helper()
	session, err := recipes.NewSession(t.Context(), c, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()
	hold, err := recipes.NewMutex(session, "lock", nil).Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return hold.Token()
}
