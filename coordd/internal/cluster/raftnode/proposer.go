package raftnode

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/proto/coordpb"
)

const (
	// maxWaiting bounds the requests that wait to be proposed.
	maxWaiting = 64 << 10
	// smallCommand is the size up to which a request may wait although larger ones have taken all memory. So values do not
	// keep out leases and locks.
	smallCommand = 512
)

// batch is a group of requests that share one raft entry.
type batch struct {
	sequence uint64
	term     uint64 // term of the proposal, unless it is a change
	requests []*request
	bytes    int // of their commands

	change                      *raftpb.ConfChange // proposed again until it is applied; nil for normal requests
	proposed, applying, applied time.Time          // the last one of each step; zero until then
}

// proposals are this member's waiting and proposed requests. Many waiting requests share one entry:
// see gather.
type proposals struct {
	origin   uint64 // random number that identifies this process in its entries
	answers  *responder
	maxBytes int // of the waiting requests

	mu            sync.Mutex
	waiting       []*request // bound: maxWaiting
	waitingBytes  int        // see hasRoom
	refused       uint64     // since the start
	sequence      uint64     // number of the last batch
	proposed      map[uint64]*batch
	proposedBytes int // see proposeWaiting
	closed        error
}

func newProposals(maxBytes int) proposals {
	return proposals{origin: randomNumber(), maxBytes: maxBytes, proposed: make(map[uint64]*batch)}
}

// randomNumber returns a random number that in practice no other process has.
func randomNumber() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:])
}

// Propose replicates a request and returns its response after this member has applied it. It fails
// with ErrTimeout, ErrLeaderChanged, ErrNoLeader, ErrTooManyRequests, ErrTooLarge, ErrStopped, the
// context's error, or the state machine's error. After ErrTimeout, ErrLeaderChanged, ErrStopped and
// the context's error, the request may still be applied.
func (n *Node) Propose(ctx context.Context, req proto.Message) (proto.Message, error) {
	response, err := n.ProposeTimed(ctx, req, new(Timings))
	if pending, ok := response.(*kvcore.Pending); ok {
		return pending.Load(kvcore.ReadOptions{})
	}
	return response, err
}

// ProposeTimed is Propose, and adds the times of the request to times. The response may be a [kvcore.Pending].
func (n *Node) ProposeTimed(ctx context.Context, req proto.Message, times *Timings) (proto.Message, error) {
	c := n.newRequest(ctx, req)
	if err := n.enqueue(c); err != nil {
		return nil, err
	}
	select {
	case r := <-c.result:
		n.responder.note(c, r.Err, times)
		return r.Response, r.Err
	case <-ctx.Done():
		times.Unsettled += n.cfg.Now().Sub(c.since)
		n.metrics.proposalsFailed.Inc()
		return nil, ctx.Err()
	}
}

// ProposeThen is ProposeTimed without waiting. If ctx ends, the waiter gets the error within a tick. If ProposeThen
// fails, the waiter gets no call.
func (n *Node) ProposeThen(ctx context.Context, req proto.Message, w Waiter) error {
	return n.enqueue(&request{ctx: ctx, req: req, since: n.cfg.Now(), waiter: w})
}

func (n *Node) enqueue(c *request) (err error) {
	if c.encoded, err = coordpb.AppendCommand(headerSpace[:], c.req); err != nil {
		return err
	}
	if err := n.proposals.add(c); err != nil {
		return err
	}
	notify(n.wake)
	return nil
}

func (p *proposals) add(c *request) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.closed != nil:
		return p.closed
	case len(c.command()) > maxCommandBytes:
		return fmt.Errorf("%w: %d bytes", ErrTooLarge, len(c.command()))
	case !p.hasRoom(len(c.command())):
		p.refused++
		return ErrTooManyRequests
	}
	p.waiting = append(p.waiting, c)
	p.waitingBytes += len(c.command())
	return nil
}

// hasRoom reports whether a command of that size may wait. The caller holds mu.
func (p *proposals) hasRoom(size int) bool {
	return len(p.waiting) < maxWaiting && (size <= smallCommand || len(p.waiting) == 0 || p.waitingBytes+size <= p.maxBytes)
}

// RefusedProposals returns how many proposals were refused because too many were waiting.
func (n *Node) RefusedProposals() uint64 {
	n.proposals.mu.Lock()
	defer n.proposals.mu.Unlock()
	return n.proposals.refused
}

func (p *proposals) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.waiting)
}

// unapplied returns the bytes of the proposed requests.
func (p *proposals) unapplied() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.proposedBytes
}

// proposers is how many members share what a leader accepts beyond its commit index. A leader drops further proposals of
// others without an answer, so requests rather wait where they arrived. That also bounds the entries that wait for a slow applier.
const proposers = 4

