package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/human"
)

// DefaultQueuePrefix is the default of QueueOptions.Prefix.
const DefaultQueuePrefix = reserved.Queues

// QueueOptions are a queue's options; a zero field means its default.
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

// MaxRetryDelay bounds QueueOptions.RetryDelay.
const MaxRetryDelay = 30 * 24 * time.Hour

// Defaults fills the zero fields.
func (o *QueueOptions) Defaults() { o.Prefix = cmp.Or(o.Prefix, DefaultQueuePrefix) }

// Validate names the first field that is out of range.
func (o *QueueOptions) Validate() error {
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

// Queue names a first-in, first-out queue of items. An item is claimed by one consumer at a time, and is removed when
// that consumer acknowledges it. If the consumer dies, the item is delivered again before all younger ones. If the
// consumer gives the item back, it goes to the end of the queue. So each item is processed at least once, and its token
// exposes a consumer that was superseded. A Queue holds no state and is safe for concurrent use.
type Queue struct {
	contended
	retryDelay time.Duration
	maxClaims  int64
	failedTo   *Queue // nil without maxClaims
}

// NewQueue returns the queue with this name; nil options mean defaults. See NewMutex for names and errors.
func NewQueue(s *Session, name string, o *QueueOptions) *Queue {
	options := withDefaults(o)
	named := newObject(s, queueKind, options.Prefix, name, options.Reason, options.Validate())
	q := &Queue{contended: contended{object: named}, retryDelay: options.RetryDelay, maxClaims: options.MaxClaims}
	if q.maxClaims > 0 {
		q.failedTo = NewQueue(s, options.FailedTo, &QueueOptions{Prefix: options.Prefix})
		q.err = errors.Join(q.err, q.failedTo.err)
	}
	if q.failedTo != nil && q.failedTo.path == q.path {
		q.err = errors.Join(q.err, errors.New("recipes: a queue's FailedTo names the queue itself"))
	}
	return q
}

// The keys of a queue. Items are numbered as they arrive, so their keys have their order; lastKey has the number of the
// youngest. The key of a claim is below the item's name and exists beside the holder's key. Each claim has its own
// name, so removing a claim that is gone never removes another consumer's.
const (
	itemsDir  = "/items/"
	claimsDir = "/claims/"
	lastKey   = "/last"
)

// ErrNotQueue means that the path of a queue is in use for something else.
var ErrNotQueue = errors.New("recipes: not a queue")

// ErrInDoubt is the error of Queue.Put when it is unknown whether the item was put: the reply was lost, and the store has
// compacted its history since. If the item was put, a consumer has finished with it.
var ErrInDoubt = errors.New("recipes: it is not known whether the item was put")

// Put appends an item of at most MaxValueBytes, with one read and one commit, and returns its name in the queue. It
// retries transient failures until ctx ends, and puts the item only once. After ErrInDoubt, and when ctx ends, the item
// may have been put.
func (q *Queue) Put(ctx context.Context, value []byte) (item string, err error) {
	if err := q.session.checkValue(string(value)); err != nil {
		return "", err
	}
	attempt := newAttemptID()
	var ambiguous *appendTxn // a transaction of unknown outcome that may have put item, or nil
	try := func(ctx context.Context) error {
		for {
			next, err := q.nextItem(ctx, attempt, string(value))
			if err != nil {
				return err
			}
			if ambiguous != nil && ambiguous.last != next.last {
				if put, err := q.wasPut(ctx, ambiguous, next.last); put || err != nil {
					return err
				}
				ambiguous = nil
			}
			item = next.item
			resp, err := next.commit(ctx, q.session.client)
			if err != nil && storeerr.MayHaveApplied(err) {
				ambiguous = next
			}
			if err != nil || resp.Succeeded {
				return err
			}
		}
	}
	if err := q.do(ctx, "put in", func(ctx context.Context) error { return q.session.retry(ctx, try) }); err != nil {
		return "", err
	}
	return item, nil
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
	a, number := &appendTxn{read: resp.Header.Revision}, uint64(0)
	for _, kv := range resp.Kvs {
		if number, err = strconv.ParseUint(string(kv.Value), 10, 63); err != nil {
			return nil, fmt.Errorf("%w: %s is %q", ErrNotQueue, kv.Key, kv.Value)
		}
		a.last = kv.ModRevision
	}
	a.item = fmt.Sprintf("%020d-%s", number+1, name)
	a.when = []clientv3.Cmp{modifiedAt(q.path+lastKey, a.last)}
	a.then = []clientv3.Op{clientv3.OpPut(q.path+lastKey, strconv.FormatUint(number+1, 10)), clientv3.OpPut(q.path+itemsDir+a.item, value)}
	return a, nil
}

// Len counts the items that are not acknowledged.
func (q *Queue) Len(ctx context.Context) (items int64, err error) {
	resp, err := q.query(ctx, "length of", clientv3.OpGet(q.path+itemsDir, clientv3.WithPrefix(), clientv3.WithCountOnly()))
	if err != nil {
		return 0, err
	}
	return resp.Responses[0].GetResponseRange().GetCount(), nil
}

// Claim waits until ctx ends for an item that nobody has claimed, and claims the oldest. It takes one commit if no
// other consumer waits, and two otherwise. Errors and interruptions are as for Mutex.Lock. Unlock gives the item back:
// it is delivered again after all items that are in the queue, and not before QueueOptions.RetryDelay has passed.
//
// If ctx is cancelled while the consumer has the item, as by signal.NotifyContext when the program is told to stop, the
// claim counts as interrupted. Then Unlock and Session.Close give the item back without delay, and the claim does not
// count for QueueOptions.MaxClaims. A context with a deadline only limits the wait, so its own cancellation does not
// interrupt the claim.
func (q *Queue) Claim(ctx context.Context) (*Delivery, error) { return q.next(ctx, false) }

// TryClaim claims the oldest unclaimed item. It returns ErrLocked if there is none or another consumer waits.
func (q *Queue) TryClaim(ctx context.Context) (*Delivery, error) { return q.next(ctx, true) }

// next claims items until it gets one with at most maxClaims claims. It gives the others back, which moves them to
// FailedTo.
func (q *Queue) next(ctx context.Context, onlyIfThere bool) (*Delivery, error) {
	for {
		d, err := q.claim(ctx, onlyIfThere)
		if err != nil || q.maxClaims == 0 || d.Claims <= q.maxClaims {
			return d, err
		}
		if err := d.Unlock(ctx); err != nil && !errors.Is(err, ErrLost) {
			return nil, err
		}
	}
}

func (q *Queue) claim(ctx context.Context, onlyIfThere bool) (*Delivery, error) {
	if q.err != nil {
		return nil, q.err
	}
	p, claims, err := q.acquireItem(ctx, onlyIfThere)
	if coordv1.LacksSpace(err) {
		return nil, fmt.Errorf("%w; a claim needs space too: compact the history; after NOSPACE, also defragment and disarm it", err)
	}
	if err != nil {
		return nil, err
	}
	var granted Holder
	_ = json.Unmarshal([]byte(p.holding.value), &granted) // only this package writes it, under the attempt's own name
	p.holding.alsoRemove(claims.claimOf(granted.Item))
	d := &Delivery{Hold: newHold(p.holding, fence.Exclusive, p.holding.revision, nil), queue: q, Item: granted.Item, claiming: ctx, uncounted: claims.uncounted}
	d.token, d.remove = d.slotToken(granted.Item), d.requeue
	if err := d.fetch(ctx); err != nil {
		p.holding.abandon()
		return nil, q.failed(err)
	}
	q.session.claimed.Store(d, nil)
	return d, nil
}

// acquireItem gets the grant of an item. Only consumers can empty a full queue, so they use the reserve. But counting a claim
// writes the item again, which would soon use that up. So in a full store a claim counts only if MaxClaims depends on it.
func (q *Queue) acquireItem(ctx context.Context, onlyIfThere bool) (*grantRequest, *itemGranter, error) {
	acquire := func(ctx context.Context, uncounted bool) (*grantRequest, *itemGranter, error) {
		who := q.holder()
		claims := &itemGranter{Queue: q, who: who, claim: newAttemptID(), limit: firstItems, uncounted: uncounted}
		p := &grantRequest{contended: &q.contended, granter: claims, value: who.String()}
		return p, claims, p.acquire(ctx, onlyIfThere)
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

// firstItems is how many items a consumer reads at first to find an unclaimed one.
const firstItems = 16

// itemGranter grants the oldest item that nobody has claimed.
type itemGranter struct {
	*Queue
	who       Holder
	claim     string // the name of its claims
	limit     int64
	uncounted bool // see acquireItem
}

func (a *itemGranter) reads() []clientv3.Op {
	return []clientv3.Op{
		clientv3.OpGet(a.path+itemsDir, clientv3.WithPrefix(), clientv3.WithLimit(a.limit), clientv3.WithKeysOnly()),
		clientv3.OpGet(a.path+claimsDir, clientv3.WithPrefix(), clientv3.WithKeysOnly()),
	}
}

// freed returns a range that covers the claims and, after them, the items.
func (a *itemGranter) freed() (from, to string) {
	return a.path + claimsDir, clientv3.GetPrefixRangeEnd(a.path + itemsDir)
}

func (a *itemGranter) decide(read []*pb.ResponseOp, _ queuePosition) (*grant, error) {
	items := read[0].GetResponseRange()
	claimed := make(map[string]bool)
	for _, kv := range read[1].GetResponseRange().GetKvs() {
		item, _, _ := strings.Cut(string(kv.Key[len(a.path+claimsDir):]), "/")
		claimed[item] = true
	}
	for _, kv := range items.GetKvs() {
		who := a.who
		who.Item = string(kv.Key[len(a.path+itemsDir):])
		if !claimed[who.Item] {
			g := &grant{
				when:     []clientv3.Cmp{unchanged(kv), absent(a.path + claimsDir + who.Item + "/").WithPrefix()},
				value:    who.String(),
				extraKey: a.claimOf(who.Item),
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

func (a *itemGranter) claimOf(item string) string { return a.path + claimsDir + item + "/" + a.claim }
