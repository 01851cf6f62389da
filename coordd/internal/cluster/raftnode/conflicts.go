package raftnode

import "go.etcd.io/raft/v3/raftpb"

// # Members whose histories conflict ignore each other
//
// History: two of three members start from older copies of their disks, elect a leader and commit. The third has committed other
// entries at these indexes. Raft assumes that a leader has every committed entry, so a follower answers with its commit index
// and compares nothing below it. The leader then counts a follower that has none of its entries, or is rejected for ever while its
// heartbeats prevent an election.
//
// Here a member that sees a leader without a committed entry of a follower ignores the other one of the two, until it restarts. So
// the side with a majority elects a leader and serves. The other side has no leader.
//
// Entries are told apart by index and term. If both histories have used the same term, only the comparison of the stores finds them.
// A snapshot cannot be compared with a log, so a member that has seen a conflict of logs accepts none.
//
// Before a leader sends a snapshot, it compares the two stores: see history.go in package peer. If they conflict, it ignores the
// follower until the follower has another store.
//
// Safe: any message may be lost.
//
// Tests: TestFollowerIgnoresLeaderWithAnotherHistory, TestLeaderIgnoresFollowerWithAnotherHistory,
// TestLeaderIgnoresFollowerWithAnotherStore, TestStaleMajority in e2e/mixes.

// conflictAdvice ends each message about a conflict.
const conflictAdvice = "Each may have writes that the other lacks: see docs/guides/rebuild-member.md#members-have-started-from-older-copies"

// conflicts is what a member knows of members with another history.
type conflicts struct {
	logs, stores map[uint64]bool // the members whose log or store conflicts with that of this one
	lastIndex    uint64          // of the last entry that raft has appended, durable or not
}

// ignores reports whether no message may pass between this member and another one.
func (c *conflicts) ignores(member uint64) bool { return c.logs[member] || c.stores[member] }

// ReportConflict makes this member ignore another one, whose store has another history at a revision.
func (n *Node) ReportConflict(member uint64, revision int64) {
	n.cfg.Logger.Error("the histories of this member and another one conflict, so this one sends it no snapshot, and ignores it "+
		"while it has that store. "+conflictAdvice, "member", hex(member), "revision", revision)
	n.do(func() { n.conflicts.stores[member] = true })
}

// ReportConflictOver undoes ReportConflict.
func (n *Node) ReportConflictOver(member uint64) {
	n.do(func() { delete(n.conflicts.stores, member) })
}

// noteAppend records a message for the log writer.
func (c *conflicts) noteAppend(m *raftpb.Message) {
	if entries := m.GetEntries(); len(entries) > 0 {
		c.lastIndex = entries[len(entries)-1].GetIndex()
	}
}

// hasOtherHistory reports whether this message or an earlier one is a reason to ignore its sender.
func (n *Node) hasOtherHistory(m *raftpb.Message) bool {
	if n.conflicts.ignores(m.GetFrom()) {
		return true
	}

	index, found := n.findConflict(m)
	if found {
		n.conflicts.logs[m.GetFrom()] = true
		n.cfg.Logger.Error("the histories of this member and another one conflict, so this one ignores the other until it restarts. "+
			conflictAdvice, "member", hex(m.GetFrom()), "index", index)
	}
	return found
}

// findConflict returns the index of an entry that a follower has committed, and that its leader lacks or cannot show.
func (n *Node) findConflict(m *raftpb.Message) (index uint64, found bool) {
	if n.cfg.Observer { // its messages only bear the name of the leader, and its source has compared the stores
		return 0, false
	}

	status := n.status.Load()
	switch m.GetType() {
	case raftpb.MsgAppResp:
		isAccepted := status.IsLeader() && m.GetTerm() == status.Term && !m.GetReject()
		return m.GetIndex(), isAccepted && m.GetIndex() > n.conflicts.lastIndex
	case raftpb.MsgSnap:
		return n.reported.Load(), len(n.conflicts.logs) > 0
	case raftpb.MsgApp:
		if m.GetTerm() >= n.raw.BasicStatus().HardState.GetTerm() { // a former leader may lack what its successor has committed
			return n.compareWithApplied(m)
		}
	}
	return 0, false
}

// compareWithApplied finds the last entry of a MsgApp at whose index this member has applied one, and reports whether the two differ.
// The commit index would not do: up to it, the log on disk can still have entries that raft has replaced.
func (n *Node) compareWithApplied(m *raftpb.Message) (index uint64, differs bool) {
	applied := n.reported.Load()
	index, term := m.GetIndex(), m.GetLogTerm()
	if index > applied {
		return 0, false
	}

	for _, e := range m.GetEntries() {
		if e.GetIndex() > applied {
			break
		}
		index, term = e.GetIndex(), e.GetTerm()
	}
	own, err := n.entries.Term(index)
	return index, err == nil && own != term
}
