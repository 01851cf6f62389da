//go:build long

package operations

import (
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/doctable"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/google/go-cmp/cmp"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// notServed maps the metrics of etcd that coordd lacks to the reason. A star at the end of a name matches any rest.
var notServed = map[string]string{
	"etcd_grpc_proxy_*":                           "observers replace the gRPC proxy",
	"etcd_debugging_store_*":                      "coordd keeps v2 keys in the v3 store",
	"etcd_snap_*":                                 "coordd writes no snapshot files: the backend is the snapshot",
	"etcd_debugging_snap_*":                       "see etcd_snap_*",
	"etcd_debugging_disk_backend_commit_*":        "no reply waits for these phases; etcd_disk_backend_commit_duration_seconds has their sum",
	"etcd_debugging_server_watch_send_loop_*":     "watchers pull events, so there is no send loop",
	"etcd_debugging_mvcc_pending_events_total":    "no events are queued for watchers",
	"etcd_debugging_mvcc_slow_watcher_total":      "a slow watcher reads its events from the store",
	"etcd_debugging_mvcc_events_total":            "see grpc_server_msg_sent_total of Watch",
	"etcd_debugging_mvcc_db_compaction_*":         "compaction runs in small steps and blocks no request; see etcd_debugging_mvcc_compact_revision",
	"etcd_debugging_mvcc_index_compaction_*":      "see etcd_debugging_mvcc_db_compaction_*",
	"etcd_debugging_lease_renewed_total":          "see grpc_server_msg_received_total of LeaseKeepAlive",
	"etcd_debugging_lease_ttl_total":              "clients choose the TTLs, so they say nothing about the member",
	"etcd_debugging_server_lease_expired_total":   "etcd_debugging_lease_revoked_total includes expired leases",
	"etcd_debugging_auth_revision":                "the call AuthStatus returns it",
	"etcd_disk_backend_defrag_duration_seconds":   "see grpc_server_handling_seconds of Defragment (--metrics extensive)",
	"etcd_disk_backend_snapshot_duration_seconds": "see grpc_server_handling_seconds of Snapshot (--metrics extensive)",
	"etcd_disk_defrag_inflight":                   "defragmentation does not stop the member",
	"etcd_mvcc_hash_duration_seconds":             "see grpc_server_handling_seconds of Hash (--metrics extensive)",
	"etcd_mvcc_hash_rev_duration_seconds":         "see grpc_server_handling_seconds of HashKV (--metrics extensive)",
	"etcd_mvcc_db_open_read_transactions":         "readers share one transaction",
	"etcd_server_apply_duration_seconds":          "coordd applies many requests at once; coordd_apply_duration_seconds has the time per log entry",
	"etcd_server_request_duration_seconds":        "see grpc_server_handling_seconds (--metrics extensive)",
	"etcd_server_feature_enabled":                 "coordd has no feature gates",
	"etcd_server_learner_promote_successes":       "see grpc_server_handled_total of MemberPromote",
	"os_fd_*":                                     "see process_open_fds and process_max_fds",
	"grpc_server_handling_seconds":                "only with --metrics extensive, as in etcd",
}

// lateMetrics appear only after a first measurement, with TLS, or on an observer.
var lateMetrics = []string{
	"etcd_server_healthcheck", "etcd_server_healthchecks_total", "etcd_network_peer_round_trip_time_seconds",
	"etcd_network_peer_sent_bytes_total", "etcd_network_peer_received_bytes_total", "etcd_network_active_peers",
	"etcd_server_client_requests_total", "etcd_server_range_duration_seconds", "coordd_certificate_not_after_seconds",
	"coordd_certificate_life_left_ratio",
	"coordd_observer_has_source",
}

func absentRows() []string {
	rows := []string{"| metric of etcd | reason, or replacement |", "|---|---|"}
	for _, name := range slices.Sorted(maps.Keys(notServed)) {
		rows = append(rows, "| `"+name+"` | "+notServed[name]+" |")
	}
	return rows
}

// names returns the names of the metrics in a scrape.
func names(metrics string) (all []string) {
	for line := range strings.Lines(metrics) {
		if fields := strings.Fields(line); len(fields) == 4 && fields[1] == "TYPE" {
			all = append(all, fields[2])
		}
	}
	return all
}

// absent returns the entry of notServed for a metric.
func absent(name string) (key string, ok bool) {
	for key := range notServed {
		if prefix, wildcard := strings.CutSuffix(key, "*"); key == name || wildcard && strings.HasPrefix(name, prefix) {
			return key, true
		}
	}
	return "", false
}

// TestMetricsAreEtcds checks that coordd has all metrics of etcd except for notServed, so that dashboards for etcd
// work. No other metric may have a prefix of etcd's.
func TestMetricsAreEtcds(t *testing.T) {
	t.Parallel()
	ourURL, theirURL := harness.StartBoth(t, cluster.Spec{})
	ours, theirs := names(harness.Scrape(t, ourURL)), names(harness.Scrape(t, theirURL))
	used := map[string]bool{"grpc_server_handling_seconds": true}
	for _, name := range theirs {
		key, known := absent(name)
		served := slices.Contains(ours, name)
		used[key] = true
		switch {
		case !served && !known:
			t.Errorf("coordd does not serve %s, and notServed gives no reason", name)
		case served && known:
			t.Errorf("coordd serves %s, but notServed contains %s", name, key)
		}
	}
	doctable.Check(t, "METRICS.md", "absent metrics", absentRows())
	for key := range notServed {
		if !used[key] {
			t.Errorf("etcd has no %s: remove it from notServed", key)
		}
	}
	for _, name := range ours {
		if strings.HasPrefix(name, "etcd_") && !slices.Contains(theirs, name) && !slices.Contains(lateMetrics, name) {
			t.Errorf("coordd serves %s with etcd's prefix, but etcd has no such metric", name)
		}
	}
	if diff := cmp.Diff(series(t, theirURL), series(t, ourURL)); diff != "" {
		t.Errorf("the series differ (-etcd +coordd):\n%s", diff)
	}
}

// comparedSeries matches the metrics with labels that calls choose, and those of the Go runtime.
var comparedSeries = regexp.MustCompile(`^(# TYPE )?(etcd_server_(client_requests_total|range_duration_seconds)|go_|process_)`)

// series makes some calls, and returns the series of comparedSeries without their values.
func series(t *testing.T, url string) (all []string) {
	ctx, client := harness.Context(t), harness.NewClient(t, url)
	harness.Get(t, client, "k")
	if _, err := client.Get(ctx, "k", clientv3.WithRev(99)); err == nil {
		t.Fatal("the server accepts a read of a future revision")
	}
	<-client.Watch(ctx, "k", clientv3.WithCreatedNotify())
	for line := range strings.Lines(harness.Scrape(t, url)) {
		if comparedSeries.MatchString(line) && !strings.HasPrefix(line, "go_info") {
			if !strings.HasPrefix(line, "#") {
				line = line[:strings.LastIndexByte(line, ' ')]
			}
			all = append(all, strings.TrimSpace(line))
		}
	}
	return all
}

// checkExplained checks that each metric has a HELP line, and that the alerts, the panels and docs/guides/monitoring.md name
// only existing metrics.
func checkExplained(t *testing.T, body string) {
	served := names(body)
	for _, name := range served {
		if !strings.Contains(body, "# HELP "+name+" ") {
			t.Errorf("%s has no HELP line", name)
		}
	}
	served = append(served, lateMetrics...)
	asked := regexp.MustCompile(`\b(?:coordd|etcd|grpc|process)_[a-z0-9_]+`)
	check := func(where, text string) {
		for _, name := range asked.FindAllString(text, -1) {
			if name != "grpc_method" && name != "grpc_code" && !slices.Contains(served, strings.TrimSuffix(name, "_bucket")) {
				t.Errorf("%s uses the metric %s, which coordd does not serve", where, name)
			}
		}
	}
	for _, r := range rulesOf(t, "../../docs/prometheus-coordd.yaml") {
		check(r.Alert, r.Expr)
	}
	for title, expr := range queriesOf(t, "../../docs/grafana-locks.json") {
		check(title, expr)
	}
	check("docs/guides/monitoring.md", string(harness.ReadFile(t, "../../docs/guides/monitoring.md")))
}

// TestMetricsOfACluster checks that the metrics in common alerts for etcd change with events.
func TestMetricsOfACluster(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, 3)
	checkExplained(t, harness.Scrape(t, c.Members[0].ClientURL))
	client := harness.NewClient(t, c.Endpoints()...)
	for range 20 {
		harness.Put(t, client, "k", "v")
	}
	leaders := 0
	for _, m := range c.Members {
		one := harness.NewClient(t, m.ClientURL)
		revision := harness.Get(t, one, "k").Header.Revision // a linearizable read: the member has applied all writes
		body := harness.Scrape(t, m.ClientURL)
		for _, want := range []string{
			"etcd_server_has_leader 1\n",
			fmt.Sprintln("etcd_mvcc_put_total", revision-1),
			"etcd_debugging_mvcc_keys_total 1\n",
			"etcd_server_proposals_pending 0\n",
			"etcd_server_quota_backend_bytes 2.147483648e+09\n",
			`etcd_network_peer_sent_bytes_total{To="`,
			`etcd_network_peer_received_bytes_total{From="`,
		} {
			if !strings.Contains(body, want) {
				t.Errorf("the metrics of %s lack %q", m.Name, want)
			}
		}
		for _, zero := range []string{
			"etcd_disk_wal_fsync_duration_seconds_count 0\n",
			"etcd_disk_wal_write_bytes_total 0\n",
			"etcd_server_leader_changes_seen_total 0\n",
			"etcd_server_proposals_committed_total 0\n",
			"coordd_apply_duration_seconds_count 0\n",
		} {
			if strings.Contains(body, zero) {
				t.Errorf("the metrics of %s have %q", m.Name, zero)
			}
		}
		awaitPeers(t, m.ClientURL, "1", "1")
		if strings.Contains(body, "etcd_server_is_leader 1\n") {
			leaders++
			for strings.Count(body, "etcd_network_peer_round_trip_time_seconds_count{") < 2 {
				harness.Get(t, one, "k") // a read sends heartbeats to the others, and at least one must respond
				body = harness.Scrape(t, m.ClientURL)
			}
		}
	}
	if leaders != 1 {
		t.Errorf("%d members report that they lead, want one", leaders)
	}
	c.Members[2].Kill()
	awaitPeers(t, c.Members[0].ClientURL, "0", "1")
}

