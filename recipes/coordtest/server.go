package coordtest

import (
	"context"
	"testing"

	"github.com/coordd/coordd/coordd/coorddtest"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Server is a coordd cluster of one member that runs in this process, in memory only. Its methods may be called
// concurrently.
type Server struct {
	tb      testing.TB
	network *network
	member  *coorddtest.Memory
}

// Start runs a new, empty server until the test and its subtests end. In a bubble of testing/synctest, the server uses
// the bubble's clock.
func Start(tb testing.TB) *Server {
	tb.Helper()
	s := &Server{tb: tb, network: newNetwork()}
	s.member = coorddtest.StartMemory(tb, coorddtest.MemoryConfig{
		Name: "coordtest", PeerURL: "http://coordtest:2380", ClientURL: endpoint, Paused: s.network.isPaused,
	})
	s.member.ServeOn(s.network)
	return s
}

// ExpireLease ends a lease now, as if its TTL had run out: the store deletes its keys, and watchers see that. The
// holder is not notified; it learns of the end when it renews the lease. If there is no such lease, the test fails.
// ExpireLease also works while the server is paused.
func (s *Server) ExpireLease(id clientv3.LeaseID) {
	s.tb.Helper()
	if err := s.member.ExpireLease(context.Background(), int64(id)); err != nil {
		s.tb.Errorf("coordtest: expire lease %016x: %v", int64(id), err)
	}
}

// Pause stops the server, as SIGSTOP would: nothing passes on any connection, and no lease ends. The clock continues.
// Leases whose TTL runs out meanwhile end after Resume. A waiting renewal then comes too late, except perhaps for a
// lease whose TTL ran out less than half a second before.
func (s *Server) Pause() { s.network.set(func() { s.network.paused = true }) }

// Resume ends a Pause. Data sent meanwhile arrives now.
func (s *Server) Resume() { s.network.set(func() { s.network.paused = false }) }
