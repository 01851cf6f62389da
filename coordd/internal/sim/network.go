package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/storage/snap"
	"github.com/coordd/coordd/coordd/internal/transport/peer"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
)

// network carries messages between machines. Each direction between two machines is a stream that
// keeps its order, like TCP, unless a fault reorders it. A broken stream loses its messages.
type network struct {
	world  *world
	random *rand.Rand
	last   map[[2]uint64]time.Duration // when the last message of each stream arrives
	networkFaults
}

type networkFaults struct {
	partitions               [sites][sites]int // number of faults that cut a direction between two sites
	clients                  [sites]int        // number of faults that cut clients off from a site
	loss, duplicates, shakes float64           // probability that a message is lost, duplicated or reordered
	slow                     time.Duration     // added to the delay of each message
}

// isPartitioned reports whether a fault cuts the direction between the machines with two IDs.
func (n *network) isPartitioned(from, to uint64) bool { return n.partitions[from%sites][to%sites] > 0 }

// linkedTo reports whether no fault cuts either direction between two machines.
func (m *machine) linkedTo(other *machine) bool {
	return !m.world.network.isPartitioned(m.id, other.id) && !m.world.network.isPartitioned(other.id, m.id)
}

func (n *network) delay() time.Duration {
	return time.Duration(n.random.ExpFloat64()*float64(n.world.config.netDelay)) + n.slow
}

// send runs arrive when a message that is sent now arrives. It tells arrive whether the direction is cut then.
func (n *network) send(from, to uint64, arrive func(cut bool)) {
	at := n.world.now + n.delay()
	if stream := [2]uint64{from, to}; n.random.Float64() >= n.shakes {
		at = max(at, n.last[stream])
		n.last[stream] = at
	}
	n.world.after(at-n.world.now, func() { arrive(n.isPartitioned(from, to)) })
}

// carry delivers a message to another machine. The message may get lost or duplicated.
func (n *network) carry(m *raftpb.Message, deliver func(*raftpb.Message)) {
	if n.random.Float64() < n.loss {
		return
	}
	deliver(m)
	// Do not duplicate proposals: the log would get them twice. The real stream between two members
	// sends no message twice.
	if m.GetType() != raftpb.MsgProp && n.random.Float64() < n.duplicates {
		deliver(proto.CloneOf(m))
	}
}

func (n *network) deliver(m *raftpb.Message) {
	w, from, to := n.world, m.GetFrom(), m.GetTo()
	n.send(from, to, func(cut bool) {
		sender, target := w.machine(from), w.machine(to)
		if cut || target == nil || target.node == nil {
			if sender != nil && !sender.hung {
				sender.after(0, func() { sender.node.ReportUnreachable(to) })
			}
			return
		}
		if target.store.RemovedPermanently(from) || sender != nil && foreignLogs(sender, target) {
			return // the receiver's server rejects it: see machine.checkMember and meet in package coordd
		}
		target.after(0, func() {
			target.heard.from[from] = target.heard.ticks
			if m.GetType() == raftpb.MsgTransferLeader {
				target.heard.transfers()
			}
			target.step("message", from, m)
		})
	})
}

// step passes a message to the node, and notes that in the trace.
func (m *machine) step(what string, from uint64, msg *raftpb.Message) {
	m.world.note(what, from, m.id, uint64(msg.GetType()), msg.GetTerm(), msg.GetIndex(), msg.GetCommit(), uint64(len(msg.GetEntries())))
	err := m.node.Step(context.Background(), msg)
	m.world.require(err == nil, "member %d refuses a message: %v", m.id, err)
}

// hangUp closes the connections of an ended process. The other machines find that it refuses new
// ones, unless it has restarted by then or they cannot reach it.
func (n *network) hangUp(gone *machine) {
	for _, m := range n.world.machines {
		if m == gone || gone.observing != nil || m.observing != nil {
			continue
		}
		m.after(n.delay(), func() {
			if gone.node == nil && m.linkedTo(gone) {
				m.node.ReportGone(gone.id)
				m.after(n.delay(), m.node.RepeatPreVote)
			}
		})
	}
}

