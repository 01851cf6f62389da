package agent

import (
	"context"
	"fmt"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/stats"
)

// cost is what clients have asked of the store. Each message to the store is a request, also a login or the renewal of a
// lease. kB are those of the messages in both directions, without HTTP/2 and TLS.
type cost struct{ requests, kB, writes float64 }

func (c cost) plus(d cost) cost {
	return cost{c.requests + d.requests, c.kB + d.kB, c.writes + d.writes}
}
func (c cost) times(f float64) cost { return cost{c.requests * f, c.kB * f, c.writes * f} }

// above returns by how much c exceeds d, and 0 where it does not.
func (c cost) above(d cost) cost {
	return cost{max(0, c.requests-d.requests), max(0, c.kB-d.kB), max(0, c.writes-d.writes)}
}

func (c cost) String() string {
	return fmt.Sprintf("%.1f requests, %.1f kB, %.2f writes", c.requests, c.kB, c.writes)
}

// meter counts the cost of one program.
type meter struct {
	mu  sync.Mutex
	sum cost
}

func (m *meter) add(c cost) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sum = m.sum.plus(c)
}

// take returns the cost since the last call.
func (m *meter) take() (c cost) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c, m.sum = m.sum, cost{}
	return c
}

func (*meter) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*meter) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*meter) HandleConn(context.Context, stats.ConnStats)                       {}

func (m *meter) HandleRPC(_ context.Context, s stats.RPCStats) {
	switch s := s.(type) {
	case *stats.OutPayload:
		m.add(cost{requests: 1, kB: float64(s.Length) / 1000, writes: number(isWrite(s.Payload))})
	case *stats.InPayload:
		m.add(cost{kB: float64(s.Length) / 1000})
	}
}

func isWrite(request any) bool {
	switch r := request.(type) {
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest:
		return true
	case *pb.TxnRequest:
		return slices.ContainsFunc(r.Success, func(op *pb.RequestOp) bool { return op.GetRequestRange() == nil })
	}
	return false
}
