package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/recipes"
	"github.com/google/go-cmp/cmp"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestMoveFromEtcdAndBack follows docs/BACKUP.md: it moves a cluster from etcd to coordd and back. Keys, their
// history, leases, users and roles must survive.
func TestMoveFromEtcdAndBack(t *testing.T) {
	t.Parallel()
	source := startSpec(t, cluster.Spec{Program: etcd, NoUsers: true}).Members[0]
	lease := furnish(t, source)
	before := inventory(t, source, 0)
	backup := saveSnapshot(t, coordctl, source)
	source.Kill()

	c := startRestored(t, cluster.Spec{Size: 3}, backup)
	checkContent(t, c, before)
	checkRaised(t, c, before.Revision)
	put(t, newClient(t, c.Endpoints()...), "key/on coordd", "new", clientv3.WithLease(lease))
	checkWayBack(t, c.Members[0])
}

// checkWayBack restores a member's backup into etcd, and compares.
func checkWayBack(t *testing.T, m *cluster.Member) {
	t.Helper()
	before := inventory(t, m, 0)
	var version string
	_, err := fmt.Sscanf(mustRun(t, etcdutl, "version"), "etcdutl version: %s", &version)
	must(t, err)
	back := startRestored(t, cluster.Spec{Program: etcd}, saveSnapshot(t, coordctl, m, "--for-etcd", version))
	checkContent(t, back, before)
	checkUsers(t, back)
}

// TestEtcdsToolsMoveToEtcd restores into etcd a snapshot that etcdctl saved, and the store file of a stopped member. The
// users and roles of the file must mean the same to both servers.
func TestEtcdsToolsMoveToEtcd(t *testing.T) {
	t.Parallel()
	m := startSpec(t, cluster.Spec{NoUsers: true}).Members[0]
	ours, steps := newAuthSide(t, m.ClientURL), beforeEnable()
	enable := len(steps) - 2
	for _, step := range steps[:enable] {
		ours.do(t, step)
	}
	before, snapshot := inventory(t, m, 0), saveSnapshot(t, etcdctl, m)
	want := []string{fmt.Sprintf("\"Revision\" : %d\n", before.Revision), fmt.Sprintf("\"Keys\" : %d\n", len(before.Keys)), "\"Version\" : 3.7.0\n"}
	if got := mustRun(t, etcdutl, "snapshot", "status", snapshot, "-w", "fields"); !containsAll(got, want) {
		t.Errorf("the snapshot's status is %s, want %q", got, want)
	}
	checkContent(t, startRestored(t, cluster.Spec{Program: etcd}, snapshot), before)

	ours.do(t, steps[enable])
	m.Stop()
	back := startRestored(t, cluster.Spec{Program: etcd}, storeOf(m), "--skip-hash-check")
	startReady(t, m)
	everything := []authStep{{"root", "KV/Range", keys("\x00", "\x00")}}
	compareSteps(t, newAuthSide(t, m.ClientURL), newAuthSide(t, back.Members[0].ClientURL), slices.Concat(logins(), everything, accesses("alice")))
}

// furnish writes keys with a history, a lease, users and roles. The lease that it returns lives for two hours.
func furnish(t *testing.T, m *cluster.Member) clientv3.LeaseID {
	t.Helper()
	client := newClient(t, m.ClientURL)
	lease := grantLease(t, client, 7200)
	for i := range 100 {
		put(t, client, "key/"+string(rune('a'+i%10)), strings.Repeat("v", i))
	}
	put(t, client, "leased", "x", clientv3.WithLease(lease))
	ctx := within(t, patience)
	_, errDelete := client.Delete(ctx, "key/a")
	compact(t, client, 50)
	addAdmin(t, client, "root")
	addUser(t, client, "alice", "key/", authpb.READ)
	_, errPassword := client.UserChangePassword(ctx, "alice", alicesPassword)
	must(t, errors.Join(errDelete, errPassword))
	return lease
}

// alicesPassword is also in testdata/released-*.tgz.
const alicesPassword = "alice's"

// checkUsers enables authentication and logs in with a password from before the move.
func checkUsers(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	repeated(t, newClient(t, c.Endpoints()...).AuthEnable)
	alice := login(t, "alice", alicesPassword, c.Endpoints()...)
	wantKeys(t, alice, "key/b", 1)
	if _, err := alice.Put(within(t, patience), "key/b", "x"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("a write of alice: %v, want ErrPermissionDenied", err)
	}
}

// checkRaised checks that a restored cluster has written a new epoch first.
func checkRaised(t *testing.T, c *cluster.Cluster, restored int64) {
	t.Helper()
	epoch, revision, err := recipes.ReadEpoch(within(t, patience), newClient(t, c.Endpoints()...))
	if err != nil || epoch == 0 || revision != restored+1 {
		t.Errorf("the epoch is %d with revision %d, want the first write after restored revision %d: %v", epoch, revision, restored, err)
	}
}

// checkContent checks that every member has the content from before a move.
func checkContent(t *testing.T, c *cluster.Cluster, want held) {
	t.Helper()
	for _, m := range c.Members {
		if diff := cmp.Diff(want, inventory(t, m, want.Revision)); diff != "" {
			t.Errorf("content of %s of %s (-before +after):\n%s", m.Name, filepath.Base(m.Program), diff)
		}
	}
}

// held is the content of a cluster, as clients see it.
type held struct {
	Revision int64
	Hash     uint32 // of the history that was not compacted
	Keys     []string
	Old      []string           // keys at an earlier revision
	Leases   map[int64][]string // keys by lease
}

// inventory returns the content of a member at a revision; 0: the present one.
func inventory(t *testing.T, m *cluster.Member, revision int64) held {
	t.Helper()
	ctx, client := within(t, patience), newClient(t, m.ClientURL)
	list := func(revision int64) []string {
		got := get(t, client, "", clientv3.WithRev(revision), clientv3.WithPrefix())
		keys := make([]string, len(got.Kvs))
		for i, kv := range got.Kvs {
			keys[i] = fmt.Sprintf("%q=%q created %d modified %d version %d lease %x", kv.Key, kv.Value, kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
		}
		return keys
	}
	h := held{Keys: list(revision), Leases: map[int64][]string{}}
	hash, err := client.HashKV(ctx, m.ClientURL, revision)
	must(t, err)
	if h.Revision, h.Hash = revision, hash.Hash; revision == 0 {
		h.Revision = hash.Header.Revision
	}
	if earlier := max(hash.CompactRevision, 0) + 10; earlier < h.Revision {
		h.Old = list(earlier)
	}
	leases, err := client.Leases(ctx)
	must(t, err)
	for _, l := range leases.Leases {
		ttl, err := client.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
		must(t, err)
		for _, key := range ttl.Keys {
			h.Leases[int64(l.ID)] = append(h.Leases[int64(l.ID)], string(key))
		}
		slices.Sort(h.Leases[int64(l.ID)])
		h.Leases[-int64(l.ID)] = []string{(time.Duration(ttl.GrantedTTL) * time.Second).String()}
	}
	return h
}