// awaitPeers returns once etcd_network_active_peers has these values, in any order.
func awaitPeers(t *testing.T, url string, want ...string) {
	t.Helper()
	series := regexp.MustCompile(`(?m)^etcd_network_active_peers\{Local="[0-9a-f]+",Remote="[0-9a-f]+"\} (.*)$`)
	harness.AwaitEvery(t, 100*time.Millisecond, fmt.Sprintf("the active peers of %s are never %q", url, want), func() bool {
		var got []string
		for _, m := range series.FindAllStringSubmatch(harness.Scrape(t, url), -1) {
			got = append(got, m[1])
		}
		slices.Sort(got)
		return slices.Equal(got, want)
	})
}

// TestMetricsPort checks that --listen-metrics-urls serves metrics and health, and nothing else.
func TestMetricsPort(t *testing.T) {
	t.Parallel()
	address := harness.FreeAddress(t)
	harness.StartCluster(t, 1, "--listen-metrics-urls", "http://"+address)
	for path, want := range map[string]int{"/metrics": 200, "/health": 200, "/readyz": 200, "/version": 404, "/v3/kv/range": 404} {
		if got, _ := harness.Fetch(t, http.DefaultClient, "http://"+address+path); got != want {
			t.Errorf("%s on the metrics port: status %d, want %d", path, got, want)
		}
	}
}
