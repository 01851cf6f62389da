//go:build long

package maintenance

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	historyQuota = 64 << 20
	// leaderLooks is long enough for several decisions of the leader. The tests of package maintenance wait for minutes.
	leaderLooks = 3 * time.Second
)

// smallCluster has three members with default settings, apart from the quota. Commands go to a follower.
type smallCluster struct {
	*cluster.Cluster
	t        *testing.T
	client   *clientv3.Client
	follower *cluster.Member
	keys     int
}

func startSmallCluster(t *testing.T) *smallCluster {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 3, Join: 3, Plain: true, Flags: []string{"--quota-backend-bytes", strconv.Itoa(historyQuota)}})
	_, followers := harness.SplitLeader(t, c)
	return &smallCluster{Cluster: c, t: t, client: harness.NewClient(t, c.Endpoints()...), follower: followers[0]}
}

// fill writes keys that take some percent of the quota. A tenth of them have the prefix /data/0/.
func (c *smallCluster) fill(percent int) (revision int64) {
	const valueBytes, recordBytes = 32_000, 32 << 10
	c.keys = historyQuota * percent / 100 / recordBytes
	for i := range c.keys {
		revision = harness.Put(c.t, c.client, fmt.Sprintf("/data/%d/%d", i%10, i), strings.Repeat("v", valueBytes))
	}
	return revision
}

func (c *smallCluster) args(args ...string) []string {
	return append([]string{"--endpoints", c.follower.ClientURL, "--command-timeout", "1m"}, args...)
}

func (c *smallCluster) coordctl(args ...string) string {
	c.t.Helper()
	return harness.MustRun(c.t, harness.Coordctl, c.args(args...)...)
}

func (c *smallCluster) undo(revision int64) []string {
	return []string{"undo", "/data/", "--prefix", "--rev", strconv.FormatInt(revision, 10)}
}

func (c *smallCluster) wantCompleteHistory() {
	c.t.Helper()
	time.Sleep(leaderLooks)
	wantRetention(c.t, c.follower, "The history is complete.")
	if alarms := c.coordctl("alarm", "list"); strings.Contains(alarms, "NOSPACE") {
		c.t.Errorf("the alarms are %s", alarms)
	}
}

func TestUndoOfADeletionInANearlyFullStore(t *testing.T) {
	for name, c := range map[string]struct {
		percent int
		prefix  string
	}{"a tenth of 80 %": {80, "/data/0/"}, "all of 45 %": {45, "/data/"}} {
		t.Run(name, func(t *testing.T) {
			store := startSmallCluster(t)
			source := store.fill(c.percent)
			store.coordctl("del", "--prefix", c.prefix)
			store.wantCompleteHistory()

			store.coordctl(store.undo(source)...)
			harness.WantKeys(t, store.client, "/data/", store.keys)
			store.wantCompleteHistory()
		})
	}
}

// TestUndoThatFillsTheStore finishes the undo with a larger quota, after all members have restarted with the old one.
func TestUndoThatFillsTheStore(t *testing.T) {
	store := startSmallCluster(t)
	source := store.fill(60)
	store.coordctl("del", "--prefix", "/data/")
	harness.MustExitWith(t, 1, store.args(store.undo(source)...), "database space exceeded", "do not compact past")
	report, _ := harness.Command(t, harness.Coordctl, store.args("status")...).Output() // it exits with the severity
	if text := string(report); !strings.Contains(text, "may be unfinished") || strings.Contains(text, "coordctl compaction") {
		t.Errorf("the remedy would end the undo:\n%s", text)
	}

	for _, quota := range []string{"64MiB", "128MiB"} {
		time.Sleep(leaderLooks)
		for _, m := range store.Members {
			m.Kill()
			harness.StartReady(t, m, "--quota-backend-bytes", quota)
		}
	}
	harness.Await(t, "NOSPACE does not end", func() bool { return !strings.Contains(store.coordctl("alarm", "list"), "NOSPACE") })
	store.coordctl(store.undo(source)...)
	harness.WantKeys(t, store.client, "/data/", store.keys)
	harness.CheckChains(t, store.Cluster, store.client)
}

// TestDeletionThatFillsTheStore deletes keys whose tombstones are as large as their values. The operator can then choose
// between the history and the space.
func TestDeletionThatFillsTheStore(t *testing.T) {
	store := startSmallCluster(t)
	var source int64
	for i := range 300 {
		var puts []clientv3.Op
		for j := range 100 {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("/data/%d/%01200d", i, j), ""))
		}
		source = harness.Retry(t, func(ctx context.Context) (*clientv3.TxnResponse, error) {
			return store.client.Txn(ctx).Then(puts...).Commit()
		}).Header.Revision
	}
	store.coordctl("del", "--prefix", "/data/")
	harness.Await(t, "the deletion does not fill the store", func() bool {
		_, err := store.client.Put(harness.Context(t), "other", "")
		return errors.Is(err, rpctypes.ErrNoSpace)
	})

	time.Sleep(leaderLooks)
	harness.WantKeys(t, store.client, "/data/", 30_000, clientv3.WithRev(source))
}

// TestHistoryOfSeveralQuotas writes four times the quota, while a watch, a backup and an observer follow.
func TestHistoryOfSeveralQuotas(t *testing.T) {
	store := startSmallCluster(t)
	observer := harness.StartObserver(t, store.Cluster)
	dir := t.TempDir()
	harness.StartBackup(t, dir, store.Endpoints())
	first := harness.Put(t, store.client, "/config/a", "old")
	harness.AwaitBackedUp(t, dir, store.client)
	events := store.client.Watch(harness.WithTimeout(t, 10*time.Minute), "/config/a", clientv3.WithRev(first+1))

	const valueBytes = 30_000
	for i := range 4 * historyQuota / valueBytes {
		_, err := store.client.Put(harness.Context(t), "/busy/key", strings.Repeat("v", valueBytes))
		if err != nil && !harness.IsTransient(err) {
			t.Fatalf("write %d: %v", i, err)
		}
		time.Sleep(5 * time.Millisecond) // less than a tenth of the quota each second
	}

	harness.Put(t, store.client, "/config/a", "new")
	response := <-events
	testenv.Must(t, response.Err())
	if len(response.Events) != 1 {
		t.Errorf("the watch has the events %v", response.Events)
	}
	if _, ranges := harness.AwaitBackedUp(t, dir, store.client); len(ranges) != 1 {
		t.Errorf("the backup has gaps: %v", ranges)
	}
	harness.AwaitKeys(t, harness.NewClient(t, observer.ClientURL), "/config/", 1)
	wantRetention(t, observer, "the prefix /busy/ writes most")
	harness.CheckChains(t, store.Cluster, store.client)
}
