package raftnode

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
)

// retryReadTicks is the number of ticks after which an unanswered round is repeated: the request or its answer may
// have been lost.
const retryReadTicks = 5

// readRound is a group of readers that share one ReadIndex (Raft thesis §6.4).
type readRound struct {
	readers []*request // never empty
	id      uint64     // of the request to raft; 0 while the round collects readers
	index   uint64     // the read index, once known
}

// reads are this member's read rounds, oldest first: some may wait until their read index is applied, one for raft's
// answer, and the last one may collect readers.
type reads struct {
	answers *responder

	mu     sync.Mutex
	rounds []*readRound
	closed error

	id  uint64 // of the last round sent to raft; starts at random, so that no answer to an earlier process fits; owned by loop
	age int    // ticks since the last request to raft; owned by loop
}

func newReads() reads { return reads{id: randomNumber()} }

// ReadIndex returns nil when this member has applied everything that any member acknowledged before the call. On the
// leader it also proves that the member was still the leader at some moment after the call began. It fails with
// ErrTimeout, ErrNoLeader, ErrStopped or the context's error.
func (n *Node) ReadIndex(ctx context.Context) error {
	if n.KnowsAll() {
		return nil
	}
	c := n.newRequest(ctx, nil)
	err := n.enqueueRead(c)
	if err == nil {
		select {
		case r := <-c.result:
			err = r.Err
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	if err != nil {
		n.metrics.readsFailed.Inc()
	}
	return err
}

// Reach waits until this member has applied an entry that the cluster has committed.
func (n *Node) Reach(ctx context.Context, index uint64) error {
	if applied, _ := n.cfg.StateMachine.Applied(); applied >= index {
		return nil
	}
	return n.ReadIndex(ctx)
}

// ReadIndexThen is ReadIndex without waiting. If ctx ends, the waiter gets the error within a tick. If ReadIndexThen
// fails, the waiter gets no call.
func (n *Node) ReadIndexThen(ctx context.Context, w Waiter) error {
	return n.enqueueRead(&request{ctx: ctx, since: n.cfg.Now(), waiter: w})
}

func (n *Node) enqueueRead(c *request) error {
	first, err := n.reads.join(c)
	if first {
		notify(n.wake)
	}
	return err
}

// join adds a reader to the round that collects readers. first says that the reader has started it.
func (r *reads) join(c *request) (first bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed != nil {
		return false, r.closed
	}
	if first = len(r.rounds) == 0 || r.rounds[len(r.rounds)-1].id != 0; first {
		r.rounds = append(r.rounds, new(readRound))
	}
	round := r.rounds[len(r.rounds)-1]
	round.readers = append(round.readers, c)
	return first, nil
}

// count returns the number of readers that the next round has collected.
func (r *reads) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last := len(r.rounds) - 1; last >= 0 && r.rounds[last].id == 0 {
		return len(r.rounds[last].readers)
	}
	return 0
}

// startReads requests a read index from raft if readers wait and no request is pending, or if the pending one seems
// lost.
func (n *Node) startReads() {
	if !n.canRead() {
		return
	}
	if id, repeated := n.reads.next(); id != 0 {
		if repeated {
			n.metrics.readsSlow.Inc()
		}
		n.raw.ReadIndex(binary.BigEndian.AppendUint64(nil, id))
	}
}

// next returns the id of the round to request now, or 0.
func (r *reads) next() (id uint64, repeated bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := slices.IndexFunc(r.rounds, func(round *readRound) bool { return round.index == 0 })
	if at < 0 || r.rounds[at].id != 0 && r.age < retryReadTicks {
		return 0, false
	}
	if repeated = r.rounds[at].id != 0; !repeated {
		r.id++
		r.rounds[at].id = r.id
	}
	r.age = 0
	return r.id, repeated
}

// finishRead handles raft's answer. The next round starts after [Node.gather].
func (n *Node) finishRead(rs raft.ReadState) {
	n.reads.answer(rs)
	n.reads.release(n.applied.Load()) // the applier releases what it applies from now on
	notify(n.wake)
}

// answer records the read index of the pending round. It ignores a late or repeated answer to an earlier round.
func (r *reads) answer(rs raft.ReadState) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, round := range r.rounds {
		if round.index == 0 && round.id == binary.BigEndian.Uint64(rs.RequestCtx) {
			round.index = rs.Index
		}
	}
}

// release completes the rounds whose index has been applied.
func (r *reads) release(applied uint64) {
	r.end(nil, func(round *readRound) bool { return round.index != 0 && round.index <= applied })
}

// end completes the rounds for which ended returns true.
func (r *reads) end(err error, ended func(*readRound) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.rounds = slices.DeleteFunc(r.rounds, func(round *readRound) bool {
		done := ended(round)
		if done {
			r.answers.respondAll(round.readers, err)
		}
		return done
	})
}

// expire ends the rounds that began before deadline for a reason, and answers waiters whose context has ended.
func (r *reads) expire(deadline time.Time, reason error) {
	r.end(reason, func(round *readRound) bool {
		r.answers.rejectCanceled(round.readers)
		return round.readers[0].since.Before(deadline)
	})
}

// fail ends all present and future rounds with err.
func (r *reads) fail(err error) {
	r.mu.Lock()
	r.closed = err
	r.mu.Unlock()
	r.end(err, func(*readRound) bool { return true })
}
