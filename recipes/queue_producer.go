package recipes

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Each item gets the number after that in keys.Last, so of the transactions that have read the same number, only one succeeds.
// The calls of Put with one client therefore take turns, and those of different clients give way to each other. The call
// that has the turn also puts the items of those behind it. Otherwise they would all wait for each slow answer in a row.

// producers has a producer for each client and queue with running calls of Put. It is a global for the same reason as
// callGroups.
var producers refCounted[producerKey, *producer]

type producerKey struct {
	client *clientv3.Client
	path   string
}

// Bounds of the items in one transaction, far below what a store accepts by default. A larger item goes alone.
const (
	maxBatchItems = 50
	maxBatchBytes = 256 << 10
)

// putCall is one call of Put.
type putCall struct {
	newItem

	// Owned by the call that has the turn.
	item      string
	err       error
	goesAlone bool // the store has refused a batch with this item
}

// producer puts the items of one client into one queue.
type producer struct {
	turn chan struct{} // has a value while a call has the turn

	mu      sync.Mutex // guards waiting
	waiting []*putCall // the calls without a result, in the order of their arrival

	// Owned by the call that has the turn. If that gives up, the next one continues here.
	batch     []*putCall // of the last try; it stays the same while ambiguous is set
	ambiguous *appendTxn // a transaction of unknown outcome that may have put batch, or nil
	inFlight  bool       // a copy of ambiguous has had no answer, and can still be applied
}

func newProducer(producerKey) *producer { return &producer{turn: make(chan struct{}, 1)} }

// put returns when the item of a call is put, by this call or by one ahead of it.
func (p *producer) put(ctx context.Context, q *Queue, call *putCall) error {
	p.mu.Lock()
	p.waiting = append(p.waiting, call)
	p.mu.Unlock()
	defer p.remove(call)

	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	case <-ctx.Done():
		return txn.Explain(q.session.client, context.Cause(ctx))
	}

	for call.item == "" && call.err == nil {
		err := p.race(ctx, q)
		isFinal := storeerr.IsPermanent(err) || errors.Is(err, ErrInDoubt)
		if isFinal && ctx.Err() == nil && len(p.batch) > 0 {
			p.splitOrFail(err)
		} else if err != nil {
			return err
		}
	}
	return call.err
}

// splitOrFail deals with a refused batch. A quota may have room for some of its items, so each gets an answer of its own.
// That is impossible while the batch as a whole may still be put.
func (p *producer) splitOrFail(refusal error) {
	if len(p.batch) == 1 || p.batch[0].goesAlone || p.inFlight || errors.Is(refusal, ErrInDoubt) {
		p.finish(nil, refusal)
		return
	}
	for _, call := range p.batch {
		call.goesAlone = true
	}
}

// race puts one batch, against the producers of other clients.
func (p *producer) race(ctx context.Context, q *Queue) error {
	var end *queueEnd       // from the last Put, or from the answer to a lost race
	if p.ambiguous == nil { // only a read can settle that
		end = q.takeEnd()
	}

	roundTrip := maxRacePause
	for losses := 1; ; losses++ {
		sent := time.Now()
		err := q.session.store.repeat(ctx, func(ctx context.Context) (err error) {
			end, err = p.try(ctx, q, end)
			return err
		})
		if losses > 1 { // with rivals, the next Put had better read
			q.takeEnd()
		}
		if err != nil || end == nil {
			return err
		}
		roundTrip = min(roundTrip, time.Since(sent)) // a try that has waited for a degraded member says nothing about the race

		// The loser knows the new end of the queue, while the winner must read it for its next item. So every other try
		// follows at once, and a producer that never rests cannot starve this one.
		if losses%2 == 1 {
			continue
		}
		if !giveWay(ctx, losses, roundTrip) {
			return context.Cause(ctx)
		}
		end = nil
	}
}

// try sends a batch once. It reads the end of the queue if that is nil. If another producer was faster, it returns the new end.
func (p *producer) try(ctx context.Context, q *Queue, end *queueEnd) (moved *queueEnd, err error) {
	if end == nil {
		if end, err = q.readEnd(ctx); err != nil {
			return nil, err
		}
	}

	if put, err := p.settle(ctx, q, end); put || err != nil {
		return nil, err
	}
	if p.ambiguous == nil {
		p.batch = p.nextBatch()
	}

	var items []newItem
	for _, call := range p.batch {
		items = append(items, call.newItem)
	}
	next, err := q.appendAt(end, items...)
	if err != nil {
		return nil, err
	}

	// The request is hedged, because other calls wait for it. At most one copy can succeed.
	sent := time.Now()
	resp, repeated, err := txn.Hedged(q.session.client)(ctx, next.Txn)
	if repeated || err != nil && storeerr.MayHaveApplied(err) {
		p.ambiguous = next // etcd may have applied even what it refuses for lack of space
		p.inFlight = p.inFlight || repeated || !storeerr.IsPermanent(err)
	}
	if err != nil {
		return nil, err
	}
	if !resp.Succeeded {
		return &queueEnd{txn.Key(resp, 0), resp.Header.Revision}, nil
	}
	q.keepEnd(next, resp.Header.Revision, time.Since(sent))
	p.finish(next, nil)
	return nil, nil
}

// settle finds out what has become of an ambiguous transaction, unless that can still be applied.
func (p *producer) settle(ctx context.Context, q *Queue, end *queueEnd) (put bool, err error) {
	if p.ambiguous == nil {
		return false, nil
	}

	if changed := end.last.GetModRevision(); changed != p.ambiguous.last {
		if put, err = q.wasPut(ctx, p.ambiguous, changed); err != nil {
			return false, err
		}
	} else if p.inFlight {
		return false, nil
	}

	if put {
		p.finish(p.ambiguous, nil)
	}
	p.ambiguous, p.inFlight = nil, false
	return put, nil
}

// nextBatch returns the oldest calls that fit into a transaction.
func (p *producer) nextBatch() (batch []*putCall) {
	p.mu.Lock()
	defer p.mu.Unlock()

	size := 0
	for _, call := range p.waiting[:min(len(p.waiting), maxBatchItems)] {
		size += len(call.value)
		if len(batch) > 0 && (size > maxBatchBytes || batch[0].goesAlone || call.goesAlone) {
			break
		}
		batch = append(batch, call)
	}
	return batch
}

// finish gives each call of the batch its result: its item in the transaction that was applied, or else err.
func (p *producer) finish(applied *appendTxn, err error) {
	for i, call := range p.batch {
		if applied != nil {
			call.item = applied.items[i]
		}
		call.err = err
		p.remove(call)
	}
	p.batch, p.ambiguous, p.inFlight = nil, nil, false
}

func (p *producer) remove(call *putCall) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.waiting, call); i >= 0 {
		p.waiting = slices.Delete(p.waiting, i, i+1)
	}
}
