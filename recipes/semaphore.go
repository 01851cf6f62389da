package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/slotset"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// SemaphoreOptions is for changing the defaults of NewSemaphore; a zero field means its default.
type SemaphoreOptions struct {
	// Prefix is where the semaphore's keys live, by default DefaultSemaphorePrefix; see MutexOptions.Prefix.
	Prefix string
	// Reason is shown to anyone who lists the semaphore's holders, at most MaxReasonBytes.
	Reason string
	// Attempt names the acquisition; see MutexOptions.Attempt.
	Attempt string
	// Limit, 1 to MaxLimit, is stored if the semaphore has no limit yet. A higher one raises the stored limit if the
	// acquisition finds that nobody holds, waits or is in a lock delay. With a lower one, the caller waits until the slots in
	// use and its weight fit within it. Neither applies once SetLimit has stored the limit.
	// SessionOptions.Warn and Notify report a difference. Without any limit, acquisitions return ErrNoLimit.
	Limit int64
}

func (o *SemaphoreOptions) setDefaults() { o.Prefix = cmp.Or(o.Prefix, DefaultSemaphorePrefix) }

// validate names the first field that is out of range.
func (o *SemaphoreOptions) validate() error {
	if o.Limit < 0 || o.Limit > MaxLimit {
		return fmt.Errorf("recipes: semaphore limit %d is not within 1 to %d", o.Limit, MaxLimit)
	}
	return validateOptions(o.Prefix, o.Reason, o.Attempt)
}

// Semaphore is for sharing a capacity, if [WithSemaphore] is not enough: its holders have weights, and its limit is in the store
// and can be changed at any time. It is fenced, and first come, first served, so a small request does not overtake a large one.
// The slots of a holder that crashes are free after its TTL. A Semaphore holds no state.
//
// The limit is a number of slots. A holder of weight w has w slots, the lowest that were free. Holders of different
// slots are all legitimate, so resources compare tokens by slot: see [Hold.Tokens].
type Semaphore struct{ acquirable }

// NewSemaphore returns the semaphore with this name; nil options mean defaults. See NewMutex for names and errors.
func NewSemaphore(s *Session, name string, o *SemaphoreOptions) *Semaphore {
	options := valueOf(o)
	options.setDefaults()
	named := newObject(s, semaphoreKind, options.Prefix, name, options.Reason, options.validate())
	named.limit = options.Limit
	return &Semaphore{acquirable{named, options.Attempt}}
}

// Acquire waits for weight, 1 to the limit, until ctx ends. It takes one commit when nobody waits and enough is free,
// and two otherwise. The error is ErrWeightExceedsLimit if weight is above EffectiveLimit and the call cannot raise that, or
// if the limit is lowered while the caller is first in the queue. Other errors and interruptions are as for Mutex.Lock.
func (s *Semaphore) Acquire(ctx context.Context, weight int64) (*Hold, error) {
	return s.acquire(ctx, weight, mayWait)
}

// TryAcquire takes weight if the limit has room for the holders, all waiters and weight together, so it takes nothing
// that a waiter needs. Otherwise it returns ErrLocked and writes nothing. It also refuses if more than 500 wait.
func (s *Semaphore) TryAcquire(ctx context.Context, weight int64) (*Hold, error) {
	return s.acquire(ctx, weight, tryOnly)
}

// Do runs f while it holds weight, as Mutex.Do does.
func (s *Semaphore) Do(ctx context.Context, weight int64, f func(context.Context, fence.Token) error) error {
	return do(ctx, func(ctx context.Context) (*Hold, error) { return s.Acquire(ctx, weight) }, passToken(f))
}

// WithHold runs f while it holds weight, as Mutex.WithHold does. The context carries the token of the lowest slot.
func (s *Semaphore) WithHold(ctx context.Context, weight int64, f func(context.Context, *Hold) error) error {
	return do(ctx, func(ctx context.Context) (*Hold, error) { return s.Acquire(ctx, weight) }, carryToken(f))
}

func (s *Semaphore) acquire(ctx context.Context, weight int64, how waitMode) (*Hold, error) {
	if s.err != nil {
		return nil, s.err
	}
	if weight < 1 {
		return nil, fmt.Errorf("recipes: semaphore %s: weight %d is below 1", s.path, weight)
	}
	nested, err := nestedOn(ctx, s.session, func(hold *Hold) bool { return hold.entry.path == s.path })
	if err != nil {
		return nil, s.failed(err)
	}
	who := s.holder()
	who.Weight = weight
	granter := &slotGranter{Semaphore: s, who: who, try: how == tryOnly}
	for _, hold := range nested {
		granter.nested += hold.slots.Count()
	}
	request := slotRequest{Holder: who, Admit: s.session.delayLease == clientv3.NoLease}
	p := &grantRequest{acquirable: &s.acquirable, granter: granter, value: keys.JSON(request), besideWaiters: how == tryOnly}
	if s.limit > 0 {
		p.limited = &limitedRequest{semaphore: s, request: request}
	}
	if err := p.acquireBy(ctx, func(ctx context.Context) error { return granter.obtain(ctx, p, how) }); err != nil {
		return nil, err
	}
	hold, err := newSlotHold(p.holding, granter.differs)
	if err != nil {
		p.holding.abandon()
		return nil, s.failed(err)
	}
	return hold, nil
}

