package raftnode_test

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

// witness is member 1 of three, which gets its messages from a test. Its log begins with entry 1, of term 1.
type witness struct {
	*raftnode.Stepped
	t   *testing.T
	out *sent
}

func newWitness(t *testing.T) witness {
	t.Helper()
	m := newMember(t, 1, newMachine(1, 2, 3), wal.Position{Index: 1, Term: 1})
	node, log, out := lone(t, m.fs, m.machine)
	t.Cleanup(func() { _ = log.Close() })
	return witness{node, t, out}
}

// hear passes a message to the member without a write to its log.
func (w witness) hear(from, term uint64, m *raftpb.Message) {
	w.t.Helper()
	m.From, m.To, m.Term = &from, new(uint64(1)), &term
	if err := w.Step(w.t.Context(), m); err != nil {
		w.t.Fatal(err)
	}
	w.Loop()
}

// answers passes a message to the member, lets it finish its work, and reports whether it has sent anything to the sender.
func (w witness) answers(from, term uint64, m *raftpb.Message) bool {
	w.t.Helper()
	*w.out = nil
	w.hear(from, term, m)
	for range 2 {
		w.WriteLog()
		w.Loop()
		w.Apply()
		w.Loop()
	}
	return w.hasSentTo(from)
}

func (w witness) hasSentTo(member uint64) bool {
	return slices.ContainsFunc(*w.out, func(m *raftpb.Message) bool { return m.GetTo() == member })
}

// entriesAfter returns a MsgApp of committed entries. The first term is that of the entry at index, and the others follow it.
func entriesAfter(index uint64, terms ...uint64) *raftpb.Message {
	m := &raftpb.Message{Type: raftpb.MsgApp.Enum(), Index: &index, LogTerm: &terms[0], Commit: new(index + uint64(len(terms)-1))}
	for i, term := range terms[1:] {
		m.Entries = append(m.Entries, &raftpb.Entry{Index: new(index + uint64(i) + 1), Term: &term})
	}
	return m
}

func TestFollowerIgnoresLeaderWithAnotherHistory(t *testing.T) {
	for name, test := range map[string]struct {
		term      uint64
		message   *raftpb.Message
		conflicts bool
	}{
		"another entry below the commit index":  {5, entriesAfter(1, 1, 5), true},
		"another entry at the commit index":     {5, entriesAfter(3, 2, 5), true},
		"another entry before equal terms end":  {5, entriesAfter(1, 1, 3, 5, 5), true},
		"entries that it has, and a new one":    {5, entriesAfter(1, 1, 3, 3, 5), false},
		"entries beyond the end of its log":     {5, entriesAfter(9, 4, 5), false},
		"entries before the start of its log":   {5, entriesAfter(0, 0), false},
		"the lost entries of an earlier leader": {2, entriesAfter(1, 1, 2, 2), false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWitness(t)
			w.answers(2, 3, entriesAfter(1, 1, 3, 3))
			if applied := w.Status().Applied; applied != 3 {
				t.Fatalf("the member has applied entry %d, want 3", applied)
			}

			if w.answers(3, test.term, test.message) == test.conflicts {
				t.Errorf("the answers to the entries are %v", *w.out)
			}
			if w.answers(3, 6, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum()}) == test.conflicts {
				t.Errorf("the answers to a later heartbeat are %v", *w.out)
			}

			if w.answers(2, 7, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum()}); w.Status().Leader != 2 {
				t.Errorf("the member follows %d, want 2, which has shown no other history", w.Status().Leader)
			}

			snapshot := &raftpb.SnapshotMetadata{Index: new(uint64(50)), Term: new(uint64(7)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}}
			wanted := w.BeginSnapshot(&raftpb.Message{
				Type: raftpb.MsgSnap.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: snapshot.Term, Snapshot: &raftpb.Snapshot{Metadata: snapshot},
			})
			w.Loop()
			if got := <-wanted; got == test.conflicts {
				t.Errorf("the member wants the store of the next leader: %t", got)
			}
		})
	}
}

// A new leader replaces an entry and commits its own one, while the follower's disk still has the old one.
func TestReplacedEntryIsNoOtherHistory(t *testing.T) {
	w := newWitness(t)
	uncommitted := entriesAfter(1, 1, 2)
	uncommitted.Commit = nil
	w.answers(2, 2, uncommitted)

	w.hear(3, 3, entriesAfter(1, 1, 3))
	w.answers(3, 3, entriesAfter(2, 3, 3))
	if applied := w.Status().Applied; applied != 3 {
		t.Errorf("the member has applied entry %d, want 3", applied)
	}
}

// newLeadingWitness returns a witness that leads in term 2.
func newLeadingWitness(t *testing.T) witness {
	t.Helper()
	w := newWitness(t)
	for w.Status().Term == 1 {
		w.Tick()
	}
	w.WriteLog()
	w.hear(2, 2, &raftpb.Message{Type: raftpb.MsgVoteResp.Enum()})
	if !w.Status().IsLeader() {
		t.Fatal("the member does not lead")
	}
	return w
}

func TestLeaderIgnoresFollowerWithAnotherStore(t *testing.T) {
	w := newLeadingWitness(t)
	exchangesWith := func(member uint64) (counts, sends bool) {
		w.answers(member, 2, &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Index: new(uint64(2))})
		*w.out = nil
		w.Tick()
		return w.Status().Committed == 2, w.hasSentTo(member)
	}

	w.ReportConflict(3, 7)
	if counts, sends := exchangesWith(3); counts || sends {
		t.Errorf("during the conflict, the leader counts the member: %t, and sends it heartbeats: %t", counts, sends)
	}

	w.ReportConflictOver(3)
	if counts, sends := exchangesWith(3); !counts || !sends {
		t.Errorf("after the conflict, the leader counts the member: %t, and sends it heartbeats: %t", counts, sends)
	}
}

// The former leader may fall behind itself, and the next one compares the stores before it sends a snapshot.
func TestConflictOfStoresRefusesNoSnapshotOfAThirdMember(t *testing.T) {
	w := newLeadingWitness(t)
	w.ReportConflict(3, 7)

	snapshot := &raftpb.SnapshotMetadata{Index: new(uint64(50)), Term: new(uint64(7)), ConfState: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}}
	wanted := w.BeginSnapshot(&raftpb.Message{
		Type: raftpb.MsgSnap.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: snapshot.Term, Snapshot: &raftpb.Snapshot{Metadata: snapshot},
	})
	w.Loop()
	if !<-wanted {
		t.Error("the member refuses the snapshot")
	}
}

func TestLeaderIgnoresFollowerWithAnotherHistory(t *testing.T) {
	w := newLeadingWitness(t)

	// The leader's entry 2 is not on its disk yet.
	w.answers(3, 2, &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Index: new(uint64(3))})
	if committed := w.Status().Committed; committed != 1 {
		t.Errorf("the leader has committed entry %d with a follower that does not have it", committed)
	}

	w.answers(2, 2, &raftpb.Message{Type: raftpb.MsgAppResp.Enum(), Index: new(uint64(2))})
	if committed := w.Status().Committed; committed != 2 {
		t.Errorf("the commit index is %d after the answer of the other follower, want 2", committed)
	}

	*w.out = nil
	w.Tick()
	if !w.hasSentTo(2) || w.hasSentTo(3) {
		t.Errorf("the heartbeats are %v, want one for member 2 only", *w.out)
	}
}
