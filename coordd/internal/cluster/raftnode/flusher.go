package raftnode

import (
	"context"
	"fmt"
	"time"
)

// runFlushes flushes applied state to the backend and releases log entries that neither a restart nor a
// lagging follower needs. No reply to a normal request waits for a flush. After each flush, compacted records
// wait for three times its duration, because consecutive flushes would increase the latency of requests.
func (n *Node) runFlushes() {
	ticker := time.NewTicker(FlushInterval)
	defer ticker.Stop()
	removals, rested := n.removals, (<-chan time.Time)(nil)
	for {
		select {
		case <-n.ctx.Done():
			return
		case <-rested:
			removals, rested = n.removals, nil
			continue
		case <-ticker.C:
		case <-n.flushNow:
		case <-removals:
		}
		begin, released := time.Now(), n.release.Load()
		if err := n.flush(); err != nil {
			n.fail(err)
			return
		}
		if n.release.Load() > released {
			notify(n.appends.wake) // on a full disk, the next write may depend on the space of old segments
		}
		const restFactor = 3 // removals keep the flusher busy for at most a quarter of the time
		// Never 0: in a bubble of synctest, that can crash the race detector of Go 1.26.
		removals, rested = nil, time.After(restFactor*time.Since(begin)+1)
	}
}

func (n *Node) flush() error {
	poll(n.removals) // this flush includes them
	idle := n.cfg.StateMachine.Unflushed() == 0
	begin := n.cfg.Now()
	flushed := *n.nextFlush.Swap(new(make(chan struct{})))
	index, err := n.cfg.StateMachine.Flush()
	if err != nil {
		return fmt.Errorf("raftnode: cannot write the store; this member stops: %w", err)
	}
	close(flushed)
	if !idle {
		n.metrics.flush.Observe(n.cfg.Now().Sub(begin).Seconds())
	}
	notify(n.applies.wake) // the applier may wait for this flush, even if the one before has written its changes
	n.entries.flushedTo(index, n.cfg.StateMachine.ConfState())
	// When raft campaigns, it searches the entries beyond its known applied index for configuration changes.
	// It panics if they are gone.
	n.release.Store(n.entries.compact(min(index, n.reported.Load()), n.cfg.CatchUpEntries, n.catchUpBytes()))
	n.evict()
	return nil
}

// catchUpBytes returns how much of the log to keep. An observer keeps it in memory, so only for somebody who reads it.
func (n *Node) catchUpBytes() int {
	switch {
	case !n.cfg.Observer && n.cfg.FitLog != nil:
		return n.cfg.FitLog(n.cfg.CatchUpBytes)
	case !n.cfg.Observer:
		return n.cfg.CatchUpBytes
	case n.hasReaders():
		return min(n.cfg.CatchUpBytes, n.cfg.Memory.ObserverLog)
	}
	return min(n.cfg.CatchUpBytes, n.cfg.Memory.Cache)
}

// evict frees the memory of applied entries, which the write-ahead log has too. An observer has no such log.
func (n *Node) evict() {
	if !n.cfg.Observer {
		n.entries.evict(n.reported.Load(), n.cfg.Memory.Cache)
	}
}

// hasReaders reports whether an observer or a backup follows the log of this node, or may return to it.
func (n *Node) hasReaders() bool {
	for range n.feeds.Range {
		n.lastRead.Store(new(n.cfg.Now()))
		return true
	}
	const longestPause = 10 * time.Minute
	last := n.lastRead.Load()
	return last != nil && n.cfg.Now().Sub(*last) < longestPause
}

// AwaitFlush returns after the backend has everything that the state machine did before the call: applied
// entries and removals by compaction. It fails with ErrStopped or the context's error.
func (n *Node) AwaitFlush(ctx context.Context) error {
	_, err := await(ctx, n, n.requestFlush(n.flushNow))
	return err
}

// AwaitCommitted returns after the backend has every entry that this member knew to be committed before the call. It fails
// like AwaitFlush.
func (n *Node) AwaitCommitted(ctx context.Context) error {
	for committed := n.status.Load().Committed; n.applied.Load() < committed; {
		if _, err := await(ctx, n, *n.nextFlush.Load()); err != nil {
			return err
		}
	}
	return n.AwaitFlush(ctx)
}

// requestFlush wakes the flusher through a channel. The result is closed when a flush that begins after the call
// is durable.
func (n *Node) requestFlush(wake chan struct{}) (flushed <-chan struct{}) {
	flushed = *n.nextFlush.Load()
	notify(wake)
	return flushed
}
