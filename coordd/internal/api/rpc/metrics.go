package rpc

import (
	"context"
	"fmt"
	"path"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/coordd/coordd/coordd/internal/api/admission"
)

// registerMetrics adds the server's own metrics. They have etcd's names where the meaning is the same, so that dashboards for etcd
// work.
func (s *Server) registerMetrics() {
	s.Metrics.MustRegister(append(s.Node.Collectors(), collector{s})...)
	ranges := promauto.With(s.Metrics).NewHistogramVec(prometheus.HistogramOpts{ // without the wait for the cluster
		Name: "etcd_server_range_duration_seconds", Help: "Duration of range reads in the store.",
		Buckets: prometheus.ExponentialBuckets(0.0001, 2, 20),
	}, []string{"success"})
	s.rangeTimes = map[bool]prometheus.Observer{true: ranges.WithLabelValues("true"), false: ranges.WithLabelValues("false")}
	if s.Extensive {
		seconds := promauto.With(s.Metrics).NewHistogramVec(prometheus.HistogramOpts{
			Name: "grpc_server_handling_seconds", Help: "Duration of gRPC calls on the server.",
		}, []string{"grpc_type", "grpc_service", "grpc_method"})
		for _, m := range s.methods {
			m.seconds = seconds.WithLabelValues(m.kind, m.service, path.Base(m.name))
		}
	}
}

// collector reads the metrics whose values other code keeps.
type collector struct{ *Server }

// Describe sends nothing: which labels there are depends on the members and their clients.
func (collector) Describe(chan<- *prometheus.Desc) {}

func (s collector) Collect(out chan<- prometheus.Metric) {
	s.collectCalls(out)
	s.collectLoad(out)
	s.collectMember(out)
}

// samples takes the values of metrics. Labels are pairs of a name and a value.
type samples chan<- prometheus.Metric

func (out samples) counter(name, help string, value uint64, labels ...string) {
	out.send(prometheus.CounterValue, name, help, float64(value), labels)
}

func (out samples) gauge(name, help string, value float64, labels ...string) {
	out.send(prometheus.GaugeValue, name, help, value, labels)
}

func (out samples) send(kind prometheus.ValueType, name, help string, value float64, pairs []string) {
	labels := prometheus.Labels{}
	for pair := range slices.Chunk(pairs, 2) {
		labels[pair[0]] = pair[1]
	}
	out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), kind, value)
}

// collectCalls uses the names of go-grpc-prometheus, as etcd does.
func (s collector) collectCalls(out samples) {
	for _, m := range s.methods {
		labels := []string{"grpc_type", m.kind, "grpc_service", m.service, "grpc_method", path.Base(m.name)}
		out.counter("grpc_server_started_total", "Total number of gRPC calls started.", m.started.Load(), labels...)
		out.counter("grpc_server_msg_received_total", "Total number of messages received from clients.", m.received.Load(), labels...)
		out.counter("grpc_server_msg_sent_total", "Total number of messages sent to clients.", m.sent.Load(), labels...)
		for code := range m.handled {
			out.counter("grpc_server_handled_total", "Total number of gRPC calls completed, by status code.",
				m.handled[code].Load(), append(labels, "grpc_code", codes.Code(code).String())...)
		}
	}
	for key, n := range s.clients.calls.Range {
		c := key.(clientCalls)
		out.counter("etcd_server_client_requests_total", "Total number of calls, by the API version of the client.",
			n.(*atomic.Uint64).Load(), "type", c.kind, "client_api_version", c.version)
	}
	watches := s.methods[pb.Watch_Watch_FullMethodName]
	ended := watches.ended() // read it first: it must not be greater than started
	out.gauge("etcd_debugging_mvcc_watch_stream_total", "Number of open watch streams.", float64(watches.started.Load()-ended))
	out.counter("coordd_slow_requests_total", "Total number of unary calls slower than --warning-unary-request-duration.", s.slowCalls.Load())
}

func (s collector) collectLoad(out samples) {
	reads, writes, refusedBehind := s.Admission.Stats()
	const refused = `Total number of key-value requests refused with "too many requests".`
	out.counter("coordd_requests_refused_total", refused, refusedBehind, "reason", "apply behind")
	out.counter("coordd_requests_refused_total", refused, s.RefusedForMemory.Load()+s.Node.RefusedProposals(), "reason", "memory")
	for kind, g := range map[string]admission.Stats{"reads": reads, "writes": writes} {
		out.counter("coordd_requests_refused_total", refused, g.Refused, "reason", kind)
		out.gauge("coordd_requests_under_way", "Number of key-value requests in flight.", float64(g.InFlight), "kind", kind)
		out.gauge("coordd_requests_limit", "Current limit of key-value requests in flight.", float64(g.Limit), "kind", kind)
		out.gauge("coordd_requests_delay_seconds", "Lowest latency of a key-value request in the last half second that had any.",
			g.MinLatency.Seconds(), "kind", kind)
	}
	out.counter("etcd_network_client_grpc_received_bytes_total", "Total bytes of messages received from clients.", s.GRPC.Received.Load())
	out.counter("etcd_network_client_grpc_sent_bytes_total", "Total bytes of messages sent to clients.", s.GRPC.Sent.Load())
	out.gauge("coordd_responses_unsent_bytes", "Bytes of large responses that clients have not read yet.", float64(s.GRPC.Unsent()))
	out.gauge("coordd_requests_unfinished_bytes", "Bytes of requests that clients have sent only in part.", float64(s.GRPC.PartialRequestBytes()))
}

