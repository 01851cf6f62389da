package raftnode_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
)

// A flush puts everything that was acknowledged before it into the
// backend.
func TestFlushHoldsWhatWasApplied(t *testing.T) {
	withNetwork(t, 1, func(t *testing.T, n *network) {
		m := n.leader()
		for i := range 20 {
			key := fmt.Sprint(i)
			mustPut(t, m, key)
			if err := m.node.AwaitFlush(t.Context()); err != nil {
				t.Fatal(err)
			}
			m.machine.mu.Lock()
			flushed := slices.Clone(m.machine.flushed.keys)
			m.machine.mu.Unlock()
			if !slices.Contains(flushed, key) {
				t.Fatalf("key %s was acknowledged before the flush, which has only %v", key, flushed)
			}
		}
	})
}

// A compaction removes records without a new entry. So each AwaitFlush must flush.
func TestEachWaitFlushes(t *testing.T) {
	withNetwork(t, 1, func(t *testing.T, n *network) {
		m := n.leader()
		for range 3 {
			m.machine.mu.Lock()
			before := m.machine.flushes
			m.machine.mu.Unlock()
			if err := m.node.AwaitFlush(t.Context()); err != nil {
				t.Fatal(err)
			}
			m.machine.mu.Lock()
			after := m.machine.flushes
			m.machine.mu.Unlock()
			if after == before {
				t.Fatal("AwaitFlush returned without a flush")
			}
		}
	})
}

// A compaction continues without writes.
func TestCompactionGoesOn(t *testing.T) {
	withNetwork(t, 1, func(t *testing.T, n *network) {
		m := n.leader()
		compacted := make(chan struct{})
		m.machine.mu.Lock()
		m.machine.obsolete, m.machine.compacted = 5000, compacted
		m.machine.mu.Unlock()
		mustPut(t, m, "a")
		select {
		case <-compacted:
		case <-time.After(20 * time.Second):
			t.Error("the compaction did not end within 20 seconds")
		}
	})
}

// A flush that has begun can still write the removals of a step. The step waits for the next flush, which has nothing to write.
func TestCompactionGoesOnAfterAnIdleFlush(t *testing.T) {
	m := newMachine(1)
	n := startFed(t, 1, m, nil)
	m.obsolete, m.compacted, m.flushing = 3, make(chan struct{}), n.Apply
	n.Flush()
	m.flushing = nil
	n.work()
	if m.obsolete > 0 {
		t.Errorf("the compaction stopped with %d records left", m.obsolete)
	}
}

func TestAwaitFlushEndsWithTheNode(t *testing.T) {
	withNetwork(t, 1, func(t *testing.T, n *network) {
		m := n.leader()
		mustPut(t, m, "a")
		over, end := context.WithCancel(t.Context())
		end()
		node := m.node
		n.stop(m)
		for _, ctx := range []context.Context{t.Context(), over} {
			if err := node.AwaitFlush(ctx); err != nil && !errors.Is(err, raftnode.ErrStopped) && !errors.Is(err, context.Canceled) {
				t.Errorf("AwaitFlush of a stopped node: %v", err)
			}
		}
	})
}

func TestAwaitCommittedWaitsForTheApplierAndAFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWitness(t)
		w.hear(2, 3, entriesAfter(1, 1, 3, 3))

		done := make(chan error, 1)
		go func() { done <- w.AwaitCommitted(t.Context()) }()
		isDoneAfter := func(steps ...func()) bool {
			for _, step := range steps {
				synctest.Wait()
				step()
			}
			synctest.Wait()
			return len(done) > 0
		}

		if isDoneAfter(w.Flush, w.Flush) {
			t.Fatal("the wait has ended before the committed entries were applied")
		}
		if isDoneAfter(w.WriteLog, w.Loop, w.Apply) {
			t.Fatal("the wait has ended before the entries were flushed")
		}
		if !isDoneAfter(w.Flush, w.Flush) || <-done != nil {
			t.Error("the wait has not ended well after the flush")
		}
	})
}
