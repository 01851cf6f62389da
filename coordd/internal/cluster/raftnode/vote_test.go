package raftnode_test

import (
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

// sent is a transport that records the messages.
type sent []*raftpb.Message

func (s *sent) Send(msgs []*raftpb.Message)  { *s = append(*s, msgs...) }
func (s *sent) ActiveSince(uint64) time.Time { return time.Unix(0, 0) }

func (s *sent) count(kind raftpb.MessageType) (n int) {
	for _, m := range *s {
		if m.GetType() == kind {
			n++
		}
	}
	return n
}

// lone starts member 1 of three. The others do not run: the test sends their messages.
func lone(t *testing.T, fs disk.FS, machine *machine) (*raftnode.Stepped, *wal.Log, *sent) {
	t.Helper()
	return loneWith(t, fs, machine, func(err error) { t.Error(err) })
}

func loneWith(t *testing.T, fs disk.FS, machine *machine, fatal func(error)) (*raftnode.Stepped, *wal.Log, *sent) {
	t.Helper()
	log, recovered, err := wal.Defaults().Open(fs, "wal")
	if err != nil {
		t.Fatal(err)
	}
	out := new(sent)
	node, err := raftnode.StartStepped(raftnode.Config{
		ID: 1, Tick: time.Second, ElectionTicks: 10, RequestTimeout: time.Hour,
		CatchUpBytes: 1 << 20, CatchUpEntries: 10, CompactLimit: 1000, Now: time.Now,
		Log: log, Recovered: recovered, StateMachine: machine, Transport: out,
		InstallSnapshot: func(meta *raftpb.SnapshotMetadata) error {
			machine.now = machineState{index: meta.GetIndex(), term: meta.GetTerm(), conf: meta.GetConfState()}
			return nil
		},
		Fatal: fatal, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(node.Stop)
	return node, log, out
}

// A candidate whose log does not have its term could win that term, crash, and win it again with other entries.
func TestCandidateAsksForVotesOnceItsTermIsDurable(t *testing.T) {
	m := newMember(t, 1, newMachine(1, 2, 3), wal.Position{Index: 1, Term: 1})
	node, log, out := lone(t, m.fs, m.machine)
	for range 25 { // an election timeout is less than 20
		if node.Status().Term == 1 {
			node.Tick()
		}
	}
	if term := node.Status().Term; term != 2 {
		t.Fatalf("the member is in term %d, want a campaign in term 2", term)
	}
	if n := out.count(raftpb.MsgVote); n > 0 {
		t.Fatalf("%d vote requests were sent before the term was in the log", n)
	}
	node.WriteLog()
	if n := out.count(raftpb.MsgVote); n != 2 {
		t.Errorf("%d vote requests were sent once the term was in the log, want 2", n)
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	again, recovered, err := wal.Defaults().Open(m.fs, "wal")
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	if hs := recovered.HardState; hs.GetTerm() != 2 || hs.GetVote() != 1 {
		t.Errorf("the log has term %d with a vote for %d, want 2 and 1", hs.GetTerm(), hs.GetVote())
	}
}

// A candidate of an old term must learn the current term, or it never gets a vote.
func TestCandidateOfAnOldTermLearnsTheCurrentTerm(t *testing.T) {
	m := newMember(t, 1, newMachine(1, 2, 3), wal.Position{Index: 1, Term: 1})
	node, log, out := lone(t, m.fs, m.machine)
	defer log.Close()
	say := func(kind raftpb.MessageType, from, term uint64) {
		if err := node.Step(t.Context(), &raftpb.Message{Type: kind.Enum(), From: &from, To: new(uint64(1)), Term: &term}); err != nil {
			t.Fatal(err)
		}
		node.Loop()
	}
	say(raftpb.MsgHeartbeat, 2, 7)
	say(raftpb.MsgVote, 3, 5)
	node.WriteLog()
	last := (*out)[len(*out)-1]
	if last.GetType() != raftpb.MsgPreVoteResp || last.GetTo() != 3 || last.GetTerm() != 7 || !last.GetReject() {
		t.Errorf("the answer is %v, want a rejection in term 7", last)
	}
}

// One of two voters was removed. The remaining one led, and crashed before its own log had the first entry of
// its term. The removed member has that entry, but must still vote for it. No other candidate with an older log
// gets such a vote.
func TestRemovedMemberVotesForTheLastVoter(t *testing.T) {
	for name, test := range map[string]struct {
		voters, removed []uint64
		reject          bool
	}{
		"the last voter":                         {[]uint64{2}, []uint64{1}, false},
		"one of two":                             {[]uint64{2, 3}, []uint64{1}, true},
		"the last voter that a new member knows": {[]uint64{2}, nil, true},
	} {
		for ask, answer := range map[raftpb.MessageType]raftpb.MessageType{
			raftpb.MsgVote: raftpb.MsgVoteResp, raftpb.MsgPreVote: raftpb.MsgPreVoteResp,
		} {
			t.Run(fmt.Sprint(name, ", ", ask), func(t *testing.T) {
				m := newMember(t, 1, newMachine(test.voters...), wal.Position{Index: 1, Term: 1})
				m.machine.now.removed = test.removed
				node, log, out := lone(t, m.fs, m.machine)
				defer log.Close()
				say := func(m *raftpb.Message) {
					m.From, m.To = new(uint64(2)), new(uint64(1))
					if err := node.Step(t.Context(), m); err != nil {
						t.Fatal(err)
					}
					node.Loop()
					node.WriteLog()
				}
				say(&raftpb.Message{
					Type: raftpb.MsgApp.Enum(), Term: new(uint64(2)), Index: new(uint64(1)), LogTerm: new(uint64(1)),
					Entries: []*raftpb.Entry{{Index: new(uint64(2)), Term: new(uint64(2))}},
				})
				for range 10 { // until the member gives up the leader
					node.Tick()
				}
				say(&raftpb.Message{Type: ask.Enum(), Term: new(uint64(3)), Index: new(uint64(1)), LogTerm: new(uint64(1))})
				if last := (*out)[len(*out)-1]; last.GetType() != answer || last.GetReject() != test.reject {
					t.Errorf("the answer is %v, want reject %t", last, test.reject)
				}
			})
		}
	}
}

// The log is damaged at its end, and this looks like an incomplete write. But the leader knows that this member had more.
func TestMemberThatForgotStops(t *testing.T) {
	m := newMember(t, 1, newMachine(1, 2, 3), wal.Position{Index: 1, Term: 1})
	var failure error
	node, log, _ := loneWith(t, m.fs, m.machine, func(err error) { failure = err })
	defer log.Close()
	for _, heartbeat := range []struct {
		term, commit uint64
		stops        bool
	}{
		{term: 3, commit: 1},
		{term: 2, commit: 2}, // of a former leader
		{term: 3, commit: 2, stops: true},
	} {
		if err := node.Step(t.Context(), &raftpb.Message{
			Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: &heartbeat.term, Commit: &heartbeat.commit,
		}); err != nil {
			t.Fatal(err)
		}
		node.Loop()
		if errors.Is(failure, raftnode.ErrForgotten) != heartbeat.stops {
			t.Errorf("the member's failure after the heartbeat %+v is %v", heartbeat, failure)
		}
	}
}
