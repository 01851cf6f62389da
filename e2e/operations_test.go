package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"testing"

	"github.com/coordd/coordd/e2e/cluster"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestOperationsUnderLoad runs the tasks of an operator on five members, while clients write, read and watch. No
// write may be lost, no read may be stale, and no watch may miss an event.
func TestOperationsUnderLoad(t *testing.T) {
	t.Parallel()
	c := startOperated(t, coordd, 5)
	l := startLoad(t, c, c.Endpoints()...).watch(t)
	l.restartAll(t)
	l.replaceLeader(t)
	l.moveLeader(t)
	l.saveSnapshots(t)
	l.defragment(t)
	l.compact(t)
	l.check(t)
	checkLogs(t, c.Members)
}

// startOperated starts a cluster with enough data that requests arrive while a member copies them. Its leader rarely
// changes by itself.
func startOperated(t *testing.T, program string, size int) *cluster.Cluster {
	c := startSpec(t, cluster.Spec{Program: program, Size: size, Flags: []string{"--election-timeout", "2000"}})
	fill(t, newClient(t, c.Endpoints()...), 80, 100<<10)
	return c
}

func checkLogs(t *testing.T, members []*cluster.Member) {
	t.Helper()
	for _, m := range members {
		checkLog(t, m)
	}
}

// restartAll ends each member with SIGTERM and starts it again. The leader is last, and must hand over.
func (l *load) restartAll(t *testing.T) {
	_, followers := splitLeader(t, l.cluster)
	restart := func(m *cluster.Member) {
		l.rush(t)
		if m.Stop(); m.ExitCode() != 0 {
			t.Errorf("%s ended with exit code %d", m.Name, m.ExitCode())
		}
		startReady(t, m)
	}
	for _, m := range followers {
		restart(m)
	}
	leader, _ := splitLeader(t, l.cluster)
	restart(leader)
	if !bytes.Contains(read(t, leader.LogFile), []byte("transferred leadership")) {
		t.Errorf("the leader, %s, ended without a transfer of leadership", leader.Name)
	}
}

// replaceLeader adds a learner and promotes it. Then it asks the leader to remove itself.
func (l *load) replaceLeader(t *testing.T) {
	joined, id := addMember(t, l.cluster, l.client, true)
	startReady(t, joined)
	l.rush(t)
	promote(t, l.client, id)
	leader, _ := splitLeader(t, l.cluster)
	own := newClient(t, leader.ClientURL)
	l.rush(t)
	removeMember(t, l.cluster, own, leader)
	checkLog(t, leader, wasRemoved, "Error: this member failed")
	for _, client := range append(l.clients, l.client) {
		must(t, client.Sync(within(t, patience)))
		if !slices.Contains(client.Endpoints(), joined.ClientURL) || slices.Contains(client.Endpoints(), leader.ClientURL) {
			t.Errorf("after the change of members, a client has the endpoints %v", client.Endpoints())
		}
	}
}

// moveLeader lets each member lead once.
func (l *load) moveLeader(t *testing.T) {
	for _, to := range l.cluster.Members {
		l.lead(t, to)
	}
}

// lead moves the leadership to a member.
func (l *load) lead(t *testing.T, to *cluster.Member) {
	t.Helper()
	id := memberID(t, l.client, to)
	repeated(t, func(ctx context.Context) (*clientv3.MoveLeaderResponse, error) {
		leader, _ := splitLeader(t, l.cluster)
		client := newClient(t, leader.ClientURL)
		l.rush(t)
		return client.MoveLeader(ctx, id)
	}, rpctypes.ErrNotLeader)
}

// saveSnapshots saves a snapshot of each member. etcd's tool must accept it, and it must contain all acknowledged
// writes.
func (l *load) saveSnapshots(t *testing.T) {
	for _, m := range l.cluster.Members {
		l.rush(t)
		acked := l.acked()
		var saved struct{ Revision int64 }
		must(t, json.Unmarshal([]byte(mustRun(t, etcdutl, "snapshot", "status", saveSnapshot(t, etcdctl, m), "-w", "json")), &saved))
		if saved.Revision < acked {
			t.Errorf("the snapshot of %s ends at revision %d, but %d was acknowledged before", m.Name, saved.Revision, acked)
		}
	}
}

func (l *load) defragment(t *testing.T) {
	for _, m := range l.cluster.Members {
		l.rush(t)
		_, err := l.client.Defragment(within(t, patience), m.ClientURL)
		must(t, err)
	}
}
