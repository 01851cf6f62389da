package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// QueueOptions is for changing the defaults of NewQueue; a zero field means its default.
type QueueOptions struct {
	// Prefix is where the queue's keys live, by default DefaultQueuePrefix; see MutexOptions.Prefix.
	Prefix string
	// Reason is shown to anyone who lists the queue's consumers, at most MaxReasonBytes.
	Reason string
	// RetryDelay is how long, at least, no consumer gets an item that was given back, up to MaxRetryDelay; by default
	// there is no delay. The store counts whole seconds, and etcd at least two. A full store may refuse the delay:
	// then the item is given back without one.
	RetryDelay time.Duration
	// MaxClaims is how often an item can be claimed, by default without limit. When the consumer with the last claim
	// gives the item back or dies, the item goes to the queue FailedTo. The claim of a consumer that is told to stop does
	// not count: see Claim.
	MaxClaims int64
	// FailedTo names the queue, with the same prefix, for items that reached MaxClaims. Claim and acknowledge them
	// there.
	FailedTo string
}

func (o *QueueOptions) setDefaults() { o.Prefix = cmp.Or(o.Prefix, DefaultQueuePrefix) }

// validate names the first field that is out of range.
func (o *QueueOptions) validate() error {
	switch {
	case o.RetryDelay < 0 || o.RetryDelay > MaxRetryDelay:
		return fmt.Errorf("recipes: retry delay %v is not within 0 to %v", human.Duration(o.RetryDelay), human.Duration(MaxRetryDelay))
	case o.MaxClaims < 0:
		return fmt.Errorf("recipes: at most %d claims: give 1 or more, or 0 for no limit", o.MaxClaims)
	case (o.MaxClaims > 0) != (o.FailedTo != ""):
		return errors.New("recipes: a queue's MaxClaims and FailedTo need each other")
	}
	return validateOptions(o.Prefix, o.Reason, "")
}

// Queue is for handing work items to several consumers, first in, first out. An item costs three or four commits, so use it for
// hundreds of jobs, and not as a message broker. A Queue holds no state.
//
// One consumer at a time claims an item, and removes it by acknowledging it. If the consumer dies, the item is delivered again
// after its TTL, before all younger ones. If the consumer gives the item back, it goes to the end of the queue. So each item is
// processed at least once, and its token exposes a consumer that was superseded.
type Queue struct {
	acquirable
	retryDelay time.Duration
	maxClaims  int64
	failedTo   *Queue // nil without maxClaims

	lastPut atomic.Pointer[putEnd] // only a hint: see queue_put.go
}

// NewQueue returns the queue with this name; nil options mean defaults. See NewMutex for names and errors.
func NewQueue(s *Session, name string, o *QueueOptions) *Queue {
	options := valueOf(o)
	options.setDefaults()
	named := newObject(s, queueKind, options.Prefix, name, options.Reason, options.validate())
	q := &Queue{acquirable: acquirable{object: named}, retryDelay: options.RetryDelay, maxClaims: options.MaxClaims}
	if q.maxClaims > 0 {
		q.failedTo = NewQueue(s, options.FailedTo, &QueueOptions{Prefix: options.Prefix})
		q.err = errors.Join(q.err, q.failedTo.err)
	}
	if q.failedTo != nil && q.failedTo.path == q.path {
		q.err = errors.Join(q.err, errors.New("recipes: a queue's FailedTo names the queue itself"))
	}
	return q
}

// Len counts the items that are not acknowledged.
func (q *Queue) Len(ctx context.Context) (items int64, err error) {
	resp, err := q.query(ctx, "length of", clientv3.OpGet(q.path+keys.ItemsDir, clientv3.WithPrefix(), clientv3.WithCountOnly()))
	if err != nil {
		return 0, err
	}
	return resp.Responses[0].GetResponseRange().GetCount(), nil
}

// Claim waits until ctx ends for an item that nobody has claimed, and claims the oldest. It takes one commit if no
// other consumer waits, and two otherwise. Errors and interruptions are as for Mutex.Lock. Unlock gives the item back:
// it is delivered again after all items that are in the queue, and not before QueueOptions.RetryDelay has passed.
//
// Of the calls with one session, the store lists at most eight as waiters, and the others queue inside the process. If the claim
// of an item is under way when ctx ends, Claim waits up to a second longer, and returns that item.
//
// If ctx is cancelled while the consumer has the item, as by signal.NotifyContext when the program is told to stop, the
// claim counts as interrupted. Then Unlock and Session.Close give the item back without delay, and the claim does not
// count for QueueOptions.MaxClaims. A context with a deadline only limits the wait, so its own cancellation does not
// interrupt the claim.
func (q *Queue) Claim(ctx context.Context) (*Delivery, error) { return q.next(ctx, mayWait) }

// TryClaim claims the oldest unclaimed item. It returns ErrLocked if there is none or another consumer waits.
func (q *Queue) TryClaim(ctx context.Context) (*Delivery, error) { return q.next(ctx, tryOnly) }

// next claims items until it gets one with at most maxClaims claims. It gives the others back, which moves them to
// FailedTo.
func (q *Queue) next(ctx context.Context, how waitMode) (*Delivery, error) {
	for {
		d, err := q.claim(ctx, how)
		if err != nil || q.maxClaims == 0 || d.Claims <= q.maxClaims {
			return d, err
		}
		if err := d.Unlock(ctx); err != nil && !errors.Is(err, ErrLost) {
			return nil, err
		}
	}
}

