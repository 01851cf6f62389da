package wal

import "github.com/prometheus/client_golang/prometheus"

// metrics are the measurements of a log, with etcd's names.
type metrics struct {
	write, sync prometheus.Histogram // of one frame
	bytes       prometheus.Counter
}

func newMetrics() metrics {
	buckets := prometheus.ExponentialBuckets(0.001, 2, 14) // etcd's: 1 ms to 8 s
	return metrics{
		write: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "etcd_disk_wal_write_duration_seconds",
			Help: "Duration of writes of the log to the page cache.", Buckets: buckets}),
		sync: prometheus.NewHistogram(prometheus.HistogramOpts{Name: "etcd_disk_wal_fsync_duration_seconds",
			Help: "Duration of fdatasync of the log.", Buckets: buckets}),
		bytes: prometheus.NewCounter(prometheus.CounterOpts{Name: "etcd_disk_wal_write_bytes_total",
			Help: "Total bytes written to the log."}),
	}
}

// Collectors returns the log's metrics.
func (l *Log) Collectors() []prometheus.Collector {
	return []prometheus.Collector{l.metrics.write, l.metrics.sync, l.metrics.bytes}
}