// machine returns the machine of a member, or nil if it does not exist.
func (w *world) machine(id uint64) *machine {
	for _, m := range w.machines {
		if m.id == id && m.observing == nil {
			return m
		}
	}
	return nil
}

// link is the raftnode.Transport of a machine. An observer sends everything to its source, and loses it without one.
type link struct{ from *machine }

func (l link) Send(msgs []*raftpb.Message) {
	n, o := &l.from.world.network, l.from.observing
	for _, m := range msgs {
		n.world.checkVote(m)
		switch m = proto.CloneOf(m); {
		case o == nil && m.GetType() == raftpb.MsgSnap:
			l.from.sendStore(m)
		case o == nil:
			n.carry(m, n.deliver)
		case l.from.stream != nil:
			l.from.stream.toSource(m)
		}
	}
}

// checkVote checks a sent message: a member votes for one candidate in a term, also across restarts.
func (w *world) checkVote(m *raftpb.Message) {
	if ballot := [2]uint64{m.GetFrom(), m.GetTerm()}; m.GetType() == raftpb.MsgVoteResp && !m.GetReject() {
		first := cmp.Or(w.votes[ballot], m.GetTo())
		w.require(first == m.GetTo(), "member %d votes for both %d and %d in term %d", m.GetFrom(), first, m.GetTo(), m.GetTerm())
		w.votes[ballot] = first
	}
}

// ActiveSince returns zero if the member's process has ended. A cut direction still looks
// connected.
func (l link) ActiveSince(member uint64) time.Time {
	m, o := l.from.world.machine(member), l.from.observing
	if o != nil && l.from.stream == nil || o == nil && (m == nil || m.node == nil) {
		return time.Time{}
	}
	return time.Unix(0, 0)
}

// sendStore sends a snapshot, or its missing part, to another member and reports the result.
func (m *machine) sendStore(msg *raftpb.Message) {
	to := msg.GetTo()
	if m.sending[to] {
		return
	}
	m.sending[to] = true
	m.task(func(p *process) {
		ok := m.transfer(p, msg)
		delete(m.sending, to)
		m.world.note(fmt.Sprintf("store sent: %t", ok), m.id, to)
		m.node.ReportSnapshot(to, ok)
	})
}

// transfer returns true after the receiver has the store durably and has passed the message to its
// raft.
func (m *machine) transfer(p *process, msg *raftpb.Message) bool {
	var held kvcore.Held
	var applied uint64
	if !m.ask(p, m.world.machine(msg.GetTo()), func(n taskNode) { held, applied = n.held(), n.machine.node.Status().Applied }) {
		return false
	}
	m.nodeFor(p).checkSameHistory(msg.GetTo(), held, applied)
	sent := m.nodeFor(p).pack(held, false)
	if sent.snapshot.Metadata.GetIndex() < msg.GetSnapshot().GetMetadata().GetIndex() {
		return false
	}
	msg.Snapshot = sent.snapshot
	return m.ask(p, m.world.machine(msg.GetTo()), func(n taskNode) { n.receive(msg, sent) })
}

// ask lets another machine serve a call about a store. It reports whether serve has succeeded and the answer came.
func (m *machine) ask(p *process, other *machine, serve func(taskNode)) (answered bool) {
	n := &m.world.network
	if !n.reaches(m, other) {
		return false
	}
	p.wait(func(resume func()) {
		p.after(storeTimeout, resume)
		other.task(func(server *process) {
			defer p.after(n.delay(), resume) // also if the other process ends
			server.sleep(n.delay())
			answered = must.Catch(func() { serve(other.nodeFor(server)) }) == nil
		})
	})
	return answered && n.reaches(other, m)
}

// storeTimeout is how long a machine waits for the answer to a call about a store.
const storeTimeout = 10 * time.Second

// reaches reports whether the process of one machine can send to that of another.
func (n *network) reaches(from, to *machine) bool {
	return to != nil && to.node != nil && !to.hung && from.node != nil && !n.isPartitioned(from.id, to.id) && !foreignLogs(from, to)
}

