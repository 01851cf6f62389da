package recipes

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
)

// Each item gets the number after that in lastKey, so of the producers that have read the same number, only one succeeds.
// The producers of one client therefore take turns, and those of different clients give way to each other.

// producerTurns has a channel for each queue with running calls of Put. It has a value while one of them has the turn. It
// is a global for the same reason as callerGroups.
var producerTurns refCounted[producerKey, chan struct{}]

// producerKey is what calls of Put must have in common to take turns.
type producerKey struct {
	client *clientv3.Client
	path   string
}

// ErrInDoubt is the error of Queue.Put when it is unknown whether the item was put: the reply was lost, and the store has
// compacted its history since. If the item was put, a consumer has finished with it.
var ErrInDoubt = errors.New("recipes: it is not known whether the item was put")

// Put appends an item of at most MaxValueBytes, with one read and one commit, and returns its name in the queue. Calls
// with the same client take turns inside the process. Put retries transient failures until ctx ends, and puts the item
// only once. After ErrInDoubt, and when ctx ends, the item may have been put.
func (q *Queue) Put(ctx context.Context, value []byte) (item string, err error) {
	p := &producer{Queue: q, attempt: newAttemptID(), value: string(value)}
	if err := q.session.checkValue(p.value); err != nil {
		return "", err
	}
	if err := q.do(ctx, "put in", p.putInTurn); err != nil {
		return "", err
	}
	return p.item, nil
}

// producer is one call of Put.
type producer struct {
	*Queue
	attempt, value string

	next      *appendTxn // for the next try, or nil if that must read lastKey first
	ambiguous *appendTxn // a transaction of unknown outcome that may have put the item, or nil
	item      string     // the name of the item, once it is known to be put
}

// putInTurn waits until no other producer of the client puts an item, and then races with those of other clients.
func (p *producer) putInTurn(ctx context.Context) error {
	key := producerKey{p.session.client, p.path}
	turn := producerTurns.join(key, func(producerKey) chan struct{} { return make(chan struct{}, 1) })
	defer producerTurns.leave(key)
	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
	case <-ctx.Done():
		return p.session.explain(context.Cause(ctx))
	}

	for losses := 1; ; losses++ {
		sent := time.Now()
		if err := p.session.retry(ctx, p.try); err != nil || p.item != "" {
			return err
		}

		// The answer to a lost race has the next number, while the winner must read it for its next item. So every other
		// try follows at once, and a producer that never rests cannot starve the others.
		if losses%2 == 1 {
			continue
		}
		if !giveWay(ctx, losses, time.Since(sent)) {
			return context.Cause(ctx)
		}
		p.next = nil
	}
}

// try sends the item once. If it neither fails nor sets p.item, another producer was faster.
func (p *producer) try(ctx context.Context) (err error) {
	next := p.next
	p.next = nil
	if next == nil {
		if next, err = p.nextItem(ctx, p.attempt, p.value); err != nil {
			return err
		}
	}

	if p.ambiguous != nil && p.ambiguous.last != next.last {
		put, err := p.wasPut(ctx, p.ambiguous, next.last)
		if err != nil {
			return err
		}
		if put {
			p.item = p.ambiguous.item
			return nil
		}
		p.ambiguous = nil
	}

	// The request is hedged, because the client's other producers wait for it. At most one copy can succeed.
	resp, repeated, err := sendHedged(p.session.client)(ctx, next.transaction)
	if repeated || err != nil && storeerr.MayHaveApplied(err) {
		p.ambiguous = next
	}
	if err != nil {
		return err
	}
	if resp.Succeeded {
		p.item = next.item
		return nil
	}
	p.next, err = p.appendAfter(resp.Responses[0].GetResponseRange().GetKvs(), resp.Header.Revision, p.attempt, p.value)
	return err
}

// wasPut finds out whether an ambiguous item was put. lastKey has changed since, at the latest with the revision
// changed. So some item got its number, and the name tells whether it is this one. If a consumer has removed it, the
// history still has it.
func (q *Queue) wasPut(ctx context.Context, a *appendTxn, changed int64) (bool, error) {
	number, _, _ := strings.Cut(a.item, "-")
	named := func(revision int64) (*clientv3.GetResponse, error) {
		return q.session.hedgedGet(ctx, q.path+itemsDir+number+"-", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithRev(revision))
	}
	resp, err := named(0)
	if err == nil && len(resp.Kvs) == 0 {
		if changed, err = q.firstChange(ctx, a, changed); err == nil {
			resp, err = named(changed)
		}
	}
	switch {
	case storeerr.Is(err, rpctypes.ErrCompacted), err == nil && len(resp.Kvs) == 0:
		return false, ErrInDoubt
	case err != nil:
		return false, err
	}
	return string(resp.Kvs[0].Key) == q.path+itemsDir+a.item, nil
}

// firstChange returns the first revision that has changed lastKey since a was read. It is changed at the latest.
func (q *Queue) firstChange(ctx context.Context, a *appendTxn, changed int64) (int64, error) {
	for unchanged := a.read; changed-unchanged > 1; {
		middle := unchanged + (changed-unchanged)/2
		resp, err := q.session.hedgedGet(ctx, q.path+lastKey, clientv3.WithRev(middle))
		if err != nil {
			return 0, err
		}
		if len(resp.Kvs) > 0 && resp.Kvs[0].ModRevision > a.read {
			changed = resp.Kvs[0].ModRevision
		} else {
			unchanged = middle
		}
	}
	return changed, nil
}

// appendTxn is a transaction that puts an item at the end of a queue, unless another one comes first.
type appendTxn struct {
	transaction
	item string
	last int64 // the mod revision of lastKey that it compares
	read int64 // the revision at which lastKey had that
}

// nextItem reads the number of the youngest item, and returns how to put the next one.
func (q *Queue) nextItem(ctx context.Context, name, value string) (*appendTxn, error) {
	resp, err := q.session.hedgedGet(ctx, q.path+lastKey)
	if err != nil {
		return nil, err
	}
	return q.appendAfter(resp.Kvs, resp.Header.Revision, name, value)
}

// appendAfter returns the transaction that puts an item, from what a read of lastKey has found at a revision.
func (q *Queue) appendAfter(found []*mvccpb.KeyValue, revision int64, name, value string) (_ *appendTxn, err error) {
	a, number := &appendTxn{read: revision}, uint64(0)
	for _, kv := range found {
		if number, err = strconv.ParseUint(string(kv.Value), 10, 63); err != nil {
			return nil, fmt.Errorf("%w: %s is %q", ErrNotQueue, kv.Key, kv.Value)
		}
		a.last = kv.ModRevision
	}

	a.item = fmt.Sprintf("%020d-%s", number+1, name)
	a.when = []clientv3.Cmp{modifiedAt(q.path+lastKey, a.last)}
	a.then = []clientv3.Op{
		clientv3.OpPut(q.path+lastKey, strconv.FormatUint(number+1, 10)),
		clientv3.OpPut(q.path+itemsDir+a.item, value),
	}
	a.otherwise = []clientv3.Op{clientv3.OpGet(q.path + lastKey)}
	return a, nil
}
