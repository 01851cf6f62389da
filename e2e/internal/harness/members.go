package harness

import (
	"context"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/testenv"
)

// AddMember plans a member and adds it to the cluster, as a learner or as a voter. Like etcd, coordd refuses changes until
// the members were connected for five seconds.
func AddMember(t *testing.T, c *cluster.Cluster, client *clientv3.Client, learner bool) (*cluster.Member, uint64) {
	t.Helper()
	m, err := c.Prepare()
	testenv.Must(t, err)
	KillOnCleanup(t, m)
	add := client.MemberAdd
	if learner {
		add = client.MemberAddAsLearner
	}
	return m, Retry(t, func(ctx context.Context) (*clientv3.MemberAddResponse, error) { return add(ctx, []string{m.PeerURL}) }).Member.ID
}

// Promote makes a learner a voter, once it has caught up.
func Promote(t *testing.T, client *clientv3.Client, id uint64) {
	t.Helper()
	Retry(t, func(ctx context.Context) (*clientv3.MemberPromoteResponse, error) {
		return client.MemberPromote(ctx, id)
	}, rpctypes.ErrMemberLearnerNotReady)
}

// RemoveMember removes a running member, which must then end.
func RemoveMember(t *testing.T, c *cluster.Cluster, client *clientv3.Client, m *cluster.Member) {
	t.Helper()
	id := MemberID(t, client, m)
	Retry(t, func(ctx context.Context) (*clientv3.MemberRemoveResponse, error) { return client.MemberRemove(ctx, id) })
	ExpectExit(t, m, WasRemoved)
	c.Forget(m)
}

// WasRemoved is what a removed member logs.
const WasRemoved = "was removed from the cluster and cannot rejoin"

// StartObserver runs an observer of a cluster until the test ends.
func StartObserver(t *testing.T, c *cluster.Cluster, flags ...string) *cluster.Member {
	t.Helper()
	o, err := c.Observer(flags...)
	testenv.Must(t, err)
	KillOnCleanup(t, o)
	StartReady(t, o)
	return o
}

// The flag that rebuilds a member, and what the member logs at the end.
const (
	RebuildFlag     = "--rebuild-from-peers"
	RebuildComplete = "completed the rebuild"
)

// Upgrade restarts a member with the present program.
func Upgrade(t *testing.T, m *cluster.Member) {
	t.Helper()
	RestartWith(t, m, Coordd)
}

// RestartWith restarts a member with another program.
func RestartWith(t *testing.T, m *cluster.Member, path string) {
	t.Helper()
	m.Stop()
	m.Program = Program(t, path)
	StartReady(t, m)
}
