package recipes

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Delivery is for working on an item that [Queue.Claim] has returned. End it with Ack, or give the item back with Unlock.
// It is safe for concurrent use.
type Delivery struct {
	*Hold
	queue *Queue

	// Item is the item's name in the queue.
	Item  string
	Value []byte
	// Claims is how often the item was claimed, including this time. It omits interrupted claims: see Queue.Claim.
	// Without MaxClaims, it may omit earlier claims in a full store.
	Claims int64

	claiming  context.Context // of the call of Claim
	uncounted bool            // the item's version lacks this claim
}

// fetch takes the item from the answers of its grant. If that reply was lost, it reads the item, which does not change while
// it is claimed.
func (d *Delivery) fetch(ctx context.Context, answers []*pb.ResponseOp) error {
	if len(answers) == 0 {
		resp, err := d.entry.read(ctx, clientv3.OpGet(d.queue.path+keys.ItemsDir+d.Item))
		if err != nil {
			return err
		}
		answers = resp.Responses
	}

	item := txn.First(answers)
	if item == nil {
		return fmt.Errorf("item %s: %w", d.Item, ErrKeyDeleted)
	}
	_, claims, _ := strings.Cut(d.Item, claimsSeparator)
	before, _ := strconv.ParseInt(claims, 10, 64) // 0 for an item that was never given back
	d.Value, d.Claims = item.Value, before+item.Version-1
	if d.uncounted {
		d.Claims++
	}
	return nil
}

// Ack removes the item from the queue permanently. The claim ends with the call, whatever it returns. A *LostError means
// that the claim had ended before, and the item is delivered again. Any other error means that the store did not
// confirm before ctx ended: the item is delivered again unless the store has removed it.
func (d *Delivery) Ack(ctx context.Context) error {
	if err := d.end(); err != nil {
		return err
	}
	e, item := d.entry, d.queue.path+keys.ItemsDir+d.Item
	ctx, stop := contexts.Merge(ctx, e.session.ctx)
	defer stop()
	ack := txn.Txn{
		If: []clientv3.Cmp{e.guard()}, Then: append(e.deletes(), clientv3.OpDelete(item)),
		Else: []clientv3.Op{clientv3.OpGet(item, clientv3.WithKeysOnly())},
	}
	err := e.session.store.repeat(ctx, func(ctx context.Context) error {
		resp, earlier, err := e.commitRemoval(ctx, ack)
		switch {
		case err != nil || resp.Succeeded:
			return err
		case earlier && txn.Key(resp, 0) == nil: // removed by an earlier try whose answer was lost, or by another consumer
			return nil
		}
		return e.lost()
	})
	e.session.cleanups.Delete(d)
	if err != nil || e.mayReturn() {
		e.abandon()
	}
	if err != nil {
		return fmt.Errorf("recipes: queue %s: acknowledge %s: %w", d.queue.path, d.Item, err)
	}
	return nil
}

// claimsSeparator separates the name of an item that was given back from the number of its earlier claims.
const claimsSeparator = "."

// interrupted reports whether the consumer was told to stop while it had the item.
func (d *Delivery) interrupted() bool {
	cause := context.Cause(d.claiming)
	_, limited := d.claiming.Deadline()
	return errors.Is(cause, context.Canceled) && !(limited && cause == context.Canceled) //nolint:errorlint // a wrapped one is a cause that the caller gave
}

// returnIfInterrupted gives back the item of an interrupted consumer when its session closes. After an error, the end of the
// lease gives the item back, and the claim counts.
func (d *Delivery) returnIfInterrupted(ctx context.Context) {
	if !d.interrupted() {
		return
	}
	_ = d.entry.session.store.repeatWhileAway(ctx, func(ctx context.Context) error {
		_, err := d.requeue(ctx)
		return err
	})
}