// talksTo reports whether two machines reach each other.
func (m *machine) talksTo(other *machine) bool {
	return m.world.network.reaches(m, other) && m.world.network.reaches(other, m)
}

// snapshot returns the durable part of the store.
func (n taskNode) snapshot() kvcore.Snapshot {
	n.machine.awaitFlush(n.process)
	return must.Get(n.machine.store.Snapshot())
}

func (n taskNode) held() kvcore.Held {
	snapshot := n.snapshot()
	defer snapshot.Close()
	return snapshot.Held()
}

// checkSameHistory checks that package peer would not refuse the snapshot for a member: all members here have one history.
func (n taskNode) checkSameHistory(member uint64, held kvcore.Held, applied uint64) {
	snapshot := n.snapshot()
	defer snapshot.Close()
	n.machine.world.require(applied >= snapshot.Index || !peer.Contradicts(snapshot, held),
		"member %d takes revision %d of member %d for another history", n.machine.id, held.Revision, member)
}

// sentStore is a store on its way.
type sentStore struct {
	snapshot *raftpb.Snapshot
	kind     snap.Kind
	data     []byte
}

// pack returns the store of the machine for a receiver: a delta if what the receiver holds allows
// that, else the whole store. It takes the time for sending about 1 MB/s.
func (n taskNode) pack(held kvcore.Held, toObserver bool) *sentStore {
	w, snapshot := n.machine.world, n.snapshot()
	defer snapshot.Close()
	sent := &sentStore{kind: snap.Whole, snapshot: &raftpb.Snapshot{
		Metadata: &raftpb.SnapshotMetadata{Index: &snapshot.Index, Term: &snapshot.Term, ConfState: snapshot.ConfState},
	}}
	var content io.WriterTo = snapshot
	if toObserver {
		content = snapshot.All()
	}
	if delta, ok := snapshot.Delta(held); ok && (w.healed || !w.config.preferWholeStores) {
		sent.kind, content = snap.Delta, delta
	}
	var b bytes.Buffer
	must.Get(content.WriteTo(&b))
	sent.data = b.Bytes()
	n.process.sleep(time.Duration(b.Len()) * time.Microsecond)
	return sent
}

// receive is the receiver's side. It makes the store durable before it tells raft. It reports whether raft installs the
// store, and panics with failed after an error of the disk.
func (n taskNode) receive(msg *raftpb.Message, sent *sentStore) (wanted bool) {
	m, p := n.machine, n.process
	receiver := must.Get(m.snaps.Receive())
	defer receiver.Abort()
	for chunk := range slices.Chunk(sent.data, 4<<10) {
		must.Get(receiver.Write(chunk))
		p.sleep(m.diskDelay(m.world.config.syncDelay))
	}
	for m.deciding { // as in package peer: two received snapshots may have the same position
		m.await(p, func() bool { return !m.deciding })
	}
	m.deciding = true
	defer func() { m.deciding = false }()
	position := snap.PositionOf(msg.GetSnapshot().GetMetadata())
	must.Succeed(receiver.Commit(position, sent.kind))
	m.world.counts["received "+map[snap.Kind]string{snap.Whole: "stores", snap.Delta: "deltas"}[sent.kind]]++
	m.scheduleCrash()
	answer := m.node.BeginSnapshot(msg)
	m.await(p, func() bool { return poll(answer, &wanted) })
	if !wanted {
		must.Succeed(m.snaps.Discard(position))
	}
	return wanted
}

// isolate cuts all connections of a machine.
func (n *network) isolate(id uint64) (join func()) {
	return n.partitionWhere(func(a, b uint64) bool { return a == id%sites || b == id%sites })
}

// partitionWhere cuts connections in the selected directions between sites, and returns the function that
// restores them.
func (n *network) partitionWhere(where func(from, to uint64) bool) (join func()) {
	hosts := n.world.hosts()
	count := func(change int) {
		for _, a := range hosts {
			for _, b := range hosts {
				if a != b && where(a.site, b.site) {
					n.partitions[a.site][b.site] += change
				}
			}
		}
	}
	count(1)
	return func() { count(-1) }
}
