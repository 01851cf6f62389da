package raftnode

import (
	"testing"
)

// compacting is a state machine with a compaction that never ends. Every third step removes something.
type compacting struct {
	StateMachine
	steps, removed int
}

func (c *compacting) CompactStep(limit int) (removed int, more bool) {
	if c.steps++; c.steps%3 == 0 {
		removed = limit
	}
	c.removed += removed
	return removed, true
}

// A compaction must not run ahead of the disk, with or without entries to apply.
func TestCompactionWaitsForFlush(t *testing.T) {
	c := &compacting{}
	n := Stepped{&Node{cfg: Config{StateMachine: c, CompactLimit: 1}, ctx: t.Context(), appends: newQueue(), applies: newQueue(), removals: make(chan struct{}, 1)}}
	n.nextFlush.Store(new(make(chan struct{})))
	for flushes := range 10 {
		for range 100 {
			n.Apply()
		}
		if c.removed != flushes+1 || !n.Due().Flush || n.Due().Apply {
			t.Fatalf("%d records removed after %d flushes; flush due: %t, more to apply: %t", c.removed, flushes, n.Due().Flush, n.Due().Apply)
		}
		<-n.removals
		flushed := *n.nextFlush.Swap(new(make(chan struct{})))
		n.Apply()
		if c.removed != flushes+1 {
			t.Fatal("the compaction continued before the flush was durable")
		}
		close(flushed)
	}
}
