package raftnode_test

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/coordd/internal/storage/disk"
	"github.com/coordd/coordd/coordd/internal/storage/wal"
)

// fedNode is a node without goroutines: a source, an observer, or both.
type fedNode struct {
	*raftnode.Stepped
	machine *machine
	fs      *disk.Memory      // of a member
	sent    []*raftpb.Message // to its source or to other members
	alone   bool              // it has no source
}

func (n *fedNode) Send(msgs []*raftpb.Message) { n.sent = append(n.sent, msgs...) }

func (n *fedNode) ActiveSince(uint64) time.Time {
	if n.alone {
		return time.Time{}
	}
	return time.Unix(0, 0)
}

// startFed starts a node whose log keeps few entries. source is nil for a member; an observer gets its stores from it.
func startFed(t *testing.T, id uint64, m *machine, source *fedNode, changes ...func(*raftnode.Config)) *fedNode {
	t.Helper()
	n := &fedNode{machine: m}
	cfg := raftnode.Config{
		ID: id, Tick: time.Second, ElectionTicks: 10, PreVote: true, RequestTimeout: time.Hour,
		CatchUpBytes: 1 << 20, CatchUpEntries: 2, CompactLimit: 1000, Observer: source != nil,
		StateMachine: m, Transport: n, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
		Fatal: func(err error) { t.Errorf("node %d: %v", id, err) },
		InstallSnapshot: func(meta *raftpb.SnapshotMetadata) error {
			m.now = source.machine.history[meta.GetIndex()]
			return nil
		},
	}
	if source == nil {
		disk := newMember(t, id, m, wal.Position{Index: 1, Term: 1})
		log, recovered, err := smallLog.Open(disk.fs, "wal")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { log.Close() })
		n.fs, cfg.Log, cfg.Recovered = disk.fs, log, recovered
	}
	for _, change := range changes {
		change(&cfg)
	}
	var err error
	if n.Stepped, err = raftnode.StartStepped(cfg); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Stop)
	n.work()
	return n
}

// work runs the node until it has nothing to do.
func (n *fedNode) work() {
	for due := n.Due(); due != (raftnode.Work{}); due = n.Due() {
		n.Loop()
		n.WriteLog()
		n.Apply()
		if due.Flush {
			n.Flush()
		}
	}
}

// write proposes a key at a node, which may be an observer.
func (n *fedNode) write(t *testing.T, key string) raftnode.Pending {
	t.Helper()
	begun, err := n.BeginPropose(t.Context(), &pb.PutRequest{Key: []byte(key)})
	if err != nil {
		t.Fatal(err)
	}
	n.work()
	return begun
}

// fed is the connection between an observer and its source.
type fed struct {
	*raftnode.Feed
	t                *testing.T
	source, observer *fedNode
	lose             func(m *raftpb.Message) bool // nil: no message gets lost
	stores           int                          // number of stores that the observer got
	reads            map[*raftpb.Message]raftnode.Pending
}

func connect(t *testing.T, source, observer *fedNode) *fed {
	applied, _ := observer.machine.Applied()
	f := &fed{Feed: source.Feed(observer.Status().ID, applied), t: t, source: source, observer: observer, reads: map[*raftpb.Message]raftnode.Pending{}}
	t.Cleanup(f.Close)
	return f
}

// exchange passes messages in both directions until there are none.
func (f *fed) exchange() {
	f.t.Helper()
	for again := true; again; {
		again = false
		f.source.work()
		for m, begun := range f.reads {
			if len(begun) > 0 {
				delete(f.reads, m)
				f.give(f.Step(m))
			}
		}
		for m := f.Next(); m != nil; m = f.Next() {
			again = true
			f.give(m)
		}
		f.observer.work()
		sent := f.observer.sent
		f.observer.sent = nil
		for _, m := range sent {
			again = true
			f.take(m)
		}
	}
}

// beat sends a heartbeat, and then the messages that follow from it.
func (f *fed) beat() {
	f.t.Helper()
	f.give(f.Heartbeat())
	f.exchange()
}

