package raftnode

import (
	"sync"

	"go.etcd.io/raft/v3/raftpb"
)

// maxPeerMessages bounds the peer messages that wait for the loop.
const maxPeerMessages = 8192

// inbox collects messages and calls for the loop. Peer messages may be dropped; responses from
// local storage must not be lost.
type inbox struct {
	mu    sync.Mutex
	msgs  []*raftpb.Message // bound: maxPeerMessages from peers, plus local responses (raft bounds these)
	spare []*raftpb.Message // the slice of the previous drain, for reuse
	peers int               // how many of msgs are from peers
	calls []func()          // bound: one per peer event
}

func (b *inbox) putPeer(m *raftpb.Message) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.peers >= maxPeerMessages {
		return false
	}
	b.peers++
	b.msgs = append(b.msgs, m)
	return true
}

func (b *inbox) putLocal(m *raftpb.Message) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.msgs = append(b.msgs, m)
}

func (b *inbox) putCall(f func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.calls = append(b.calls, f)
}

// drain empties the inbox. The messages are valid until the next drain.
func (b *inbox) drain() ([]*raftpb.Message, []func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	msgs, calls := b.msgs, b.calls
	clear(b.spare)
	b.msgs, b.spare = b.spare[:0], msgs
	b.peers, b.calls = 0, nil
	return msgs, calls
}

// queue passes storage messages in order from the loop to one worker. Raft bounds it by uncommitted
// bytes for appends and by unapplied bytes for applies.
type queue struct {
	mu   sync.Mutex
	msgs []*raftpb.Message
	wake chan struct{} // pokes the worker; capacity 1
}

func newQueue() *queue { return &queue{wake: make(chan struct{}, 1)} }

func (q *queue) enqueue(m *raftpb.Message) {
	q.add(m)
	notify(q.wake)
}

// add enqueues without waking the worker.
func (q *queue) add(m *raftpb.Message) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.msgs = append(q.msgs, m)
}

// drain removes and returns all messages; there may be none.
func (q *queue) drain() []*raftpb.Message {
	q.mu.Lock()
	defer q.mu.Unlock()
	msgs := q.msgs
	q.msgs = nil
	return msgs
}