// Limit returns the stored limit, or ErrNoLimit.
func (s *Semaphore) Limit(ctx context.Context) (limit int64, err error) { return s.readLimit(ctx) }

func (o *object) readLimit(ctx context.Context) (limit int64, err error) {
	resp, err := o.query(ctx, "semaphore", clientv3.OpGet(o.path+keys.Limit))
	if err != nil {
		return 0, err
	}
	return parseLimit(txn.Key(resp, 0))
}

// SetLimit sets the limit, 0 to MaxLimit. A higher limit admits waiters at once. A lower limit revokes nothing: nobody
// is admitted until enough holders have left. With 0 nobody is admitted. The limit applies to all callers, whatever their
// SemaphoreOptions.Limit is, and no acquisition raises it.
func (s *Semaphore) SetLimit(ctx context.Context, limit int64) error {
	if limit < 0 || limit > MaxLimit {
		return fmt.Errorf("recipes: semaphore limit %d is not within 0 to %d", limit, MaxLimit)
	}
	// Replace only the limit that was read, so that a late try cannot overwrite another limit.
	return s.do(ctx, "limit of", func(ctx context.Context) error {
		for tried := false; ; tried = true {
			resp, err := s.session.store.read(ctx, s.limitReads()...)
			if err != nil {
				return err
			}

			was, err := s.limitsIn(resp.Responses)
			isSet := err == nil && was.stored == limit && !was.isFromFirstUse
			if isSet && tried { // by a copy of the request whose answer did not come
				return nil
			}
			if limit < was.stored { // a full store must not prevent a lower limit
				ctx = coordv1.WithReserve(ctx)
			}

			unchanged := txn.ModifiedAt(s.path+keys.Limit, txn.Key(resp, 0).GetModRevision())
			if set, err := txn.Applied(s.session.store.commit(ctx, txn.When(unchanged, s.putLimit(limit)))); set || err != nil {
				return err
			}
		}
	})
}

// firstHolders is how many holders an acquisition reads at first. If there are more, it trusts keys.Grants, and reads all
// holders only if that leaves too little free. So the cost of a grant does not grow with the number of holders.
const firstHolders = 16

// slotGranter grants slots of a semaphore.
type slotGranter struct {
	*Semaphore
	who    keys.Holder
	nested int64 // weight that the caller already holds and releases only later

	differs error // ErrLimitDiffers if the limit in the store is not that of the options

	reopening   *txn.Txn // the first step of raising the limit, if the decision needs it
	hasReopened bool     // an acquisition tries that step only once

	try        bool // the caller does not enter the queue, and must leave enough for all who are in it
	allHolders bool // read all holders
	queue      bool // read the queue: there is space for others too
}

// obtain is p.obtain after the fast path, and after reopenLimit if the grant needs that.
func (a *slotGranter) obtain(ctx context.Context, p *grantRequest, how waitMode) error {
	if err := a.grantIfUnused(ctx, p); err != nil || p.granted() {
		return err
	}
	if err := p.obtain(ctx, how); !errors.Is(err, errMustReopen) {
		return err
	}

	if err := a.reopenLimit(ctx); err != nil {
		return err
	}
	return p.obtain(ctx, how)
}

// grantIfUnused is the fast path. It needs a caller who knows the limit, so that it can compare it instead of reading it.
func (a *slotGranter) grantIfUnused(ctx context.Context, p *grantRequest) error {
	if a.who.Weight+a.nested > a.limit {
		return nil
	}

	who := a.who
	taken := assignSlots(&who, nil)
	hasLimit := clientv3.Compare(clientv3.Value(a.path+keys.Limit), "=", strconv.FormatInt(a.limit, 10))
	first := &grant{when: []clientv3.Cmp{hasLimit}, value: who.String()}
	return p.grantIfUnused(ctx, first.withTaken(a.path, taken), "")
}

