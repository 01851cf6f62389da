package etcdapi

import (
	"net"
	"testing"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
)

// rig is one member, served on loopback.
type rig struct {
	*apitest.Harness
	server *rpc.Server
	etcd   *Services
}

// StartMember is membertest.Start for this package, which cannot import it. member_test.go sets it.
var StartMember func(t testing.TB, others []uint64, change func(*rpc.Config)) (*rpc.Server, *Services, func(net.Listener))

// newRig starts a cluster whose voters are this member and others that do not exist. With others, the cluster has no
// leader.
func newRig(t testing.TB, change func(*rpc.Config), others ...uint64) *rig {
	t.Helper()
	s, etcd, serve := StartMember(t, others, change)
	return &rig{Harness: apitest.Connect(t, s.Node, s.Store, serve), server: s, etcd: etcd}
}

// newAuthRig returns a rig with authentication enabled and the user root with password r.
func newAuthRig(t *testing.T, change func(*rpc.Config)) *rig {
	t.Helper()
	r := newRig(t, change)
	r.EnableAuth(t)
	return r
}
