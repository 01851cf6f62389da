package recipes

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Put appends an item of at most MaxValueBytes, with one commit and at most one read, and returns its name in the queue. It retries
// transient failures until ctx ends, and puts the item only once. After ErrInDoubt, and when ctx ends, the item may have been put.
//
// Put returns ErrInDoubt if a reply is lost and the store compacts its history before Put has found out what happened. A busy
// store compacts early, so its history can be shorter than a minute. Put the item again only if it may be delivered twice.
//
// Calls with the same client queue inside the process, and up to 50 of them share one commit. Separate processes race for the
// end of the queue, and back off when they lose.
func (q *Queue) Put(ctx context.Context, value []byte) (item string, err error) {
	call := &putCall{newItem: newItem{name: keys.NewAttempt(), value: string(value)}}
	if err := checkValue(q.session, call.value); err != nil {
		return "", err
	}

	err = q.do(ctx, "put in", func(ctx context.Context) error {
		key := producerKey{q.session.client, q.path}
		p := producers.join(key, newProducer)
		defer producers.leave(key)
		return p.put(ctx, q, call)
	})
	if err != nil {
		return "", err
	}
	return call.item, nil
}

// wasPut finds out whether an ambiguous transaction was applied. keys.Last has changed since, at the latest with the
// revision changed. So some item got its first number, and the name tells whether that is its own. If a consumer has
// removed it, the history still has it.
func (q *Queue) wasPut(ctx context.Context, a *appendTxn, changed int64) (bool, error) {
	number, _, _ := strings.Cut(a.items[0], "-")
	named := func(revision int64) (*clientv3.GetResponse, error) {
		return q.session.store.get(ctx, q.path+keys.ItemsDir+number+"-", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithRev(revision))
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
	return string(resp.Kvs[0].Key) == q.path+keys.ItemsDir+a.items[0], nil
}

// firstChange returns the first revision that has changed keys.Last since a was read. It is changed at the latest.
func (q *Queue) firstChange(ctx context.Context, a *appendTxn, changed int64) (int64, error) {
	for unchanged := a.read; changed-unchanged > 1; {
		middle := unchanged + (changed-unchanged)/2
		resp, err := q.session.store.get(ctx, q.path+keys.Last, clientv3.WithRev(middle))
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

// newItem is an item that has no number yet.
type newItem struct{ name, value string }

// appendTxn is a transaction that puts items at the end of a queue, unless another one comes first.
type appendTxn struct {
	txn.Txn
	items  []string // their names in the queue
	number string   // of the last of them
	last   int64    // the mod revision of keys.Last that it compares
	read   int64    // the revision at which keys.Last had that
}

// queueEnd is the answer to a read of keys.Last.
type queueEnd struct {
	last     *mvccpb.KeyValue // nil in a new queue
	revision int64
}

// putEnd is the end of the queue after a Put that has had no rival. It saves the next Put its read. That one compares the end
// like any other, so a wrong hint only loses a race.
type putEnd struct {
	queueEnd
	at        time.Time
	roundTrip time.Duration // of that Put
}

// maxEndAge keeps a putEnd as fresh as a slow read. After a lost reply, wasPut needs the history since then.
const maxEndAge = time.Second

// takeEnd returns the end after the last Put, once, or nil.
func (q *Queue) takeEnd() *queueEnd {
	end := q.lastPut.Swap(nil)
	if end == nil {
		return nil
	}

	// A producer that never rests must read, because that gap is the only chance of its rivals: see producer.race.
	rested := time.Since(end.at)
	if rested < end.roundTrip || rested > maxEndAge {
		return nil
	}
	return &end.queueEnd
}

// keepEnd notes the end after a transaction that has succeeded at a revision.
func (q *Queue) keepEnd(applied *appendTxn, revision int64, roundTrip time.Duration) {
	last := &mvccpb.KeyValue{Key: []byte(q.path + keys.Last), Value: []byte(applied.number), ModRevision: revision}
	q.lastPut.Store(&putEnd{queueEnd{last, revision}, time.Now(), roundTrip})
}

func (q *Queue) readEnd(ctx context.Context) (*queueEnd, error) {
	resp, err := q.session.store.get(ctx, q.path+keys.Last)
	if err != nil {
		return nil, err
	}
	end := &queueEnd{revision: resp.Header.Revision}
	if len(resp.Kvs) > 0 {
		end.last = resp.Kvs[0]
	}
	return end, nil
}

// nextItem reads the number of the youngest item, and returns how to put the next one.
func (q *Queue) nextItem(ctx context.Context, name, value string) (*appendTxn, error) {
	end, err := q.readEnd(ctx)
	if err != nil {
		return nil, err
	}
	return q.appendAt(end, newItem{name, value})
}

// appendAt returns the transaction that puts items at the end that was read. If that has moved, it reads keys.Last again.
func (q *Queue) appendAt(end *queueEnd, items ...newItem) (_ *appendTxn, err error) {
	a, number := &appendTxn{read: end.revision}, uint64(0)
	if kv := end.last; kv != nil {
		if number, err = strconv.ParseUint(string(kv.Value), 10, 63); err != nil {
			return nil, fmt.Errorf("%w: %s is %q", ErrNotQueue, kv.Key, kv.Value)
		}
		a.last = kv.ModRevision
	}

	a.If = []clientv3.Cmp{txn.ModifiedAt(q.path+keys.Last, a.last)}
	a.number = strconv.FormatUint(number+uint64(len(items)), 10)
	a.Then = []clientv3.Op{clientv3.OpPut(q.path+keys.Last, a.number)}
	for _, item := range items {
		number++
		name := fmt.Sprintf("%020d-%s", number, item.name)
		a.items = append(a.items, name)
		a.Then = append(a.Then, clientv3.OpPut(q.path+keys.ItemsDir+name, item.value))
	}
	a.Else = []clientv3.Op{clientv3.OpGet(q.path + keys.Last)}
	return a, nil
}
