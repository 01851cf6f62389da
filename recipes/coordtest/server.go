package coordtest

import (
	"context"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/membertest"
	"github.com/coordd/coordd/proto/coordpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// tick is long, so that hours on a bubble's clock take few ticks. On a lone member, only the timeouts of waiting requests
// are counted in ticks.
const tick = time.Second

// Server is a coordd cluster of one member that runs in this process, in memory only. Its methods may be called
// concurrently.
type Server struct {
	tb      testing.TB
	network *network
	member  *membertest.Member
}

// Start runs a new, empty server until the test and its subtests end. In a bubble of testing/synctest, the server uses
// the bubble's clock.
func Start(tb testing.TB) *Server {
	tb.Helper()
	s := &Server{tb: tb, network: newNetwork()}
	self := &coordpb.Member{Id: 1, Name: "coordtest", PeerUrls: []string{"http://coordtest:2380"}, ClientUrls: []string{endpoint}}
	s.member = membertest.Start(tb, membertest.Config{Self: self, Tick: tick, Paused: s.network.isPaused})
	s.member.ServeOn(s.network)
	return s
}

// ExpireLease ends a lease now, as if its TTL had run out: the store deletes its keys, and watchers see that. The
// holder is not notified; it learns of the end when it renews the lease. If there is no such lease, the test fails.
// ExpireLease also works while the server is paused.
func (s *Server) ExpireLease(id clientv3.LeaseID) {
	s.tb.Helper()
	node := s.member.Node
	response, err := node.Propose(context.Background(), &coordpb.LeaseExpireRequest{Term: node.Status().Term, Ids: []int64{int64(id)}})
	if err == nil && len(response.(*coordpb.LeaseExpireResponse).Expired) == 0 {
		err = rpctypes.ErrLeaseNotFound
	}
	if err != nil {
		s.tb.Errorf("coordtest: expire lease %016x: %v", int64(id), err)
	}
}

// Pause stops the server, as SIGSTOP would: nothing passes on any connection, and no lease ends. The clock continues.
// Leases whose TTL runs out meanwhile end after Resume. A waiting renewal then comes too late, except perhaps for a
// lease whose TTL ran out less than half a second before.
func (s *Server) Pause() { s.network.set(func() { s.network.paused = true }) }

// Resume ends a Pause. Data sent meanwhile arrives now.
func (s *Server) Resume() { s.network.set(func() { s.network.paused = false }) }