func (a *slotGranter) reads() []clientv3.Op {
	limit, queue := int64(firstHolders), clientv3.OpGet(a.path+keys.QueueDir, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if a.allHolders {
		limit = 0
	}
	switch {
	case a.try:
		queue = readOldest(a.path, maxWaitersRead)
	case a.queue:
		queue = readOldest(a.path, maxAdmitted+1) // the first and those that it may admit
	}
	holders := clientv3.OpGet(a.path+keys.HoldersDir, clientv3.WithPrefix(), clientv3.WithLimit(limit))
	return append(a.limitReads(), holders, queue)
}

// freed returns a range that covers the holders and, after them, the limit.
func (a *slotGranter) freed() (from, to string) {
	return a.path + keys.HoldersDir, a.path + keys.Limit + "\x00"
}

func (a *slotGranter) decide(read []*pb.ResponseOp, at queuePosition) (*grant, error) {
	stored, grants, holders, waiting := txn.First(read), txn.First(read[1:]), read[2].GetResponseRange(), read[3].GetResponseRange()
	g := grant{when: []clientv3.Cmp{txn.ModifiedAt(a.path+keys.Limit, stored.GetModRevision()), txn.ModifiedAt(a.path+keys.Grants, grants.GetModRevision())}}
	isIdle := len(holders.GetKvs()) == 0 && waiting.GetCount() == 0 // the key of a lock delay is among the holders
	limit, err := a.limitsOfGrant(&g, read, isIdle)
	if err != nil {
		return nil, err
	}
	a.differs = a.compareLimit(limit.stored)
	if err := limit.check(a.who.Weight); err != nil {
		return nil, err
	}
	if a.who.Weight+a.nested > limit.effective {
		return nil, fmt.Errorf("%w: %d and %d more of %d", ErrAlreadyHeld, a.nested, a.who.Weight, limit.effective)
	}
	if a.reopening != nil {
		return nil, errMustReopen
	}

	taken, err := a.taken(grants, holders)
	if err != nil {
		return nil, err
	}
	if len(at.ahead) > 0 && !a.queue {
		a.queue = true
		return nil, errReadMore
	}

	needed, isQueued, err := a.needed(limit.room(a.who.Weight), at, waiting)
	if err != nil {
		return nil, err
	}
	if taken.Count()+needed > limit.stored {
		if holders.GetMore() {
			a.allHolders = true
			return nil, errReadMore
		}
		return nil, ErrLocked
	}
	if isQueued {
		a.try = false
		return nil, errTurnIsNear
	}

	who := a.who
	if limit.effective < limit.stored {
		who.Limit = limit.effective
	}
	taken = assignSlots(&who, taken)
	g.value = who.String()
	switch {
	case a.try: // it leaves the waiters to the first of them
	case a.queue:
		return g.admitOthers(a.path, waiting.GetKvs(), at.revision, taken, limit), nil
	case waiting.GetCount() > 1 && taken.Count() < limit.stored:
		a.queue = true
		return nil, errReadMore
	}
	return g.withTaken(a.path, taken), nil
}

// withTaken returns a copy of g that also records which slots are taken after it.
func (g *grant) withTaken(path string, taken slotset.Set) *grant {
	record := clientv3.OpPut(path+keys.Grants, taken.Cover(maxCover).String())
	return &grant{when: slices.Clone(g.when), puts: append(slices.Clone(g.puts), record), value: g.value}
}

// needed returns how many slots must be free for a grant. A try needs its own room and that of the waiters before it: of
// all, unless isQueued reports that its named attempt is one of them. If their weight is unknown, the error is ErrLocked.
func (a *slotGranter) needed(room int64, at queuePosition, queue *pb.RangeResponse) (weight int64, isQueued bool, err error) {
	if !a.try {
		return max(room, maxWeight(at.ahead, queue.GetKvs())), false, nil
	}

	weight = room
	for _, kv := range queue.GetKvs() {
		key := string(kv.Key)
		if key == a.path+keys.QueueDir+a.attempt {
			return weight, true, nil
		}
		if strings.HasSuffix(key, keys.AskSuffix) {
			continue
		}

		var request slotRequest
		if err := json.Unmarshal(kv.Value, &request); err != nil || request.Weight < 1 || request.Weight > MaxLimit {
			return 0, false, ErrLocked
		}
		weight += request.Weight
	}

	if queue.GetMore() {
		return 0, false, ErrLocked
	}
	return weight, false, nil
}

// taken returns the slots that the holders have, including slots that only a lock delay still keeps. If not all holders
// were read, it may include free ones.
func (a *slotGranter) taken(grants *mvccpb.KeyValue, holders *pb.RangeResponse) (taken slotset.Set, err error) {
	if holders.GetMore() {
		if taken, err = slotset.Parse(string(grants.GetValue())); err != nil {
			a.allHolders, err = true, errReadMore
		}
		return taken, err
	}
	for _, kv := range holders.GetKvs() {
		if strings.HasSuffix(string(kv.Key), keys.AskSuffix) {
			continue
		}
		has, err := slotset.OfHolder(string(kv.Value))
		if err != nil {
			return nil, fmt.Errorf("recipes: semaphore %s: holder %s: %w", a.path, kv.Key, err)
		}
		taken = append(taken, has...)
	}
	return slotset.Union(taken), nil
}

// maxCover is the most ranges that the value of keys.Grants lists.
const maxCover = 64
