package raftnode_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// longLog keeps many entries for those who lag, and none in memory for nobody.
func longLog(c *raftnode.Config) { c.CatchUpEntries, c.Memory = 1000, noCache() }

// writeMany writes and flushes some entries.
func (n *fedNode) writeMany(t *testing.T) {
	t.Helper()
	for i := range 20 {
		n.write(t, fmt.Sprint(i))
	}
	n.Loop()
	n.Flush()
	n.work()
}

// Who lags gets old entries from the disk. If they cannot be read, it gets a snapshot, and the member goes on.
func TestOldEntriesComeFromTheDisk(t *testing.T) {
	for fault, snapshots := range map[error]int{nil: 0, errors.New("bad sector"): 1} {
		source := startFed(t, 1, newMachine(1), nil, longLog)
		source.writeMany(t)
		reads := 0
		source.fs.SetFault(func(op disk.Op) error {
			if op.Kind != disk.Read {
				return nil
			}
			reads++
			return fault
		})
		observer := startFed(t, 9, newMachine(1), source)
		f := connect(t, source, observer)
		f.beat()
		f.beat()
		source.write(t, "last")
		f.exchange()
		observer.same(t, source)
		if reads == 0 || f.stores != snapshots {
			t.Errorf("with the fault %v: %d reads and %d snapshots, want some and %d", fault, reads, f.stores, snapshots)
		}
	}
}

// A leader that has just started has the entries for a follower too.
func TestFollowerNeedsNoSnapshotFromARestartedLeader(t *testing.T) {
	withNetwork(t, 3, func(t *testing.T, n *network) {
		n.installing = func() { t.Error("a member got a snapshot") }
		leader := n.leader()
		behind := n.members[leader.id%3+1]
		n.stop(behind)
		mustPut(t, leader, "a")
		for _, m := range n.members {
			if m != behind {
				n.stop(m)
				if _, err := m.machine.Flush(); err != nil {
					t.Fatal(err)
				}
				n.start(m)
			}
		}
		n.start(behind)
		for deadline := time.Now().Add(time.Minute); len(behind.machine.state().keys) == 0; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("the follower does not catch up")
			}
		}
	})
}

// An observer has its log only in memory. It keeps it while somebody follows it, and a while longer.
func TestObserverKeepsItsLogOnlyForReaders(t *testing.T) {
	now := time.Unix(0, 0)
	source := startFed(t, 1, newMachine(1), nil, longLog)
	observer := startFed(t, 9, newMachine(1), source, longLog, func(c *raftnode.Config) { c.Now = func() time.Time { return now } })
	f := connect(t, source, observer)
	keeps := func() bool {
		before, _ := observer.machine.Applied()
		source.writeMany(t)
		f.beat()
		observer.Loop()
		observer.Flush()
		probe := observer.Feed(10, before)
		defer probe.Close()
		return len(probe.Next().GetEntries()) > 0
	}
	if keeps() {
		t.Error("the observer keeps entries that nobody reads")
	}
	reader := observer.Feed(11, 1)
	if !keeps() {
		t.Error("the observer does not keep entries for an open feed")
	}
	reader.Close()
	if !keeps() {
		t.Error("the observer does not keep entries for a reader that may return")
	}
	if now = now.Add(time.Hour); keeps() {
		t.Error("the observer keeps entries for a reader that has left")
	}
}

// TestRequestsWaitForTheApplier stalls the applier. The member proposes requests up to one limit, queues them up to
// another, and refuses the rest. It applies every accepted request afterwards.
func TestRequestsWaitForTheApplier(t *testing.T) {
	const size = 1 << 20
	n := startFed(t, 1, newMachine(1), nil, func(c *raftnode.Config) {
		c.Memory = raftnode.DefaultMemory()
		c.Memory.Uncommitted, c.Memory.Waiting = 8*size, 3*size
	})
	var accepted []raftnode.Pending
	for {
		begun, err := n.BeginPropose(t.Context(), &pb.PutRequest{Key: []byte(strings.Repeat("k", size))})
		if errors.Is(err, raftnode.ErrTooManyRequests) {
			break
		}
		if accepted = append(accepted, begun); err != nil || len(accepted) > 5 {
			t.Fatalf("request %d: error %v, want ErrTooManyRequests", len(accepted), err)
		}
		n.Loop()
		n.WriteLog()
		n.Loop()
	}
	if refused := n.RefusedProposals(); refused != 1 {
		t.Errorf("%d refusals are counted, want 1", refused)
	}
	n.work()
	for i, begun := range accepted {
		if len(begun) == 0 || (<-begun).Err != nil {
			t.Errorf("request %d has not succeeded", i)
		}
	}
}
