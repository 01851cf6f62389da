package peer

import (
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/proto/coordpb"
)

// Bounds of one member's queue. An empty fifo accepts one message of any size. Queued MsgApp
// messages share their entries with raft's log, so a full queue needs little extra memory.
const (
	// bulkMessages and bulkBytes bound MsgApp and MsgProp. Messages beyond the bound are dropped.
	bulkMessages = 4096
	bulkBytes    = 64 << 20
	// controlMessages and controlBytes bound all other messages. New messages replace the oldest
	// ones.
	controlMessages = 4096
	controlBytes    = 4 << 20
	// offlineMessages is how many control messages wait while the member is not connected, so that
	// the first votes after a start are not lost.
	offlineMessages = 16
	// batchBytes is the approximate maximum size of one MessageBatch. A heartbeat may have to wait
	// for one batch.
	batchBytes = 256 << 10
)

// messageStream takes messages to a member or to an observer's source.
type messageStream interface {
	Send(*coordpb.MessageBatch) error
}

// queue holds the waiting messages for one member, and the stream for them.
type queue struct {
	mu      sync.Mutex
	changed sync.Cond
	control fifo
	bulk    fifo
	stream  messageStream // nil while not connected
	since   time.Time     // when stream was attached
	closed  bool
}

func newQueue() *queue {
	q := &queue{}
	q.changed.L = &q.mu
	return q
}

// put queues the messages for the member id, or all if id is raft.None, except MsgSnap. It reports whether it dropped a
// message that raft should know about.
func (q *queue) put(msgs []*raftpb.Message, id uint64) (dropped bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, m := range msgs {
		if m.GetTo() != id && id != raft.None || m.GetType() == raftpb.MsgSnap {
			continue
		}
		if q.putOne(queued{m, proto.Size(m)}) {
			q.changed.Signal()
		} else {
			dropped = true
		}
	}
	return dropped
}

func (q *queue) putOne(e queued) bool {
	if isBulk(e.message) {
		if q.stream == nil || !q.bulk.fits(e, bulkMessages, bulkBytes) {
			return false
		}
		q.bulk.push(e)
		return true
	}
	limit := controlMessages
	if q.stream == nil {
		limit = offlineMessages
	}
	for !q.control.fits(e, limit, controlBytes) {
		q.control.pop()
	}
	q.control.push(e)
	return true
}

// next waits for messages and a stream. It returns the stream and about batchBytes of messages, or
// nil after the queue is closed.
func (q *queue) next() (messageStream, []*raftpb.Message) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for !q.closed && (q.stream == nil || len(q.control.waiting)+len(q.bulk.waiting) == 0) {
		q.changed.Wait()
	}
	if q.closed {
		return nil, nil
	}
	var batch []*raftpb.Message
	bytes := 0
	for _, l := range []*fifo{&q.control, &q.bulk} {
		for len(l.waiting) > 0 && (bytes == 0 || bytes+l.waiting[0].size <= batchBytes) {
			e := l.pop()
			batch = append(batch, e.message)
			bytes += e.size
		}
	}
	return q.stream, batch
}

// write sends waiting messages in batches until the queue is closed.
func (q *queue) write() {
	for {
		stream, msgs := q.next()
		if stream == nil {
			return
		}
		if err := stream.Send(&coordpb.MessageBatch{Messages: encode(msgs...)}); err != nil {
			q.detach(stream) // the receiver of the stream gets the reason and reports it
		}
	}
}

// attach makes stream the destination of all messages from now on. With nil, it only sets the result of activeSince.
func (q *queue) attach(stream messageStream, now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.stream, q.since = stream, now
	q.changed.Signal()
}

// detach stops sending if stream is the current one. It also drops waiting entries: earlier ones
// are lost, so the member would reject these.
func (q *queue) detach(stream messageStream) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.stream != stream {
		return
	}
	q.stream, q.since = nil, time.Time{}
	q.bulk = fifo{}
	for len(q.control.waiting) > offlineMessages {
		q.control.pop()
	}
}

func (q *queue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.changed.Broadcast()
}

func (q *queue) activeSince() time.Time {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.since
}

// isBulk reports whether a message may have log entries and so be large. Empty MsgApp messages use
// the same fifo, because their order matters.
func isBulk(m *raftpb.Message) bool {
	t := m.GetType()
	return t == raftpb.MsgApp || t == raftpb.MsgProp
}

// queued is a message with its encoded size in bytes.
type queued struct {
	message *raftpb.Message
	size    int
}

// fifo is a first-in, first-out list with its total size.
type fifo struct {
	waiting []queued
	bytes   int
}

func (l *fifo) fits(e queued, messages, bytes int) bool {
	return len(l.waiting) == 0 || len(l.waiting) < messages && l.bytes+e.size <= bytes
}

func (l *fifo) push(e queued) {
	l.waiting = append(l.waiting, e)
	l.bytes += e.size
}

func (l *fifo) pop() queued {
	e := l.waiting[0]
	l.waiting[0] = queued{} // release the entries' memory
	l.waiting = l.waiting[1:]
	l.bytes -= e.size
	return e
}

func encode(msgs ...*raftpb.Message) [][]byte {
	all := make([][]byte, len(msgs))
	for i, m := range msgs {
		var err error
		if all[i], err = proto.Marshal(m); err != nil {
			panic("peer: raft message cannot be encoded: " + err.Error())
		}
	}
	return all
}
