package raftnode

import (
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

// logWriter is the log writer's state between two calls.
type logWriter struct {
	msgs       []*raftpb.Message // taken from the queue and not written yet
	installing uint64            // index of the last snapshot that the applier was told to install
	// hs is the newest hard state that is not written. A new commit index alone need not be
	// durable, so it waits for the next write.
	hs       *raftpb.HardState
	released uint64 // the log up to this index was released
}

// writeLog writes all waiting appends and then delivers their responses. It uses one write and one
// fdatasync, except around a snapshot.
func (n *Node) writeLog() error {
	w := &n.writer
	w.msgs = append(w.msgs, n.appends.drain()...)
	for len(w.msgs) > 0 {
		ready, err := n.installed(w.msgs[0].GetSnapshot())
		if err != nil || !ready {
			return err
		}
		count := 1
		for count < len(w.msgs) && w.msgs[count].GetSnapshot().GetMetadata().GetIndex() == 0 {
			count++
		}
		if err := n.saveAppends(w.msgs[:count]); err != nil {
			return fmt.Errorf("raftnode: cannot write the log; this member stops: %w", err)
		}
		for _, m := range w.msgs[:count] {
			n.deliver(m.GetResponses())
		}
		w.msgs = w.msgs[count:]
	}
	w.msgs = nil
	if upTo := n.release.Load(); upTo > w.released {
		if err := n.cfg.Log.Release(upTo); err != nil {
			n.cfg.Logger.Warn("cannot remove old log segments", "error", err)
		}
		w.released = upTo
	}
	return nil
}

// saveAppends writes messages durably in order. Consecutive entries share one log frame.
func (n *Node) saveAppends(msgs []*raftpb.Message) error {
	var run []*raftpb.Entry
	sync := false
	for _, m := range msgs {
		if m.Term != nil {
			n.writer.hs = &raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: m.Commit}
		}
		sync = sync || len(m.GetResponses()) > 0
		ents := m.GetEntries()
		if len(run) > 0 && len(ents) > 0 && ents[0].GetIndex() != run[len(run)-1].GetIndex()+1 {
			if err := n.save(nil, run, false); err != nil {
				return err
			}
			run = nil
		}
		run = append(run, ents...)
	}
	if !sync && len(run) == 0 {
		return nil
	}
	hs := n.writer.hs
	n.writer.hs = nil
	return n.save(hs, run, sync)
}

func (n *Node) save(hs *raftpb.HardState, ents []*raftpb.Entry, sync bool) error {
	begin := n.cfg.Now()
	n.writeBegan.Store(&begin)
	defer n.writeBegan.Store(nil)
	if err := n.cfg.Log.Save(hs, ents, sync); err != nil {
		return err
	}
	if took := n.cfg.Now().Sub(begin); took >= slowWrite {
		n.cfg.Logger.Warn("slow write to the log; the disk is overloaded", "took", took, "entries", len(ents))
	}
	n.evict()
	return n.entries.append(ents)
}

// installed reports whether the log writer may continue after a snapshot. Otherwise the applier wakes it when the
// snapshot is installed. The log record comes first, so that after a crash in between, the next start completes the
// installation from the received file.
func (n *Node) installed(snapshot *raftpb.Snapshot) (ready bool, err error) {
	at := wal.Position{Index: snapshot.GetMetadata().GetIndex(), Term: snapshot.GetMetadata().GetTerm()}
	switch {
	case at.Index == 0: // no snapshot
		return true, nil
	case at.Index != n.writer.installing:
		if err := n.cfg.Log.SaveSnapshot(at); err != nil {
			return false, fmt.Errorf("raftnode: cannot write the log; this member stops: %w", err)
		}
		n.writer.installing = at.Index
		n.applies.enqueue(&raftpb.Message{Type: raftpb.MsgSnap.Enum(), Snapshot: snapshot})
		return false, nil
	case n.applied.Load() < at.Index:
		return false, nil
	}
	defer n.wakeFeeds()
	return true, n.entries.restart(snapshot)
}