func (f *fed) give(m *raftpb.Message) {
	f.t.Helper()
	switch {
	case m == nil || f.lose != nil && f.lose(m):
	case m.GetType() == raftpb.MsgSnap:
		f.stores++
		f.source.Flush()
		state := f.source.machine.flushed
		store := snapshotOf(state.term, state.index, 1, f.observer.Status().ID)
		store.Snapshot.Metadata.ConfState = proto.CloneOf(state.conf)
		f.observer.BeginSnapshot(store)
	default:
		if err := f.observer.Step(f.t.Context(), proto.CloneOf(m)); err != nil {
			f.t.Error(err)
		}
	}
}

func (f *fed) take(m *raftpb.Message) {
	f.t.Helper()
	switch {
	case f.lose != nil && f.lose(m):
	case m.GetType() == raftpb.MsgReadIndex:
		begun, err := f.source.BeginRead()
		if err != nil {
			f.t.Fatal(err)
		}
		f.reads[m] = begun
	default:
		f.Step(m)
	}
}

// same fails the test unless a node has applied the same as the source.
func (n *fedNode) same(t *testing.T, source *fedNode) {
	t.Helper()
	got, want := n.machine.state(), source.machine.state()
	if got.index != want.index || got.term != want.term || !slices.Equal(got.keys, want.keys) {
		t.Errorf("the observer has %v after entry %d of term %d, the source %v after entry %d of term %d",
			got.keys, got.index, got.term, want.keys, want.index, want.term)
	}
	if !slices.Equal(got.conf.GetVoters(), want.conf.GetVoters()) || len(got.conf.GetLearners()) > 0 {
		t.Errorf("the observer has recorded the configuration %v, the source %v", got.conf, want.conf)
	}
}

// After lost messages, a heartbeat is enough for the observer to get everything.
func TestFeedRepeatsLostMessages(t *testing.T) {
	for name, kind := range map[string]raftpb.MessageType{"entries": raftpb.MsgApp, "responses": raftpb.MsgAppResp} {
		for _, behind := range []bool{false, true} {
			source := startFed(t, 1, newMachine(1), nil)
			machine := newMachine(1)
			if behind {
				machine = newMachine()
				machine.now, machine.flushed = machineState{}, machineState{}
			}
			observer := startFed(t, 9, machine, source)
			f := connect(t, source, observer)
			f.lose = func(m *raftpb.Message) bool { return m.GetType() == kind }
			for _, key := range []string{"a", "b", "c"} {
				source.write(t, key)
				f.exchange()
			}
			f.lose = nil
			f.beat()
			observer.same(t, source)
			source.write(t, "d")
			f.exchange()
			observer.same(t, source)
			if stores := f.stores; behind && stores != 1 || !behind && stores != 0 {
				t.Errorf("after lost %s, the observer got %d stores", name, stores)
			}
		}
	}
}

// An observer gets the source's store if the log no longer has its next entry, and then the entries after it.
func TestFeedOfCompactedLog(t *testing.T) {
	source := startFed(t, 1, newMachine(1), nil)
	observer := startFed(t, 9, newMachine(1), source)
	for range 20 {
		source.write(t, "a")
		source.Flush()
		source.work()
	}
	f := connect(t, source, observer)
	f.exchange()
	observer.same(t, source)
	source.write(t, "b")
	f.exchange()
	observer.same(t, source)
	if f.stores != 1 {
		t.Errorf("the observer got %d stores, want 1", f.stores)
	}
}

// An observer gets the store once, even if the source's log loses its old entries meanwhile.
func TestFeedSendsStoreOnce(t *testing.T) {
	source := startFed(t, 1, newMachine(1), nil)
	empty := newMachine()
	empty.now, empty.flushed = machineState{}, machineState{}
	observer := startFed(t, 9, empty, source)
	for range 20 {
		source.write(t, "a")
	}
	f := connect(t, source, observer)
	f.exchange() // the source flushes when it sends a snapshot, and shortens its log
	observer.same(t, source)
	if f.stores != 1 {
		t.Errorf("the observer got %d stores, want 1", f.stores)
	}
}