func (q *Queue) claim(ctx context.Context, how waitMode) (*Delivery, error) {
	if q.err != nil {
		return nil, q.err
	}
	p, claims, err := q.acquireItem(ctx, how)
	if coordv1.LacksSpace(err) {
		return nil, fmt.Errorf("%w; a claim needs space too: compact the history; after NOSPACE, also defragment and disarm it", err)
	}
	if err != nil {
		return nil, err
	}
	var granted keys.Holder
	_ = json.Unmarshal([]byte(p.holding.value), &granted) // only this package writes it, under the attempt's own name
	p.holding.alsoRemove(claims.claimOf(granted.Item))
	d := &Delivery{Hold: newHold(p.holding, fence.Exclusive, p.holding.revision, nil), queue: q, Item: granted.Item, claiming: ctx, uncounted: claims.uncounted}
	d.token, d.remove = d.slotToken(granted.Item), d.requeue
	if err := d.fetch(ctx, p.answers); err != nil {
		p.holding.abandon()
		return nil, q.failed(err)
	}
	q.session.cleanups.Store(d, d.returnIfInterrupted)
	return d, nil
}

// acquireItem gets the grant of an item. Only consumers can empty a full queue, so they use the reserve. But counting a claim
// writes the item again, which would soon use that up. So in a full store a claim counts only if MaxClaims depends on it.
func (q *Queue) acquireItem(ctx context.Context, how waitMode) (*grantRequest, *itemGranter, error) {
	acquire := func(ctx context.Context, uncounted bool) (*grantRequest, *itemGranter, error) {
		who := q.holder()
		claims := &itemGranter{Queue: q, who: who, claim: keys.NewAttempt(), limit: firstItems, uncounted: uncounted}
		p := &grantRequest{acquirable: &q.acquirable, granter: claims, value: who.String(), keepsLateGrant: true}
		if how == tryOnly {
			return p, claims, p.acquire(ctx, how)
		}
		return p, claims, p.acquireBy(ctx, func(ctx context.Context) error { return obtainInTurn(ctx, p) })
	}
	if q.maxClaims > 0 {
		return acquire(coordv1.WithConsumerReserve(ctx), false)
	}
	p, claims, err := acquire(ctx, false)
	if coordv1.LacksSpace(err) {
		return acquire(coordv1.WithConsumerReserve(ctx), true)
	}
	return p, claims, err
}

// maxAskingConsumers is how many calls of Claim with one session ask the store for the same queue at a time. All consumers want
// the oldest item, so a crowd would only lose races, and then make the queue of waiters long. One would be too few: behind a dead
// waiter, each needs bypassDelay for its item.
const maxAskingConsumers = 8

// consumerTurns has the turns of each queue for which calls of Claim with one session are waiting.
type consumerTurns struct{ refCounted[string, localTurns] }

// obtainInTurn waits in the process, and then in the store.
func obtainInTurn(ctx context.Context, p *grantRequest) error {
	byPath := stateOf[consumerTurns](p.session)
	turns := byPath.join(p.path, func(string) localTurns { return make(localTurns, maxAskingConsumers) })
	defer byPath.leave(p.path)

	if !turns.take(ctx, context.Background(), p.waiting.notifyWaiting) {
		return context.Cause(ctx)
	}
	defer turns.release()

	return p.obtain(ctx, mayWait)
}

// firstItems is how many items a consumer reads at first to find an unclaimed one.
const firstItems = 16

// itemGranter grants the oldest item that nobody has claimed.
type itemGranter struct {
	*Queue
	who       keys.Holder
	claim     string // the name of its claims
	limit     int64
	uncounted bool // see acquireItem
}

func (a *itemGranter) reads() []clientv3.Op {
	return []clientv3.Op{
		clientv3.OpGet(a.path+keys.ItemsDir, clientv3.WithPrefix(), clientv3.WithLimit(a.limit), clientv3.WithKeysOnly()),
		clientv3.OpGet(a.path+keys.ClaimsDir, clientv3.WithPrefix(), clientv3.WithKeysOnly()),
	}
}

// freed returns a range that covers the claims and, after them, the items.
func (a *itemGranter) freed() (from, to string) {
	return a.path + keys.ClaimsDir, clientv3.GetPrefixRangeEnd(a.path + keys.ItemsDir)
}

func (a *itemGranter) decide(read []*pb.ResponseOp, _ queuePosition) (*grant, error) {
	items := read[0].GetResponseRange()
	claimed := make(map[string]bool)
	for _, kv := range read[1].GetResponseRange().GetKvs() {
		item, _, _ := strings.Cut(string(kv.Key[len(a.path+keys.ClaimsDir):]), "/")
		claimed[item] = true
	}
	for _, kv := range items.GetKvs() {
		who := a.who
		who.Item = string(kv.Key[len(a.path+keys.ItemsDir):])
		if !claimed[who.Item] {
			g := &grant{
				when:     []clientv3.Cmp{txn.Unchanged(kv), txn.NoneBelow(a.path + keys.ClaimsDir + who.Item + "/")},
				value:    who.String(),
				extraKey: a.claimOf(who.Item),
				reads:    []clientv3.Op{clientv3.OpGet(string(kv.Key))},
			}
			if !a.uncounted { // the item's version counts the claims
				g.puts = []clientv3.Op{clientv3.OpPut(string(kv.Key), "", clientv3.WithIgnoreValue())}
			}
			return g, nil
		}
	}
	if items.GetMore() {
		a.limit = int64(len(claimed)) + firstItems
		return nil, errReadMore
	}
	return nil, ErrLocked
}

func (a *itemGranter) claimOf(item string) string {
	return a.path + keys.ClaimsDir + item + "/" + a.claim
}
