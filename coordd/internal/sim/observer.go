package sim

import (
	"context"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
)

const maxObservers = 3

// observing is what the machine of an observer has besides that of a member.
type observing struct {
	inMemory bool // its copy does not survive the process
	prefers  int  // the observer that it asks first to be its source; itself: it asks members only
}

// newObserver returns the machine of an observer. No member ever gets its ID. It prefers an earlier observer, so that
// observers never follow each other in a circle. TestObserversInACircle in e2e tests circles.
func newObserver(w *world, number int) *machine {
	m := newMachine(w, uint64(maxMachines+1+number))
	m.observing = &observing{inMemory: m.random.IntN(2) == 0, prefers: m.random.IntN(number + 1)}
	return m
}

// stream is the connection between an observer and its source. It replaces peer.Source on one side, and
// peer.Server.Observe on the other.
type stream struct {
	observer, source   *machine
	observing, serving int               // the processes that it connects
	feed               *raftnode.Feed    // nil until the source has accepted the observer
	stalled            bool              // a cut has lost a message, so later ones do not arrive
	closed             bool              // the observer has given it up
	unread             []*raftpb.Message // have arrived at the observer
}

// followSources keeps an observer connected to one source after the other.
func (m *machine) followSources(p *process) {
	w := m.world
	for {
		var sources []*machine
		if w.fleet == nil {
			sources = append(sources, w.observers[m.observing.prefers])
		}
		for _, i := range m.random.Perm(len(w.machines)) {
			sources = append(sources, w.machines[i])
		}
		for _, source := range sources {
			p.sleep(w.network.delay())
			if source.node != nil && source != m && (w.fleet == nil || source.observing == nil) {
				s := &stream{observer: m, source: source, observing: m.process, serving: source.process}
				s.follow(p)
			}
		}
		p.sleep(100 * time.Millisecond)
	}
}

// follow gets the entries of the source until that fails or the source is silent for too long.
func (s *stream) follow(p *process) {
	m, c := s.observer, &s.observer.world.config
	timeout := 2 * time.Duration(c.node.ElectionTicks) * c.node.Tick
	at := m.store.LastLink()
	s.send(m, s.source, func() { s.source.task(func(p *process) { s.serve(p, at) }) })
	for {
		deadline := m.now().Add(timeout)
		m.await(p, func() bool { return s.over() || len(s.unread) > 0 || m.now().After(deadline) })
		if s.over() || len(s.unread) == 0 {
			break
		}
		msg := s.unread[0]
		s.unread, m.stream = s.unread[1:], s
		if msg.GetType() != raftpb.MsgSnap {
			m.step("fed", s.source.id, msg)
		} else if must.Catch(func() { s.getStore(p) }) != nil {
			break
		}
	}
	s.closed = true
	if m.stream == s {
		m.stream = nil
		m.node.FeedLost()
	}
}

// over reports whether the connection has ended.
func (s *stream) over() bool {
	return s.closed || s.observer.process != s.observing || s.source.process != s.serving
}

// send runs a function on the machine to, unless the connection ends before.
func (s *stream) send(from, to *machine, arrive func()) {
	to.world.network.send(from.id, to.id, func(cut bool) {
		s.stalled = s.stalled || cut
		if s.stalled || s.over() {
			return
		}
		to.after(0, func() {
			if !s.over() {
				arrive()
			}
		})
	})
}

// serve sends the observer the entries after at, its last one.
func (s *stream) serve(p *process, at kvcore.Link) {
	m := s.source
	if applied, _ := m.store.Applied(); applied < at.Index && m.nodeFor(p).ReadIndex(context.Background()) != nil {
		s.send(m, s.observer, func() { s.closed = true })
		return
	}
	index, err := peer.FeedAfter(m.store.Store, at)
	m.world.require(err == nil, "%d does not feed the observer %d after entry %d: %v", m.id, s.observer.id, at.Index, err)
	feed := m.node.Feed(s.observer.id, index)
	defer feed.Close()
	s.feed = feed
	m.task(func(p *process) {
		for p.sleep(m.world.config.node.Tick); !s.over(); p.sleep(m.world.config.node.Tick) {
			s.toObserver(feed.Heartbeat())
		}
	})
	for !s.over() {
		for next := feed.Next(); next != nil; next = feed.Next() {
			s.toObserver(next)
		}
		m.await(p, func() bool { return s.over() || len(feed.Wake()) > 0 })
		poll(feed.Wake(), new(struct{}))
	}
}

// toObserver sends a message unless it is nil.
func (s *stream) toObserver(msg *raftpb.Message) {
	m, w := s.observer, s.observer.world
	if msg == nil {
		return
	}
	send := func(msg *raftpb.Message) { s.send(s.source, m, func() { s.unread = append(s.unread, msg) }) }
	if msg.GetType() == raftpb.MsgSnap { // it is no raft message on the wire, and never lost
		send(msg)
		return
	}
	w.require(msg.GetFrom() != raft.None && msg.GetTerm() != 0, "%d sends observer %d a message that it refuses: %v", s.source.id, m.id, msg)
	w.network.carry(proto.CloneOf(msg), send)
}

func (s *stream) toSource(msg *raftpb.Message) {
	s.source.world.network.carry(msg, func(msg *raftpb.Message) {
		s.send(s.observer, s.source, func() { s.answer(msg) })
	})
}

// answer handles a message of the observer.
func (s *stream) answer(msg *raftpb.Message) {
	if msg.GetType() != raftpb.MsgReadIndex {
		s.feed.Step(msg)
		return
	}
	s.source.task(func(p *process) {
		if err := s.source.nodeFor(p).ReadIndex(context.Background()); err == nil && !s.over() {
			s.toObserver(s.feed.Step(msg))
		}
	})
}

// getStore gets the source's store, or what the observer lacks of it. Unless raft installs it, the connection ends.
func (s *stream) getStore(p *process) {
	m, n := s.observer, s.observer.nodeFor(p)
	held := n.held()
	var got *sentStore
	answered := !s.over() && m.ask(p, s.source, func(source taskNode) { got = source.pack(held, true) })
	if !answered || len(got.snapshot.Metadata.ConfState.GetVoters()) == 0 {
		s.closed = true
		return
	}
	meta := got.snapshot.Metadata
	msg := &raftpb.Message{Type: raftpb.MsgSnap.Enum(), From: &meta.ConfState.Voters[0], To: &m.id, Term: meta.Term, Snapshot: got.snapshot}
	if !n.receive(msg, got) {
		s.closed = true
		m.world.require(meta.GetIndex() <= n.Status().Committed,
			"observer %d refuses a store that ends at entry %d: %+v", m.id, meta.GetIndex(), n.Status())
	}
}
