package httpapi

import (
	"fmt"
	"runtime"
	"strings"
	"time"

	"github.com/coordd/coordd/coordd/raftnode"
	"github.com/coordd/coordd/kvcore"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// memberCollector reads a member's metrics. They have etcd's names where the meaning is the same,
// so that dashboards for etcd work.
type memberCollector struct {
	node          *raftnode.Node
	store         *kvcore.Store
	activeSince   func(member uint64) time.Time
	serverVersion string
}

// NewRegistry returns a registry with the metrics of the node, its store, the Go runtime and the
// process. activeSince returns the time since which another member is connected, or zero.
func NewRegistry(node *raftnode.Node, store *kvcore.Store, activeSince func(member uint64) time.Time, serverVersion string) *prometheus.Registry {
	registry := prometheus.NewRegistry()
	registry.MustRegister(node.Collectors()...)
	registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		memberCollector{node, store, activeSince, serverVersion},
	)
	return registry
}

// Describe sends nothing: the labels of some metrics depend on the members.
func (memberCollector) Describe(chan<- *prometheus.Desc) {}

func (c memberCollector) Collect(out chan<- prometheus.Metric) {
	send := func(kind prometheus.ValueType, name, help string, value float64, labels prometheus.Labels) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), kind, value)
	}
	counter := func(name, help string, value uint64) { send(prometheus.CounterValue, name, help, float64(value), nil) }
	gauge := func(name, help string, value float64) { send(prometheus.GaugeValue, name, help, value, nil) }

	status := c.node.Status()
	for _, m := range c.store.Members() {
		ids := prometheus.Labels{"Local": fmt.Sprintf("%x", status.ID), "Remote": fmt.Sprintf("%x", m.Id)}
		send(prometheus.GaugeValue, "etcd_network_known_peers", "Members this one knows, itself among them.", 1, ids)
		if m.Id != status.ID {
			active := number(!c.activeSince(m.Id).IsZero())
			send(prometheus.GaugeValue, "etcd_network_active_peers", "Whether another member is connected: 1 or 0.", active, ids)
		}
	}

	counts := c.store.Counts() // they begin when the store is opened
	counter("etcd_mvcc_put_total", "Puts applied, those of transactions too.", counts.Puts.Load())
	counter("etcd_mvcc_delete_total", "Deletions applied, those of transactions too.", counts.Deletes.Load())
	counter("etcd_mvcc_range_total", "Ranges read, those of transactions too.", counts.Ranges.Load())
	counter("etcd_mvcc_txn_total", "Transactions applied or read.", counts.Txns.Load())
	counter("etcd_debugging_mvcc_total_put_size_in_bytes", "Bytes of keys and values put.", counts.PutBytes.Load())
	counter("etcd_debugging_lease_granted_total", "Leases granted.", counts.LeasesGranted.Load())
	counter("etcd_debugging_lease_revoked_total", "Leases revoked or expired.", counts.LeasesEnded.Load())

	total, inUse := c.store.Size()
	gauge("etcd_debugging_mvcc_keys_total", "Keys there are.", float64(c.store.Keys()))
	gauge("etcd_debugging_mvcc_watcher_total", "Watchers that are open.", float64(c.store.Watchers()))
	gauge("etcd_server_has_leader", "Whether this member knows a leader: 1 or 0.", number(status.Leader != 0))
	gauge("etcd_server_is_leader", "Whether this member leads: 1 or 0.", number(status.IsLeader()))
	gauge("etcd_server_is_learner", "Whether this member is a learner: 1 or 0.", number(status.Learner))
	gauge("etcd_server_proposals_committed_total", "Index of the last log entry this member knows to be committed.", float64(status.Committed))
	gauge("etcd_server_proposals_applied_total", "Index of the last log entry this member has applied.", float64(status.Applied))
	gauge("etcd_debugging_mvcc_current_revision", "Revision of the store.", float64(c.store.Revision()))
	gauge("etcd_debugging_mvcc_compact_revision", "Revision below which history is gone.", float64(c.store.CompactRevision()))
	gauge("etcd_mvcc_db_total_size_in_bytes", "Bytes allocated for the backend.", float64(total))
	gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes of the backend that hold something.", float64(inUse))
	gauge("coordd_leases", "Leases that exist.", float64(c.store.Leases().Len()))
	gauge("coordd_raft_term", "Raft term of this member.", float64(status.Term))

	// The value of these is in a label.
	named := func(name, help, label, value string) {
		send(prometheus.GaugeValue, name, help, 1, prometheus.Labels{label: value})
	}
	named("etcd_server_id", "This member's id, as a label.", "server_id", fmt.Sprintf("%x", status.ID))
	named("etcd_server_go_version", "The Go release that built this program, as a label.", "server_go_version", runtime.Version())
	majorMinor := c.serverVersion[:strings.LastIndexByte(c.serverVersion, '.')]
	named("etcd_cluster_version", "The etcd release whose API all members serve, as a label.", "cluster_version", majorMinor)
	named("etcd_server_version", "The etcd version whose API is served, as a label.", "server_version", c.serverVersion)
}

func number(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
