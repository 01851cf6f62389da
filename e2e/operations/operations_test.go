//go:build long

package operations

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestOperationsUnderLoad runs the tasks of an operator on five members, while clients write, read and watch. No
// write may be lost, no read may be stale, and no watch may miss an event.
func TestOperationsUnderLoad(t *testing.T) {
	t.Parallel()
	c := harness.StartFilled(t, harness.Coordd, 5)
	l := harness.StartLoad(t, c, c.Endpoints()...).Watch(t)
	l.RestartAll(t)
	replaceLeader(t, l)
	l.MoveLeader(t)
	saveSnapshots(t, l)
	l.Defragment(t)
	l.Compact(t)
	l.Check(t)
	harness.CheckLogs(t, c.Members)
}

// replaceLeader adds a learner and promotes it. Then it asks the leader to remove itself.
func replaceLeader(t *testing.T, l *harness.Load) {
	joined, id := harness.AddMember(t, l.Cluster, l.Client, true)
	harness.StartReady(t, joined)
	l.Rush(t)
	harness.Promote(t, l.Client, id)
	leader, _ := harness.SplitLeader(t, l.Cluster)
	own := harness.NewClient(t, leader.ClientURL)
	l.Rush(t)
	harness.RemoveMember(t, l.Cluster, own, leader)
	harness.CheckLog(t, leader, harness.WasRemoved, "Error: this member failed")
	for _, client := range append(l.Clients, l.Client) {
		testenv.Must(t, client.Sync(harness.Context(t)))
		if !slices.Contains(client.Endpoints(), joined.ClientURL) || slices.Contains(client.Endpoints(), leader.ClientURL) {
			t.Errorf("after the change of members, a client has the endpoints %v", client.Endpoints())
		}
	}
}

// saveSnapshots saves a snapshot of each member. etcd's tool must accept it, and it must contain all acknowledged
// writes.
func saveSnapshots(t *testing.T, l *harness.Load) {
	for _, m := range l.Cluster.Members {
		l.Rush(t)
		acked := l.Acked()
		var saved struct{ Revision int64 }
		testenv.Must(t, json.Unmarshal([]byte(harness.MustRun(t, harness.Etcdutl, "snapshot", "status", harness.SaveSnapshot(t, harness.Etcdctl, m), "-w", "json")), &saved))
		if saved.Revision < acked {
			t.Errorf("the snapshot of %s ends at revision %d, but %d was acknowledged before", m.Name, saved.Revision, acked)
		}
	}
}
