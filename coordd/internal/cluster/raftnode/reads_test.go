package raftnode

import (
	"encoding/binary"
	"log/slog"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/coordd/coordd/kvcore"
)

// ask starts a round of reads and returns its reader with the request that raft gets for it.
func ask(t *testing.T, r *reads) (*request, []byte) {
	t.Helper()
	reader := &request{result: make(chan kvcore.Result, 1)}
	if _, err := r.join(reader); err != nil {
		t.Fatal(err)
	}
	id, _ := r.next()
	return reader, binary.BigEndian.AppendUint64(nil, id)
}

func finished(reader *request) bool { return len(reader.result) > 0 }

// The leader's answer to a killed process may reach the next process of that member. The answer is
// older than what was acknowledged meanwhile.
func TestAnswerToEarlierProcessIsIgnored(t *testing.T) {
	before, after := newReads(), newReads()
	_, request := ask(t, &before)
	round, _ := ask(t, &after)
	after.answer(raft.ReadState{Index: 1, RequestCtx: request})
	after.release(1)
	if finished(round) {
		t.Error("a read used the answer to an earlier process")
	}
}

// An answer that takes longer than the retry interval still counts. Otherwise the member would ask
// for ever.
func TestSlowAnswerToReadCounts(t *testing.T) {
	r := newReads()
	round, first := ask(t, &r)
	r.age = retryReadTicks
	again, _ := r.next()
	if again == 0 {
		t.Fatal("the member does not ask the leader again")
	}
	second := binary.BigEndian.AppendUint64(nil, again)
	r.answer(raft.ReadState{Index: 5, RequestCtx: first})
	r.release(5)
	if !finished(round) {
		t.Error("the answer to the first request does not end the round")
	}
	next, _ := ask(t, &r)
	r.answer(raft.ReadState{Index: 5, RequestCtx: second})
	r.release(5)
	if finished(next) {
		t.Error("the answer to the second request ends the next round")
	}
}

// still is a state machine to which nothing is applied.
type still struct {
	StateMachine
	conf *raftpb.ConfState
}

func (still) LastTime() int64 { return 0 }

func (s still) Applied() (index, term uint64) { return 1, 1 }
func (s still) ConfState() *raftpb.ConfState  { return s.conf }

func step(t *testing.T, n *Node, m *raftpb.Message) {
	t.Helper()
	if err := n.raw.Step(m); err != nil {
		t.Fatal(err)
	}
}

// sent is a transport that records the messages.
type sent struct {
	msgs  []*raftpb.Message
	since time.Time // of all connections
}

func (s *sent) Send(msgs []*raftpb.Message)  { s.msgs = append(s.msgs, msgs...) }
func (s *sent) ActiveSince(uint64) time.Time { return s.since }

// count returns how many messages of a kind were sent to a member.
func (s *sent) count(kind raftpb.MessageType, to uint64) (n int) {
	for _, m := range s.msgs {
		if m.GetType() == kind && m.GetTo() == to {
			n++
		}
	}
	return n
}

// A read that was sent to the old leader must not wait for the retry. The member asks the new
// leader as soon as it knows it.
func TestReadIsAskedOfNewLeaderAtOnce(t *testing.T) {
	n, out := newVoter(t)
	askedOf := func(leader uint64) int { return out.count(raftpb.MsgReadIndex, leader) }
	follow(t, n, 2, 2)
	if _, err := n.reads.join(n.newRequest(t.Context(), nil)); err != nil {
		t.Fatal(err)
	}
	n.startReads()
	n.handleReadies()
	if askedOf(2) != 1 {
		t.Fatalf("the leader was asked %d times, want 1", askedOf(2))
	}
	follow(t, n, 3, 3)
	follow(t, n, 3, 3)
	if askedOf(2) != 1 || askedOf(3) != 1 {
		t.Errorf("the old leader was asked %d times, the new one %d times; want 1 each", askedOf(2), askedOf(3))
	}
}

// follow sends a node a heartbeat from the leader of a term.
func follow(t *testing.T, n *Node, leader, term uint64) {
	t.Helper()
	step(t, n, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: &leader, To: new(uint64(1)), Term: &term})
	n.handleReadies()
}

// newVoter returns one of three voters, without goroutines, and the messages that it sends.
func newVoter(t *testing.T) (*Node, *sent) {
	t.Helper()
	out := new(sent)
	cfg := Config{
		ID:           1,
		Recovered:    &wal.Recovered{Snapshot: wal.Position{Index: 1, Term: 1}},
		StateMachine: still{conf: &raftpb.ConfState{Voters: []uint64{1, 2, 3}}},
		Transport:    out,
		Now:          time.Now,
		Logger:       slog.New(slog.DiscardHandler),
	}
	entries, err := newEntryLog(cfg)
	if err != nil {
		t.Fatal(err)
	}
	raw, err := raft.NewRawNode(&raft.Config{
		ID: 1, ElectionTick: 10, HeartbeatTick: 1, Storage: entries, Applied: 1, AsyncStorageWrites: true,
		MaxSizePerMsg: maxMessageBytes, MaxInflightMsgs: maxInflightMessages, Logger: raftLogger{cfg.Logger},
	})
	if err != nil {
		t.Fatal(err)
	}
	n := &Node{
		cfg: cfg, raw: raw, entries: entries, appends: newQueue(), applies: newQueue(),
		proposals: newProposals(DefaultMemory().Waiting), reads: newReads(), metrics: newMetrics(),
	}
	n.status.Store(new(Status))
	n.leadership.Store(newLeadership())
	return n, out
}