// proposeWaiting turns waiting requests into entries while a leader can receive them. After a
// start, a member may receive the leader's messages before it has a connection to the leader.
func (n *Node) proposeWaiting() {
	for {
		status := n.raw.BasicStatus()
		if !n.reaches(status.Lead) || n.proposals.unapplied() > n.cfg.Memory.Uncommitted/proposers {
			return
		}
		b, data := n.proposals.next(status.HardState.GetTerm(), n.cfg.Now(), n.Time())
		if b == nil {
			return
		}
		if err := n.raw.Propose(data); err != nil {
			n.proposals.requeue(b)
			if !errors.Is(err, raft.ErrProposalDropped) {
				panic(fmt.Sprintf("raftnode: propose: %v", err))
			}
			return // too much is uncommitted, or a leadership transfer is in progress; retry after the next event
		}
	}
}

// next makes a batch of the oldest waiting requests: at most maxMessageBytes, or a single larger request.
// It returns the batch, marked as proposed in term, and its entry's data with the cluster's time.
func (p *proposals) next(term uint64, now, cluster time.Time) (*batch, []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drop(time.Time{}, nil)
	if len(p.waiting) == 0 {
		return nil, nil
	}
	count, size := 0, 0
	for count < len(p.waiting) && (count == 0 || size+len(p.waiting[count].command()) <= maxMessageBytes) {
		size += len(p.waiting[count].command())
		count++
	}
	p.sequence++
	b := &batch{sequence: p.sequence, term: term, requests: slices.Clone(p.waiting[:count]), bytes: size, proposed: now}
	p.waiting = slices.Delete(p.waiting, 0, count)
	p.waitingBytes -= size
	p.proposedBytes += size
	p.proposed[b.sequence] = b
	for _, c := range b.requests {
		c.batch = b
	}
	return b, b.encode(p.origin, cluster)
}

// headerBytes is the maximum size of the header of a batch.
const headerBytes = 29

// headerSpace is never written: appending to it makes a copy.
var headerSpace [headerBytes]byte

// encode returns the data of the batch's entry. A single request is not copied: the header goes into the space before it.
func (b *batch) encode(origin uint64, cluster time.Time) []byte {
	header := coordpb.AppendHeader(make([]byte, 0, headerBytes), origin, b.sequence, cluster.UnixMilli())
	if len(b.requests) == 1 {
		data := b.requests[0].encoded[headerBytes-len(header):]
		copy(data, header)
		return data
	}
	data := append(make([]byte, 0, len(header)+b.bytes), header...)
	for _, c := range b.requests {
		data = append(data, c.command()...)
	}
	return data
}

// drop rejects waiting requests whose context has ended, and those from before deadline for a reason. They are in no log,
// so they will never be applied.
func (p *proposals) drop(deadline time.Time, reason error) {
	p.waiting = slices.DeleteFunc(p.waiting, func(c *request) bool {
		err := c.ctx.Err()
		if err == nil && c.since.Before(deadline) {
			err = reason
		}
		if err != nil {
			p.waitingBytes -= len(c.command())
			p.answers.respondAll([]*request{c}, err)
		}
		return err != nil
	})
}

// requeue returns a batch that raft rejected to the front of the waiting requests.
func (p *proposals) requeue(b *batch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forget(b)
	p.waitingBytes += b.bytes
	p.waiting = append(b.requests, p.waiting...)
}

// remove removes and returns a proposed batch of this process, or returns nil.
func (p *proposals) remove(h coordpb.Header) *batch {
	if h.Origin != p.origin {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.proposed[h.Sequence]
	if b != nil {
		p.forget(b)
	}
	return b
}

// forget removes a proposed batch. The caller holds mu.
func (p *proposals) forget(b *batch) {
	delete(p.proposed, b.sequence)
	p.proposedBytes -= b.bytes
}

// expireRequests fails requests that have waited longer than the request timeout. It replaces one
// timer per request.
func (n *Node) expireRequests(now time.Time) {
	deadline := now.Add(-n.cfg.RequestTimeout)
	reason := ErrTimeout
	if n.raw.BasicStatus().Lead == raft.None {
		reason = ErrNoLeader
	}
	n.proposals.expire(deadline, reason)
	n.reads.expire(deadline, reason)
	n.noteLag(now)
}

func (p *proposals) expire(deadline time.Time, reason error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drop(deadline, reason)
	p.end(func(b *batch) error {
		p.answers.rejectCanceled(b.requests)
		switch { // keep the batch until its newest request expires
		case !b.requests[len(b.requests)-1].since.Before(deadline):
			return nil
		case b.proposed.IsZero():
			return reason
		}
		return ErrTimeout
	})
}

// end ends the proposed batches for which reason returns an error.
func (p *proposals) end(reason func(*batch) error) {
	for _, b := range p.proposed {
		if err := reason(b); err != nil {
			p.forget(b)
			p.answers.respondAll(b.requests, err)
		}
	}
}

// abandon fails batches that were proposed before term. It is called when the first entry of term
// is applied: by then, all committed entries of earlier terms are applied, so these batches were
// lost with their leader. (A delayed message may still bring one to the new leader.) Changes of
// members are proposed again.
func (p *proposals) abandon(term uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.end(func(b *batch) error {
		if b.term < term && b.change == nil {
			return ErrLeaderChanged
		}
		return nil
	})
}

// fail ends all present and future requests with err.
func (p *proposals) fail(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = err
	p.answers.respondAll(p.waiting, err)
	p.waiting = nil
	p.end(func(*batch) error { return err })
}
