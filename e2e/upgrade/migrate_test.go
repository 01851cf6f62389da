//go:build long

package upgrade

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/datatool"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/admin"
)

// TestMoveFromEtcdAndBack follows docs/guides/move-from-etcd.md: it moves a cluster from etcd to coordd and back. Keys, their
// history, leases, users and roles must survive.
func TestMoveFromEtcdAndBack(t *testing.T) {
	t.Parallel()
	source := harness.StartSpec(t, cluster.Spec{Program: harness.Etcd, NoUsers: true}).Members[0]
	lease := furnish(t, source)
	before := harness.ContentOf(t, source, 0)
	backup := harness.SaveSnapshot(t, harness.Coordctl, source)
	source.Kill()

	c := harness.StartRestored(t, cluster.Spec{Size: 3}, backup)
	harness.CheckContent(t, c, before)
	checkRaised(t, c, before.Revision+datatool.DefaultBumpRevision)
	harness.Put(t, harness.NewClient(t, c.Endpoints()...), "key/on coordd", "new", clientv3.WithLease(lease))
	checkWayBack(t, c.Members[0])
}

// checkWayBack restores a member's backup into etcd, and compares.
func checkWayBack(t *testing.T, m *cluster.Member) {
	t.Helper()
	before := harness.ContentOf(t, m, 0)
	var version string
	_, err := fmt.Sscanf(harness.MustRun(t, harness.Etcdutl, "version"), "etcdutl version: %s", &version)
	testenv.Must(t, err)
	back := harness.StartRestored(t, cluster.Spec{Program: harness.Etcd}, harness.SaveSnapshot(t, harness.Coordctl, m, "--for-etcd", version))
	harness.CheckContent(t, back, before)
	checkUsers(t, back)
}

// furnish writes keys with a history, a lease, users and roles. The lease that it returns lives for two hours.
func furnish(t *testing.T, m *cluster.Member) clientv3.LeaseID {
	t.Helper()
	client := harness.NewClient(t, m.ClientURL)
	lease := harness.GrantLease(t, client, 7200)
	for i := range 100 {
		harness.Put(t, client, "key/"+string(rune('a'+i%10)), strings.Repeat("v", i))
	}
	harness.Put(t, client, "leased", "x", clientv3.WithLease(lease))
	ctx := harness.Context(t)
	_, errDelete := client.Delete(ctx, "key/a")
	harness.Compact(t, client, 50)
	harness.AddAdmin(t, client, "root")
	harness.AddUser(t, client, "alice", "key/", authpb.READ)
	_, errPassword := client.UserChangePassword(ctx, "alice", alicesPassword)
	testenv.Must(t, errors.Join(errDelete, errPassword))
	return lease
}

// alicesPassword is also in testdata/released-*.tgz.
const alicesPassword = "alice's"

// checkUsers enables authentication and logs in with a password from before the move.
func checkUsers(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	harness.Retry(t, harness.NewClient(t, c.Endpoints()...).AuthEnable)
	alice := harness.Login(t, "alice", alicesPassword, c.Endpoints()...)
	harness.WantKeys(t, alice, "key/b", 1)
	if _, err := alice.Put(harness.Context(t), "key/b", "x"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("a write of alice: %v, want ErrPermissionDenied", err)
	}
}

// checkRaised checks that a restored cluster has written a new epoch first.
func checkRaised(t *testing.T, c *cluster.Cluster, restored int64) {
	t.Helper()
	epoch, revision, err := admin.ReadEpoch(harness.Context(t), harness.NewClient(t, c.Endpoints()...))
	if err != nil || epoch == 0 || revision != restored+1 {
		t.Errorf("the epoch is %d with revision %d, want the first write after restored revision %d: %v", epoch, revision, restored, err)
	}
}
