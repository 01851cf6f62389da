package raftnode

import (
	"fmt"
	"time"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

const (
	// flushBytes is how much applied state starts a flush before FlushInterval has passed.
	flushBytes = 4 << 20
	// maxUnreportedBytes bounds the applied entries that raft was not told about. Raft hands out at most
	// maxApplyBytes beyond the applied index that it knows.
	maxUnreportedBytes = maxApplyBytes / 8
	// FlushInterval is the time between flushes unless a worker requests one earlier.
	FlushInterval = 500 * time.Millisecond
)

// applier is the applier's state between two calls.
type applier struct {
	msgs []*raftpb.Message // taken from the queue; not fully applied
	next int               // index in the entries of msgs[0] of the first entry that is not applied
	term uint64            // term of the last entry

	unreported int // bytes of entries applied since the applier last woke the loop to report them

	removal <-chan struct{} // closed when the last compaction step is durable; nil: there was none
}

// apply applies all committed entries. Only apply writes to the state machine.
func (n *Node) apply() error {
	a := &n.applier
	a.msgs = append(a.msgs, n.applies.drain()...)
	for len(a.msgs) > 0 {
		if n.ctx.Err() != nil {
			return ErrStopped
		}
		done, err := n.applyMessage(a.msgs[0])
		if err != nil || !done {
			return err
		}
		a.msgs, a.next = a.msgs[1:], 0
	}
	a.msgs = nil
	n.compact()
	return nil
}

// applyMessage returns done unless it must wait for a flush, which wakes the applier.
func (n *Node) applyMessage(m *raftpb.Message) (done bool, err error) {
	if m.GetType() == raftpb.MsgSnap {
		return true, n.applySnapshot(m.GetSnapshot().GetMetadata())
	}
	a := &n.applier
	for entries := m.GetEntries(); a.next < len(entries); a.next++ {
		e := entries[a.next]
		if e.GetIndex() <= n.installing.Load() { // the snapshot being installed has this entry
			continue
		}
		if n.cfg.StateMachine.Unflushed() > n.cfg.Memory.Unflushed {
			notify(n.flushNow) // the flush wakes the applier
			return false, nil
		}
		if err := n.applyEntry(e); err != nil {
			return false, fmt.Errorf("raftnode: entry %d: %w", e.GetIndex(), err)
		}
		n.applied.Store(e.GetIndex())
		n.reads.release(e.GetIndex())
	}
	n.wakeFeeds()
	n.reportApplied(m)
	if n.cfg.StateMachine.Unflushed() > flushBytes {
		notify(n.flushNow)
	}
	return true, nil
}

// reportApplied tells raft that a message was applied. It wakes the loop only if something waits for that;
// otherwise the loop reads the response when it next runs.
func (n *Node) reportApplied(m *raftpb.Message) {
	for _, response := range m.GetResponses() {
		n.inbox.putLocal(response)
	}
	urgent := n.lag.behind.Load()
	for _, e := range m.GetEntries() {
		n.applier.unreported += len(e.GetData())
		urgent = urgent || e.GetType() != raftpb.EntryNormal // raft accepts the next change only after this
	}
	if urgent || n.applier.unreported > maxUnreportedBytes {
		n.applier.unreported = 0
		notify(n.wake)
	}
}

func (n *Node) applySnapshot(meta *raftpb.SnapshotMetadata) error {
	n.metrics.installing.Set(1)
	defer n.metrics.installing.Set(0)
	if err := n.cfg.InstallSnapshot(meta); err != nil {
		return fmt.Errorf("raftnode: install snapshot at entry %d: %w", meta.GetIndex(), err)
	}
	n.applied.Store(meta.GetIndex())
	n.reads.release(meta.GetIndex())
	n.wakeFeeds()
	notify(n.appends.wake)
	return nil
}

// applyEntry applies an entry, and answers its requests if they are from this process.
func (n *Node) applyEntry(e *raftpb.Entry) error {
	if e.GetTerm() > n.applier.term {
		n.applier.term = e.GetTerm()
		n.proposals.abandon(e.GetTerm())
	}
	if e.GetType() != raftpb.EntryNormal {
		return n.applyChange(e)
	}
	begin := n.cfg.Now()
	b, results, err := applyBatch(n.cfg.StateMachine, e, &n.proposals)
	end := n.cfg.Now()
	if b != nil {
		b.applying, b.applied = begin, end
		n.responder.answer(b.requests, func(i int) kvcore.Result { return results[i] })
	}
	if took := end.Sub(begin); len(results) > 0 {
		n.metrics.apply.Observe(took.Seconds())
		if took >= slowApply {
			n.metrics.appliesSlow.Inc()
			n.cfg.Logger.Warn("slow apply", "took", took, "index", e.GetIndex(), "requests", len(results))
		}
	}
	return err
}

// applyBatch applies a normal entry. If it is a batch of local, that is removed and returned: its requests need not be decoded.
func applyBatch(sm StateMachine, e *raftpb.Entry, local *proposals) (b *batch, results []kvcore.Result, err error) {
	if len(e.GetData()) == 0 { // a new leader's first entry
		return nil, sm.Apply(e.GetIndex(), e.GetTerm(), nil), nil
	}
	header, err := coordpb.BatchHeader(e.GetData())
	if err != nil {
		return nil, nil, err
	}
	var reqs []proto.Message
	if b = local.remove(header); b != nil {
		reqs = make([]proto.Message, len(b.requests))
		for i, r := range b.requests {
			reqs[i] = r.req
		}
	} else if reqs, err = coordpb.DecodeBatch(e.GetData()); err != nil {
		return nil, nil, err
	}
	sm.SetTime(header.TimeMillis)
	return b, sm.Apply(e.GetIndex(), e.GetTerm(), reqs), nil
}

// compact runs one step of a pending compaction. Steps are faster than the disk, so the next step waits until
// a flush has removed this step's records from the backend.
func (n *Node) compact() {
	if _, durable := poll(n.applier.removal); !durable && n.applier.removal != nil {
		return
	}
	switch removed, more := n.cfg.StateMachine.CompactStep(n.cfg.CompactLimit); {
	case removed > 0:
		n.applier.removal = n.requestFlush(n.removals)
	case more:
		notify(n.applies.wake)
	}
}
