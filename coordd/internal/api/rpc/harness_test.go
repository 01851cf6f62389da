package rpc

import (
	"net"
	"net/http"
	"testing"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
)

// harness is one member, served on loopback.
type harness struct {
	*apitest.Harness
	server *Server
}

// StartMember is membertest.Start for this package, which cannot import it. member_test.go sets it.
var StartMember func(t testing.TB, others []uint64, change func(*Config)) (*Server, func(net.Listener))

// newHarness starts a cluster whose voters are this member and others that do not exist. With others, the cluster has no
// leader.
func newHarness(t testing.TB, change func(*Config), others ...uint64) *harness {
	t.Helper()
	s, serve := StartMember(t, others, change)
	return &harness{Harness: apitest.Connect(t, s.Node, s.Store, serve), server: s}
}

// newBubbleHarness is newHarness for a test that runs on the clock of testing/synctest.
func newBubbleHarness(t testing.TB, change func(*Config)) *harness {
	t.Helper()
	s, serve := StartMember(t, nil, change)
	return &harness{Harness: apitest.ConnectInMemory(t, s.Node, s.Store, serve), server: s}
}

// newAuthHarness returns a harness with authentication enabled and the user root with password r.
func newAuthHarness(t *testing.T, change func(*Config)) *harness {
	t.Helper()
	r := newHarness(t, change)
	r.EnableAuth(t)
	return r
}

// NewGateway is httpapi.NewHandler. member_test.go sets it too.
var NewGateway func(*Server) http.Handler

// changed must follow each change that a test makes in the running server. The race detector does not see that the server
// receives later requests after it.
func (r *harness) changed() {
	for _, m := range r.server.methods {
		m.started.Add(0)
	}
}
