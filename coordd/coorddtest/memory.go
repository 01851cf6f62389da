package coorddtest

import (
	"context"
	"net"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/coordd/internal/membertest"
	"github.com/coordd/coordd/proto/coordpb"
)

// memoryTick is long, so that hours on a bubble's clock take few ticks. On a lone member, only the timeouts of waiting
// requests are counted in ticks.
const memoryTick = time.Second

// MemoryConfig configures a [Memory].
type MemoryConfig struct {
	Name, PeerURL, ClientURL string      // what the member list shows
	Paused                   func() bool // reports whether no lease may expire now; nil: never paused
}

// Memory is a lone member that uses no disk and opens no port, so it also works in a bubble of testing/synctest.
// Package recipes/coordtest adds clients and network faults to it.
type Memory struct{ member *membertest.Member }

// StartMemory runs a new, empty member until the test and its subtests end.
func StartMemory(tb testing.TB, cfg MemoryConfig) *Memory {
	tb.Helper()
	self := &coordpb.Member{Id: 1, Name: cfg.Name, PeerUrls: []string{cfg.PeerURL}, ClientUrls: []string{cfg.ClientURL}}
	return &Memory{membertest.Start(tb, membertest.Config{Self: self, Tick: memoryTick, Paused: cfg.Paused})}
}

// ServeOn serves gRPC on the connections of a listener until the test ends.
func (m *Memory) ServeOn(l net.Listener) { m.member.ServeOn(l) }

// ExpireLease ends a lease now, as if its TTL had run out, even during a pause.
func (m *Memory) ExpireLease(ctx context.Context, id int64) error {
	node := m.member.Node
	response, err := node.Propose(ctx, &coordpb.LeaseExpireRequest{Term: node.Status().Term, Ids: []int64{id}})
	if err != nil {
		return err
	}
	if len(response.(*coordpb.LeaseExpireResponse).Expired) == 0 {
		return rpctypes.ErrLeaseNotFound
	}
	return nil
}
