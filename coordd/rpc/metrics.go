package rpc

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/coordd/coordd/coordd/clientconn"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/v3electionpb"
	"github.com/coordd/coordd/proto/v3lockpb"
	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// method is one RPC: how the server treats its calls, and their counts. A call looks it up once.
type method struct {
	name          string // with its service
	service, kind string // for labels of metrics

	health    bool // it is answered in every state of the member, to everybody
	admin     bool // accept checks the permission; all other services do that themselves
	upkeep    bool // it maintains members
	byLearner bool // a learner may answer, as in etcd
	waits     bool // it may wait for other clients
	// data says that its answers depend on keys and leases. A member serves no data while a CORRUPT alarm names it or names
	// no member. It still serves what an operator needs to examine and repair it.
	data bool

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

// listMethods fills in the methods of the registered services.
func (s *Server) listMethods() {
	s.methods = map[string]*method{}
	s.seconds = prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "grpc_server_handling_seconds", Help: "Time that calls took on the server.", Buckets: prometheus.DefBuckets,
	}, []string{"grpc_type", "grpc_service", "grpc_method"})
	for _, info := range s.grpc.Methods() {
		m := newMethod(info)
		if s.methods[m.name] = m; s.Extensive {
			m.seconds = s.seconds.WithLabelValues(m.kind, m.service, path.Base(m.name))
		}
	}
}

func newMethod(info grpc.StreamServerInfo) *method {
	m := &method{name: info.FullMethod, service: path.Dir(info.FullMethod[1:]), kind: kinds[[2]bool{info.IsClientStream, info.IsServerStream}]}
	isOneOf := func(names ...string) bool { return slices.Contains(names, m.service) || slices.Contains(names, m.name) }
	m.health = isOneOf("grpc.health.v1.Health")
	m.admin = isOneOf("etcdserverpb.Cluster", "etcdserverpb.Maintenance")
	m.upkeep = isOneOf("etcdserverpb.Maintenance", "coord.v1.Members", "coord.v1.Voters")
	m.data = !m.health && !m.admin && !m.upkeep && !isOneOf("etcdserverpb.Auth")
	m.byLearner = isOneOf(pb.Maintenance_Status_FullMethodName, pb.Maintenance_Snapshot_FullMethodName,
		coordv1.Members_Observe_FullMethodName, coordv1.Voters_Plan_FullMethodName)
	m.waits = isOneOf(v3lockpb.Lock_Lock_FullMethodName, v3electionpb.Election_Campaign_FullMethodName,
		coordv1.Barriers_Wait_FullMethodName, coordv1.Turns_Enter_FullMethodName)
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

// newRangeTimes returns etcd's metric for the time that the store takes to read a range. It excludes waiting for the
// cluster.
func newRangeTimes() *prometheus.HistogramVec {
	return prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "etcd_server_range_duration_seconds", Help: "Time that the store takes to read a range.",
		Buckets: prometheus.ExponentialBuckets(0.0001, 2, 20),
	}, []string{"success"})
}

// Collectors returns the server's metrics.
func (s *Server) Collectors() []prometheus.Collector {
	return []prometheus.Collector{s, s.ranges, s.seconds}
}

// Describe sends nothing: Collect makes the descriptions.
func (s *Server) Describe(chan<- *prometheus.Desc) {}

// Collect sends the metrics of calls under the names of go-grpc-prometheus, as etcd does, and then the others.
func (s *Server) Collect(out chan<- prometheus.Metric) {
	send := func(kind prometheus.ValueType, name, help string, value float64, labels prometheus.Labels) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), kind, value)
	}
	counter := func(name, help string, value uint64, labels prometheus.Labels) {
		send(prometheus.CounterValue, name, help, float64(value), labels)
	}
	gauge := func(name, help string, value float64, labels prometheus.Labels) {
		send(prometheus.GaugeValue, name, help, value, labels)
	}
	for _, m := range s.methods {
		labels := prometheus.Labels{"grpc_type": m.kind, "grpc_service": m.service, "grpc_method": path.Base(m.name)}
		counter("grpc_server_started_total", "Calls that began.", m.started.Load(), labels)
		counter("grpc_server_msg_received_total", "Messages received from clients.", m.received.Load(), labels)
		counter("grpc_server_msg_sent_total", "Messages sent to clients.", m.sent.Load(), labels)
		for code := range m.handled {
			labels["grpc_code"] = codes.Code(code).String()
			counter("grpc_server_handled_total", "Calls that ended, by how.", m.handled[code].Load(), labels)
		}
	}
	for c, n := range *s.clients.calls.Load() {
		labels := prometheus.Labels{"type": c.kind, "client_api_version": c.version}
		counter("etcd_server_client_requests_total", "Calls by the API version of the client.", n.Load(), labels)
	}
	const refused = "Requests for keys that were refused with \"too many requests\"."
	counter("coordd_requests_refused_total", refused, s.admits.refusedBehind.Load(),
		prometheus.Labels{"reason": "apply behind"})
	for kind, g := range map[string]*gate{"reads": s.admits.reads, "writes": s.admits.writes} {
		counter("coordd_requests_refused_total", refused, g.refused.Load(), prometheus.Labels{"reason": kind})
		labels := prometheus.Labels{"kind": kind}
		gauge("coordd_requests_under_way", "Requests for keys that are being answered.", float64(g.underWay.Load()), labels)
		gauge("coordd_requests_limit", "How many of them there may be now.", float64(g.limit.Load()), labels)
		gauge("coordd_requests_delay_seconds", "What the quickest of them took, in the last half second with any.",
			time.Duration(g.delay.Load()).Seconds(), labels)
	}
	counter("etcd_network_client_grpc_received_bytes_total", "Bytes of the messages received from clients.",
		s.grpc.Received(), nil)
	counter("etcd_network_client_grpc_sent_bytes_total", "Bytes of the messages sent to clients.", s.grpc.Sent(), nil)
	gauge("coordd_responses_unsent_bytes", "Memory of large responses that clients have not read yet.",
		float64(s.grpc.Unsent()), nil)
	gauge("coordd_requests_unfinished_bytes", "Memory of requests that clients have sent only in part.",
		float64(s.grpc.Unfinished()), nil)
	watches := s.methods[pb.Watch_Watch_FullMethodName]
	ended := watches.ended() // read it first: it must not be greater than started
	gauge("etcd_debugging_mvcc_watch_stream_total", "Watch streams that are open.",
		float64(watches.started.Load()-ended), nil)
	counter("coordd_slow_requests_total", "Unary calls slower than --warning-unary-request-duration.",
		s.slow.count.Load(), nil)
}

