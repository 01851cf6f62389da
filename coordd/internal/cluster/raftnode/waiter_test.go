package raftnode_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/kvcore"
)

// waiter passes on the outcome that it gets.
type waiter chan error

func (w waiter) Answer(r kvcore.Result, times *raftnode.Timings) {
	if r.Err == nil && times.ReadIndex <= 0 {
		r.Err = errors.New("the times of a read lack the read index")
	}
	w <- r.Err
}

func (waiter) Flush() {}

// TestReadIndexThen checks that every member can read without a waiting goroutine, and finds what another one has
// acknowledged before.
func TestReadIndexThen(t *testing.T) {
	withNetwork(t, 3, func(t *testing.T, n *network) {
		leader := n.leader()
		for _, key := range []string{"a", "b", "c"} {
			mustPut(t, leader, key)
			for _, m := range n.members {
				w := make(waiter, 1)
				if err := m.node.ReadIndexThen(t.Context(), w); err != nil {
					t.Fatal(err)
				}
				if err := <-w; err != nil {
					t.Fatal(err)
				}
				if keys := m.machine.state().keys; !slices.Contains(keys, key) {
					t.Errorf("member %d read %v after the put of %s was acknowledged", m.id, keys, key)
				}
			}
		}
	})
}

// TestReadIndexThenEndsWithItsContext checks that a canceled reader gets its error while no leader answers, and that a
// stopped member refuses readers.
func TestReadIndexThenEndsWithItsContext(t *testing.T) {
	withNetwork(t, 3, func(t *testing.T, n *network) {
		leader := n.leader()
		n.setCut(leader.id, true)
		ctx, cancel := context.WithCancel(t.Context())
		w := make(waiter, 1)
		if err := leader.node.ReadIndexThen(ctx, w); err != nil {
			t.Fatal(err)
		}
		cancel()
		if err := <-w; !errors.Is(err, context.Canceled) {
			t.Errorf("a canceled reader got %v", err)
		}
		if failed := counter(t, leader.node, "etcd_server_read_indexes_failed_total"); failed != 1 {
			t.Errorf("%v failed reads were counted, want 1", failed)
		}
		leader.node.Stop()
		if err := leader.node.ReadIndexThen(t.Context(), w); !errors.Is(err, raftnode.ErrStopped) {
			t.Errorf("a stopped member accepted a reader: %v", err)
		}
	})
}
