package rpc

import (
	"net"
	"net/http"
	"testing"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
)

// rig is one member, served on loopback.
type rig struct {
	*apitest.Harness
	server *Server
}

// StartMember is membertest.Start for this package, which cannot import it. member_test.go sets it.
var StartMember func(t testing.TB, others []uint64, change func(*Config)) (*Server, func(net.Listener))

// newRig starts a cluster whose voters are this member and others that do not exist. With others, the cluster has no
// leader.
func newRig(t testing.TB, change func(*Config), others ...uint64) *rig {
	t.Helper()
	s, serve := StartMember(t, others, change)
	return &rig{Harness: apitest.Connect(t, s.Node, s.Store, serve), server: s}
}

// newAuthRig returns a rig with authentication enabled and the user root with password r.
func newAuthRig(t *testing.T, change func(*Config)) *rig {
	t.Helper()
	r := newRig(t, change)
	r.EnableAuth(t)
	return r
}

// NewGateway is httpapi.NewHandler. member_test.go sets it too.
var NewGateway func(*Server) http.Handler

// changed must follow each change that a test makes in the running server. The race detector does not see that the server
// receives later requests after it.
func (r *rig) changed() {
	for _, m := range r.server.methods {
		m.started.Add(0)
	}
}
