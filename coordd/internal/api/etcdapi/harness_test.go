package etcdapi

import (
	"net"
	"testing"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/api/rpc"
)

// harness is one member, served on loopback.
type harness struct {
	*apitest.Harness
	server *rpc.Server
	etcd   *Services
}

// StartMember is membertest.Start for this package, which cannot import it. member_test.go sets it.
var StartMember func(t testing.TB, others []uint64, change func(*rpc.Config)) (*rpc.Server, *Services, func(net.Listener))

// newHarness starts a cluster whose voters are this member and others that do not exist. With others, the cluster has no
// leader.
func newHarness(t testing.TB, change func(*rpc.Config), others ...uint64) *harness {
	t.Helper()
	s, etcd, serve := StartMember(t, others, change)
	if len(others) == 0 { // a new leader takes over the leases in the background, and tests call LeaderLeases without a retry
		apitest.Eventually(t.Context(), t, func() bool { return s.Store.Leases().Term() == s.Node.Status().Term })
	}
	return &harness{Harness: apitest.Connect(t, s.Node, s.Store, serve), server: s, etcd: etcd}
}

// newAuthHarness returns a harness with authentication enabled and the user root with password r.
func newAuthHarness(t *testing.T, change func(*rpc.Config)) *harness {
	t.Helper()
	r := newHarness(t, change)
	r.EnableAuth(t)
	return r
}