// requeue is the removeFunc of a claim. If there is no space to move the item, it stays at its position in the queue.
// One that has failed too often stays claimed instead, because nothing could count its next claim.
func (d *Delivery) requeue(ctx context.Context) (held bool, err error) {
	ctx = coordv1.WithConsumerReserve(ctx)
	delay := clientv3.NoLease
	if !d.interrupted() && !d.hasFailed() {
		delay, err = d.queue.delay(ctx)
	}
	if err == nil {
		held, err = d.move(ctx, delay)
	}
	if !coordv1.LacksSpace(err) || d.hasFailed() {
		return held, err
	}
	if held, err = d.leaveInPlace(ctx, delay); err == nil {
		d.entry.session.cleanups.Delete(d)
	}
	return held, err
}

// leaveInPlace ends the claim without moving the item. It withholds the item for the delay, if there is space for that.
func (d *Delivery) leaveInPlace(ctx context.Context, delay clientv3.LeaseID) (held bool, err error) {
	e := d.entry
	if delay == clientv3.NoLease {
		return e.remove(ctx)
	}
	withheld := txn.Txn{If: []clientv3.Cmp{e.guard()}, Then: append(e.deletes(), d.queue.withhold(d.Item, e.value, delay))}
	resp, earlier, err := e.commitRemoval(ctx, withheld)
	switch {
	case coordv1.LacksSpace(err):
		_ = e.session.revoke(ctx, delay) // after an error it expires
		return e.remove(ctx)
	case err != nil:
		return false, err
	case !resp.Succeeded:
		return earlier, e.removeRest(ctx)
	}
	return true, nil
}

// withhold returns the put of a claim that keeps all consumers from an item until the lease expires.
func (q *Queue) withhold(item, value string, delay clientv3.LeaseID) clientv3.Op {
	return clientv3.OpPut(q.path+keys.ClaimsDir+item+"/"+keys.NewAttempt(), value, clientv3.WithLease(delay))
}

// hasFailed reports whether the item goes to the queue for failed items.
func (d *Delivery) hasFailed() bool {
	return !d.interrupted() && d.queue.maxClaims > 0 && d.Claims >= d.queue.maxClaims
}

// move puts the item at the end of its queue, or of the queue for failed items, in the transaction that ends the claim.
// It returns what entry.remove returns, and can be repeated in the same way.
func (d *Delivery) move(ctx context.Context, delay clientv3.LeaseID) (held bool, err error) {
	e, to := d.entry, d.queue
	attempt, _, _ := strings.Cut(d.Item[strings.IndexByte(d.Item, '-')+1:], claimsSeparator)
	claims, name := d.Claims, attempt
	switch {
	case d.interrupted():
		name += claimsSeparator + strconv.FormatInt(claims-1, 10)
	case d.hasFailed():
		to = to.failedTo
	default:
		name += claimsSeparator + strconv.FormatInt(claims, 10)
	}
	for {
		next, err := to.nextItem(ctx, name, string(d.Value))
		if err != nil {
			return false, err
		}
		next.If, next.Else = append(next.If, e.guard()), []clientv3.Op{clientv3.OpGet(e.key, clientv3.WithKeysOnly())}
		next.Then = slices.Concat(e.deletes(), []clientv3.Op{clientv3.OpDelete(d.queue.path + keys.ItemsDir + d.Item)}, next.Then)
		if delay != clientv3.NoLease {
			next.Then = append(next.Then, to.withhold(next.items[0], e.value, delay))
		}
		resp, earlier, err := e.commitRemoval(ctx, next.Txn)
		if err != nil {
			return false, err
		}
		if resp.Succeeded || txn.Key(resp, 0).GetCreateRevision() != e.revision { // else another item was put meanwhile
			e.session.cleanups.Delete(d)
			return resp.Succeeded || earlier, nil
		}
	}
}

// delay returns the lease of a claim that withholds an item from all consumers until it expires, or NoLease without a
// delay.
func (q *Queue) delay(ctx context.Context) (clientv3.LeaseID, error) {
	if q.retryDelay == 0 {
		return clientv3.NoLease, nil
	}
	granted, err := q.session.grantLease(ctx, int64(math.Ceil(q.retryDelay.Seconds())), always)
	return clientv3.LeaseID(granted.GetID()), err
}
