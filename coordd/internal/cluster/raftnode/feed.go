package raftnode

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/storage/wal"
	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Feed sends the entries that this node has applied to one observer, as a leader sends its log to a follower. The
// observer's node is a raft follower that never votes; for it, the feed is the leader. Every entry of a feed is
// committed, so the observer never has to remove one.
//
// The feed sends each entry once. By the answers to heartbeats it notices what the observer has lost. While the observer
// gets the store, it gets no entries: they could be gone before it needs them, and it would get the store again.
//
// One goroutine at a time may use a Feed.
type Feed struct {
	node     *Node
	observer uint64
	next     uint64        // next entry to send
	storing  bool          // the observer gets the store, and has not answered since
	wake     chan struct{} // capacity 1
}

func (n *Node) wakeFeeds() {
	for feed := range n.feeds.Range {
		notify(feed.(*Feed).wake)
	}
}

// Feed opens a feed for an observer that has applied the same entries as this node up to an index. If it has no
// such index, give 0: the first message then asks it to get this node's store.
func (n *Node) Feed(observer, applied uint64) *Feed {
	f := &Feed{node: n, observer: observer, next: applied + 1, wake: make(chan struct{}, 1)}
	n.feeds.Store(f, nil)
	return f
}

// Close ends the feed.
func (f *Feed) Close() { f.node.feeds.Delete(f) }

// Wake returns a channel that gets a value when Next may have another message.
func (f *Feed) Wake() <-chan struct{} { return f.wake }

// message returns a message in the name of the leader, and the last applied entry. It returns nil while this node knows
// no leader, so that the observer notices it as a follower does. That includes an observer without a source or a copy.
func (f *Feed) message(kind raftpb.MessageType) (m *raftpb.Message, applied uint64) {
	cfg, leader := &f.node.cfg, f.node.Status().Leader
	index, term := cfg.StateMachine.Applied()
	if leader == raft.None || index == 0 || cfg.Observer && cfg.Transport.ActiveSince(leader).IsZero() {
		return nil, index
	}
	return &raftpb.Message{Type: kind.Enum(), From: &leader, To: &f.observer, Term: &term}, index
}

// Next returns the next message for the observer, or nil if there is none now. A message of type MsgSnap has no
// content: the observer must get this node's store first.
func (f *Feed) Next() *raftpb.Message {
	applied, _ := f.node.cfg.StateMachine.Applied()
	if f.storing || f.next > applied && f.next > 1 {
		return nil
	}
	return f.append(applied)
}

// Heartbeat returns a message that shows the observer that this node still has a leader, or nil if it has none. The
// observer rejects the message if it lacks an earlier one.
func (f *Feed) Heartbeat() *raftpb.Message {
	if f.storing { // the beginning of the log fits every observer, and its answer has its last entry
		m, _ := f.message(raftpb.MsgApp)
		return m
	}
	return f.append(0)
}

// append returns a message with the next entries, up to an index. They are all committed.
func (f *Feed) append(upTo uint64) *raftpb.Message {
	m, _ := f.message(raftpb.MsgApp)
	if m == nil || f.node.replacingLog() {
		return nil
	}
	previous := f.next - 1
	term, err := f.node.entries.Term(previous)
	if err == nil && previous < upTo {
		m.Entries, err = f.node.entries.Entries(f.next, upTo+1, maxMessageBytes)
	}
	if err != nil || previous == 0 { // the log does not have these entries
		f.next = f.node.entries.snapshot.Load().GetMetadata().GetIndex() + 1 // the store will be at least as new
		f.storing = true
		m.Type = raftpb.MsgSnap.Enum()
		return m
	}
	f.next += uint64(len(m.Entries))
	m.Index, m.LogTerm, m.Commit = &previous, &term, new(f.next-1)
	return m
}

// replacingLog reports whether the log does not match the applied state, because a snapshot is being installed.
func (n *Node) replacingLog() bool {
	first, err := n.entries.FirstIndex()
	return err != nil || n.installing.Load() >= first
}

// Step handles a message from the observer, and returns the answer or nil. Give it a MsgReadIndex only after
// [Node.ReadIndex] has returned nil: then this node has applied everything that was acknowledged before the request.
func (f *Feed) Step(m *raftpb.Message) (answer *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgReadIndex:
		var index uint64
		if answer, index = f.message(raftpb.MsgReadIndexResp); answer != nil {
			answer.Index, answer.Entries = &index, m.GetEntries()
		}
	case raftpb.MsgProp:
		// Raft passes proposals on to the leader, as if they were this node's. Like any raft message, one may be lost.
		_ = f.node.Step(context.Background(), &raftpb.Message{Type: m.Type, From: &f.node.cfg.ID, To: &f.node.cfg.ID, Entries: m.GetEntries()})
	case raftpb.MsgTransferLeader: // its From is the next leader
		_ = f.node.Step(context.Background(), &raftpb.Message{Type: m.Type, From: m.From, To: &f.node.cfg.ID})
	case raftpb.MsgAppResp:
		next := m.GetIndex() + 1
		if m.GetReject() {
			next = m.GetRejectHint() + 1
		}
		// While storing, a lower index was sent before the observer had the store.
		if f.storing && next >= f.next || !f.storing && m.GetReject() {
			f.next, f.storing = next, false
			notify(f.wake)
		}
	}
	return answer
}

// NoLog keeps nothing. It is an observer's log: an observer does not vote, so raft needs nothing of it after a restart: the store says
// which entry comes next.
type NoLog struct{}

func (NoLog) Save(*raftpb.HardState, []*raftpb.Entry, bool) error { return nil }
func (NoLog) SaveSnapshot(wal.Position) error                     { return nil }
func (NoLog) Release(uint64) error                                { return nil }
func (NoLog) Stat(uint64) (uint64, int, error)                    { return 0, 0, wal.ErrNoEntry }
func (NoLog) Entries(_, _ uint64) ([]*raftpb.Entry, error)        { return nil, wal.ErrNoEntry }
func (NoLog) Collectors() []prometheus.Collector                  { return nil }

// raftState returns the configuration that raft uses for the store's cs. An observer is a learner there, because raft
// accepts a snapshot only on a member. Nobody else sees that, unless the cluster has admitted the observer.
func (cfg *Config) raftState(cs *raftpb.ConfState) *raftpb.ConfState {
	if !cfg.Observer || len(cs.GetVoters()) == 0 || slices.Contains(cs.GetLearners(), cfg.ID) {
		return cs
	}
	local := proto.CloneOf(cs)
	local.Learners = append(local.Learners, cfg.ID)
	return local
}

// renewTerm lets an observer accept its source's store if it has heard of a later leader since the store was written.
// Everything in the store is committed.
func (n *Node) renewTerm(m *raftpb.Message) {
	if !n.cfg.Observer {
		return
	}
	now := n.raw.BasicStatus()
	m.Term = new(max(m.GetTerm(), now.HardState.GetTerm()))
	if now.Lead != raft.None {
		m.From = &now.Lead
	}
}

// FeedPauses reports that an observer's source may be silent for some time from now. That time does not count toward the
// election timeout, after which the observer forgets its leader.
func (n *Node) FeedPauses(d time.Duration) { n.feedPause.Store(int64(d / n.cfg.Tick)) }

// FeedLost reports that an observer's source is gone. Requests that were sent to it end with ErrLeaderChanged, because
// it may have lost them. New ones wait for the next source, and changes of members are proposed there again.
func (n *Node) FeedLost() {
	n.do(func() {
		n.forgetLeader()
		n.proposals.abandon(math.MaxUint64)
	})
}