func (m *method) ended() (calls uint64) {
	for code := range m.handled {
		calls += m.handled[code].Load()
	}
	return calls
}

const (
	unknownVersion  = "unknown" // etcd's name for clients that send none
	maxVersions     = 100
	maxVersionBytes = 32
)

// clientVersions counts calls by their kind and the API version in their metadata. Adding a version copies the map, so
// counting takes no lock. The map is bounded, because clients choose what they send.
type clientVersions struct {
	calls atomic.Pointer[map[clientCalls]*atomic.Uint64]
}

type clientCalls struct{ kind, version string }

func newClientVersions() *clientVersions {
	v := &clientVersions{}
	v.calls.Store(&map[clientCalls]*atomic.Uint64{})
	return v
}

func (v *clientVersions) count(ctx context.Context, kind string) {
	c := clientCalls{kind, unknownVersion}
	values := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)
	if len(values) > 0 && len(values[0]) <= maxVersionBytes && utf8.ValidString(values[0]) {
		c.version = values[0]
	}
	for {
		old := v.calls.Load()
		if n := (*old)[c]; n != nil {
			n.Add(1)
			return
		}
		if len(*old) >= maxVersions && c.version != unknownVersion {
			c.version = unknownVersion
			continue
		}
		more := maps.Clone(*old)
		more[c] = new(atomic.Uint64)
		v.calls.CompareAndSwap(old, &more)
	}
}

const (
	// slowLogInterval is the shortest time between two log lines about slow requests. If all requests are slow,
	// logging must not slow them down further.
	slowLogInterval = 100 * time.Millisecond
	// shownKeyBytes is how much of a key is logged.
	shownKeyBytes = 128
)

type slowLog struct {
	count atomic.Uint64
	lines clientconn.Sparse
}

func (c *unaryCall) logSlow(err error, took time.Duration) {
	l, t := &c.server.slow, c.times
	l.count.Add(1)
	skipped, ok := l.lines.Turn(time.Now(), slowLogInterval)
	if !ok {
		return
	}
	attrs := []any{"method", c.method.name, "took", took, "request", summary(c.request), "bytes", proto.Size(c.request)}
	rest := took
	for _, part := range []struct {
		name string
		time time.Duration
	}{
		{"queue", t.Queue}, {"replicate", t.Replicate}, {"apply", t.Apply}, {"read_index", t.ReadIndex}, {"unsettled", t.Unsettled},
	} {
		if part.time > 0 {
			attrs = append(attrs, part.name, part.time)
			rest -= part.time
		}
	}
	attrs = append(attrs, "rest", rest)
	if err != nil {
		attrs = append(attrs, "error", err)
	}
	if skipped > 0 {
		attrs = append(attrs, "more_not_shown", skipped)
	}
	c.server.Logger.Warn("slow request", attrs...)
}

// summary describes a request by its keys, without values and passwords.
func summary(req proto.Message) string {
	switch r := req.(type) {
	case *pb.RangeRequest:
		return fmt.Sprintf("%s limit %d", keys(r.GetKey(), r.GetRangeEnd()), r.GetLimit())
	case *pb.PutRequest:
		return fmt.Sprintf("%s value of %d bytes", keys(r.GetKey(), nil), len(r.GetValue()))
	case *pb.DeleteRangeRequest:
		return keys(r.GetKey(), r.GetRangeEnd())
	case *pb.TxnRequest:
		first := ""
		if len(r.GetCompare()) > 0 {
			first = ", the first of " + keys(r.GetCompare()[0].GetKey(), r.GetCompare()[0].GetRangeEnd())
		}
		return fmt.Sprintf("%d compares%s, %d and %d operations", len(r.GetCompare()), first, len(r.GetSuccess()), len(r.GetFailure()))
	case *pb.CompactionRequest:
		return fmt.Sprintf("revision %d, physical %t", r.GetRevision(), r.GetPhysical())
	case interface{ GetID() int64 }:
		return fmt.Sprintf("lease %x", r.GetID())
	case interface{ GetName() string }:
		return fmt.Sprintf("name %q", shown([]byte(r.GetName())))
	default:
		return ""
	}
}

func keys(key, end []byte) string {
	switch {
	case len(end) == 0:
		return fmt.Sprintf("key %q", shown(key))
	case len(end) == 1 && end[0] == 0:
		return fmt.Sprintf("keys from %q", shown(key))
	default:
		return fmt.Sprintf("keys %q to %q", shown(key), shown(end))
	}
}

func shown(key []byte) []byte { return key[:min(len(key), shownKeyBytes)] }
