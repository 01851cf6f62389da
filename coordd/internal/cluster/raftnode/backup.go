package raftnode

import (
	"fmt"

	"github.com/coordd/coordd/proto/coordpb"
	"go.etcd.io/raft/v3/raftpb"
)

// Replay applies a committed entry to a state machine that belongs to no node, with the effect that it has on members.
func Replay(sm StateMachine, e *raftpb.Entry) (err error) {
	if e.GetType() == raftpb.EntryNormal {
		_, _, err = applyBatch(sm, e, new(proposals))
	} else {
		_, _, _, err = applyChangeTo(sm, e)
	}
	if err != nil {
		return fmt.Errorf("raftnode: entry %d: %w", e.GetIndex(), err)
	}
	return nil
}

// TimeOf returns the time of an entry in milliseconds since 1970, or 0 if it has none.
func TimeOf(e *raftpb.Entry) int64 {
	if e.GetType() != raftpb.EntryNormal {
		return 0
	}
	header, _ := coordpb.BatchHeader(e.GetData())
	return header.TimeMillis
}

// Entries returns entries of the range (after, upTo], which this node must have applied. It stops at maxMessageBytes, but
// returns at least one. ok is false if they are compacted or unreadable. Do not modify them.
func (n *Node) Entries(after, upTo uint64) (entries []*raftpb.Entry, ok bool) {
	n.lastRead.Store(new(n.cfg.Now()))
	if n.replacingLog() {
		return nil, false
	}
	entries, err := n.entries.Entries(after+1, upTo+1, maxMessageBytes)
	return entries, err == nil
}