func (s collector) collectMember(out samples) {
	status, id := s.Node.Status(), fmt.Sprintf("%x", s.MemberID)
	for _, m := range s.Store.Members() {
		ids := []string{"Local", id, "Remote", fmt.Sprintf("%x", m.Id)}
		out.gauge("etcd_network_known_peers", "Members that this member knows, including itself.", 1, ids...)
		if m.Id != status.ID {
			active := number(!s.ActiveSince(m.Id).IsZero())
			out.gauge("etcd_network_active_peers", "Whether another member is connected: 1 or 0.", active, ids...)
		}
	}

	counts := s.Store.Counts() // they begin when the store is opened
	out.counter("etcd_mvcc_put_total", "Total number of puts, including those in transactions.", counts.Puts.Load())
	out.counter("etcd_mvcc_delete_total", "Total number of deletes, including those in transactions.", counts.Deletes.Load())
	out.counter("etcd_mvcc_range_total", "Total number of range reads, including those in transactions.", counts.Ranges.Load())
	out.counter("etcd_mvcc_txn_total", "Total number of transactions, including read-only ones.", counts.Txns.Load())
	out.counter("etcd_debugging_mvcc_total_put_size_in_bytes", "Total bytes of keys and values put.", counts.PutBytes.Load())
	out.counter("etcd_debugging_lease_granted_total", "Total number of leases granted.", counts.LeasesGranted.Load())
	out.counter("etcd_debugging_lease_revoked_total", "Total number of leases revoked or expired.", counts.LeasesEnded.Load())

	total, inUse := s.Store.Size()
	out.gauge("etcd_debugging_mvcc_keys_total", "Number of keys.", float64(s.Store.Keys()))
	out.gauge("etcd_debugging_mvcc_watcher_total", "Number of open watchers.", float64(s.Store.Watchers()))
	out.gauge("etcd_server_has_leader", "Whether this member knows a leader: 1 or 0.", number(status.Leader != 0))
	out.counter("etcd_server_leader_changes_seen_total", "Total number of leader changes seen, including the first leader.", status.LeaderChanges)
	out.gauge("coordd_apply_behind", "Whether an entry was committed over a second ago and is not applied yet: 1 or 0.",
		number(s.Node.Lag().Behind))
	out.gauge("etcd_server_is_leader", "Whether this member is the leader: 1 or 0.", number(status.IsLeader()))
	out.gauge("etcd_server_is_learner", "Whether this member is a learner: 1 or 0.", number(status.Learner))
	out.gauge("etcd_server_proposals_committed_total", "Index of the last log entry this member knows to be committed.", float64(status.Committed))
	out.gauge("etcd_server_proposals_applied_total", "Index of the last log entry this member has applied.", float64(status.Applied))
	out.gauge("etcd_debugging_mvcc_current_revision", "Revision of the store.", float64(s.Store.Revision()))
	out.gauge("etcd_debugging_mvcc_compact_revision", "Revision of the last compaction.", float64(s.Store.CompactRevision()))
	out.gauge("etcd_mvcc_db_total_size_in_bytes", "Size of the database file in bytes.", float64(total))
	out.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes of the database file that are in use.", float64(inUse))
	out.gauge("coordd_leases", "Number of leases.", float64(s.Store.Leases().Len()))
	out.gauge("coordd_raft_term", "Raft term of this member.", float64(status.Term))

	out.gauge("etcd_server_id", "This member's id, as a label.", 1, "server_id", id)
	out.gauge("etcd_server_go_version", "The Go release that built this program, as a label.", 1, "server_go_version", runtime.Version())
	out.gauge("etcd_cluster_version", "The etcd release whose API all members serve, as a label.", 1, "cluster_version", ClusterVersion)
	out.gauge("etcd_server_version", "The etcd version whose API is served, as a label.", 1, "server_version", Version)
}

func number(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

const (
	unknownVersion  = "unknown" // etcd's name for clients that send none
	maxVersions     = 100
	maxVersionBytes = 32
)

// clientVersions counts calls by their kind and the API version in their metadata. Counting takes no lock. The versions
// are bounded, because clients choose what they send.
type clientVersions struct {
	calls sync.Map     // *atomic.Uint64 by clientCalls
	size  atomic.Int64 // of calls
}

type clientCalls struct{ kind, version string }

func (v *clientVersions) count(ctx context.Context, kind string) {
	c := clientCalls{kind, unknownVersion}
	values := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataClientAPIVersionKey)
	if len(values) > 0 && len(values[0]) <= maxVersionBytes && utf8.ValidString(values[0]) {
		c.version = values[0]
	}
	n, known := v.calls.Load(c)
	if !known {
		if v.size.Load() >= maxVersions {
			c.version = unknownVersion
		}
		if n, known = v.calls.LoadOrStore(c, new(atomic.Uint64)); !known {
			v.size.Add(1)
		}
	}
	n.(*atomic.Uint64).Add(1)
}
