package raftnode

import (
	"context"
	"sync"
	"time"

	"github.com/coordd/coordd/kvcore"
	"google.golang.org/protobuf/proto"
)

// request is a proposal or a read of this member until it has its outcome.
type request struct {
	ctx     context.Context // the caller's context
	req     proto.Message   // nil: the caller waits for a read index
	encoded []byte          // headerBytes of free space, then req as a command
	since   time.Time
	batch   *batch // batch of its last proposal

	// The outcome goes once to result or waiter. After that, the request does not change.
	result   chan kvcore.Result // capacity 1
	waiter   Waiter             // if set, it gets the outcome instead of result
	outcome  kvcore.Result      // for the waiter
	times    Timings            // for the waiter
	answered bool               // guarded by proposals.mu or reads.mu while the request is there
}

// command returns the encoded req.
func (r *request) command() []byte { return r.encoded[headerBytes:] }

// newRequest returns a request whose outcome goes to its channel.
func (n *Node) newRequest(ctx context.Context, req proto.Message) *request {
	return &request{ctx: ctx, req: req, since: n.cfg.Now(), result: make(chan kvcore.Result, 1)}
}

// Waiter receives the outcome of a request without a waiting goroutine.
type Waiter interface {
	// Answer receives the result, as Propose returns it, and the times of the request. It is called once.
	Answer(kvcore.Result, *Timings)
	// Flush is called for each waiter after a group of waiters got their answers.
	Flush()
}

// Timings tells where a request spent its time inside the node. Several proposals and reads of one
// request add up.
type Timings struct {
	Queue     time.Duration // waiting for a leader and for earlier entries
	Replicate time.Duration // from the proposal until its entry is committed and the applier reaches it
	Apply     time.Duration // for the whole log entry, which other requests may share
	ReadIndex time.Duration // waiting for the read index
	Unsettled time.Duration // waiting for a proposal until the caller gave up
}

// responder gives requests their outcomes. It calls waiters on a separate goroutine, so that they do not block the applier
// and the loop. The goroutine ends when no outcome is left.
type responder struct {
	now     func() time.Time
	metrics *metrics

	mu      sync.Mutex // guards the fields below
	unsent  []*request
	sending bool
}

// answer gives each request its result, unless it has one.
func (a *responder) answer(requests []*request, result func(i int) kvcore.Result) {
	var unsent []*request
	for i, r := range requests {
		switch {
		case r.answered:
			continue
		case r.waiter != nil:
			r.outcome = result(i)
			a.note(r, r.outcome.Err, &r.times)
			unsent = append(unsent, r)
		default:
			r.result <- result(i)
		}
		r.answered = true
	}
	if len(unsent) == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unsent = append(a.unsent, unsent...)
	if !a.sending {
		a.sending = true
		go a.send()
	}
}

// note adds the times of a request that has ended to t, and counts a failure.
func (a *responder) note(r *request, err error, t *Timings) {
	switch b := r.batch; {
	case r.req == nil:
		t.ReadIndex += a.now().Sub(r.since)
		if err != nil {
			a.metrics.readsFailed.Inc()
		}
	case b == nil: // never proposed
		t.Queue += a.now().Sub(r.since)
		a.metrics.proposalsFailed.Inc()
	case b.applied.IsZero(): // never applied, as far as this member knows
		t.Queue += b.proposed.Sub(r.since)
		t.Replicate += a.now().Sub(b.proposed)
		a.metrics.proposalsFailed.Inc()
	default:
		t.Queue += b.proposed.Sub(r.since)
		t.Replicate += b.applying.Sub(b.proposed)
		t.Apply += b.applied.Sub(b.applying)
	}
}

func (a *responder) send() {
	for {
		a.mu.Lock()
		all := a.unsent
		a.unsent, a.sending = nil, len(all) > 0
		a.mu.Unlock()
		if len(all) == 0 {
			return
		}
		for _, r := range all {
			r.waiter.Answer(r.outcome, &r.times)
		}
		for _, r := range all {
			r.waiter.Flush()
		}
	}
}

// respondAll answers requests without a response: with an error, or with a read index.
func (a *responder) respondAll(requests []*request, err error) {
	a.answer(requests, func(int) kvcore.Result { return kvcore.Result{Err: err} })
}

// rejectCanceled answers waiters whose context has ended; their requests may still be applied. Other callers watch
// their context themselves.
func (a *responder) rejectCanceled(requests []*request) {
	for i, r := range requests {
		if r.waiter != nil && r.ctx.Err() != nil {
			a.respondAll(requests[i:i+1], r.ctx.Err())
		}
	}
}
