package rpc

import (
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// method is one RPC: how the server treats its calls, and their counts. A call looks it up once.
type method struct {
	name          string // with its service
	service, kind string // for labels of metrics

	health      bool // it is answered in every state of the member, to everybody
	admin       bool // accept checks the permission; all other services do that themselves
	maintenance bool // it maintains members
	byLearner   bool // a learner may answer, as in etcd
	waits       bool // it may wait for other clients
	acquires    bool // its calls count as Limits.Acquisitions
	// data says that its answers depend on keys and leases. A member serves no data while a CORRUPT alarm names it or names
	// no member. It still serves what an operator needs to examine and repair it.
	data   bool
	prefix namespace // of the keys in its messages

	started        atomic.Uint64
	received, sent atomic.Uint64
	handled        [codes.Unauthenticated + 1]atomic.Uint64 // by status code
	nanoseconds    atomic.Uint64                            // total time of handled calls
	seconds        prometheus.Observer                      // nil unless extensive
}

// kinds names methods by whether the client and the server stream.
var kinds = map[[2]bool]string{
	{false, false}: "unary", {true, false}: "client_stream", {false, true}: "server_stream", {true, true}: "bidi_stream",
}

func newMethod(info grpc.StreamServerInfo, prefix namespace) *method {
	m := &method{name: info.FullMethod, service: path.Dir(info.FullMethod[1:]), kind: kinds[[2]bool{info.IsClientStream, info.IsServerStream}]}
	isOneOf := func(names ...string) bool { return slices.Contains(names, m.service) || slices.Contains(names, m.name) }
	m.health = isOneOf("grpc.health.v1.Health")
	m.admin = isOneOf("etcdserverpb.Cluster", "etcdserverpb.Maintenance")
	m.maintenance = isOneOf("etcdserverpb.Maintenance", "coord.v1.Members", "coord.v1.Freshness", "coord.v1.Voters", "coord.v1.Retention")
	m.data = !m.health && !m.admin && !m.maintenance && !isOneOf("etcdserverpb.Auth", "coord.v1.Users")
	if m.data {
		m.prefix = prefix
	}
	m.byLearner = isOneOf(pb.Maintenance_Status_FullMethodName, pb.Maintenance_Snapshot_FullMethodName,
		coordv1.Members_Observe_FullMethodName, coordv1.Voters_Plan_FullMethodName, coordv1.Freshness_Confirm_FullMethodName)
	m.waits = isOneOf(v3lockpb.Lock_Lock_FullMethodName, v3electionpb.Election_Campaign_FullMethodName,
		coordv1.Barriers_Wait_FullMethodName, coordv1.Turns_Enter_FullMethodName, coordv1.Sessions_Acquire_FullMethodName)
	m.acquires = strings.HasPrefix(m.service, "coord.v1.") && m.kind != "unary" ||
		isOneOf(coordv1.Barriers_Wait_FullMethodName, coordv1.Sessions_Acquire_FullMethodName)
	return m
}

func (m *method) end(err error, took time.Duration) {
	code := status.Code(err)
	if int(code) >= len(m.handled) {
		code = codes.Unknown
	}
	m.handled[code].Add(1)
	m.nanoseconds.Add(uint64(took))
	if m.seconds != nil {
		m.seconds.Observe(took.Seconds())
	}
}

func (m *method) ended() (calls uint64) {
	for code := range m.handled {
		calls += m.handled[code].Load()
	}
	return calls
}

// ExchangeCounter returns a function that counts one request and its response, for a stream that handles them on the
// fast path.
func (s *Server) ExchangeCounter(fullMethod string) func() {
	m := s.methods[fullMethod]
	return func() {
		m.received.Add(1)
		m.sent.Add(1)
	}
}