// An observer learns from its source which member leads, and that there is no leader.
func TestFeedFollowsLeaders(t *testing.T) {
	source := startFed(t, 1, newMachine(1, 2, 3), nil)
	observer := startFed(t, 9, newMachine(1, 2, 3), source)
	f := connect(t, source, observer)
	lead := func(leader, term, index, before uint64) {
		t.Helper()
		if err := source.Step(t.Context(), &raftpb.Message{
			Type: raftpb.MsgApp.Enum(), From: &leader, To: new(uint64(1)), Term: &term, Index: new(index - 1), LogTerm: &before, Commit: &index,
			Entries: []*raftpb.Entry{{Index: &index, Term: &term}},
		}); err != nil {
			t.Fatal(err)
		}
		f.exchange()
		observer.same(t, source)
		if got := observer.Status(); got.Leader != leader || got.Term != term {
			t.Errorf("the observer follows %d in term %d, want %d in term %d", got.Leader, got.Term, leader, term)
		}
	}
	lead(2, 2, 2, 1)
	source.ReportGone(2)
	source.work()
	if m := f.Heartbeat(); m != nil {
		t.Errorf("a source without a leader sends the heartbeat %v", m)
	}
	lead(3, 3, 3, 2)
}

// Writes and reads of an observer pass through all observers between it and the cluster.
func TestFeedOfObserver(t *testing.T) {
	source := startFed(t, 1, newMachine(1), nil)
	near := startFed(t, 9, newMachine(1), source)
	far := startFed(t, 10, newMachine(1), near)
	first, second := connect(t, source, near), connect(t, near, far)
	exchange := func() {
		for range 5 {
			first.beat()
			second.beat()
		}
	}
	exchange()
	written := far.write(t, "a")
	exchange()
	if len(written) == 0 || (<-written).Err != nil {
		t.Fatal("a write at the second observer has not succeeded")
	}
	source.write(t, "b")
	read, err := far.BeginRead()
	if err != nil {
		t.Fatal(err)
	}
	far.work()
	exchange()
	if len(read) == 0 || (<-read).Err != nil {
		t.Error("a read at the second observer has not succeeded")
	}
	far.same(t, source)
}

// An observer that has lost its source may still know the leader. It must not tell its own observers, so that they look
// for another source.
func TestObserverWithoutSourceIsSilent(t *testing.T) {
	source := startFed(t, 1, newMachine(1), nil)
	near := startFed(t, 9, newMachine(1), source)
	far := startFed(t, 10, newMachine(1), near)
	connect(t, source, near).beat()
	f := connect(t, near, far)
	f.beat()
	if far.Status().Leader != 1 {
		t.Fatal("the second observer does not know the leader")
	}
	near.alone = true
	if m := f.Heartbeat(); m != nil {
		t.Errorf("an observer without a source sends the heartbeat %v", m)
	}
}

// An observer that has heard of a later leader than the one that wrote the last entry of a store still accepts it.
func TestObserverAcceptsStoreOfEarlierTerm(t *testing.T) {
	source := startFed(t, 1, newMachine(1), nil)
	observer := startFed(t, 9, newMachine(1), source)
	if err := observer.Step(t.Context(), &raftpb.Message{
		Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(1)), To: new(uint64(9)), Term: new(uint64(7)),
	}); err != nil {
		t.Fatal(err)
	}
	observer.work()
	source.write(t, "a")
	source.Flush()
	state := source.machine.flushed
	store := snapshotOf(state.term, state.index, 1, 9)
	store.Snapshot.Metadata.ConfState = proto.CloneOf(state.conf)
	wanted := observer.BeginSnapshot(store)
	observer.work()
	if !<-wanted {
		t.Error("the observer refuses the store")
	}
	observer.same(t, source)
}
