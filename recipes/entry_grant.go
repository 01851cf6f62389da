package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// The first entry in a lock's queue owns the lock, and nothing more is written. Other recipes need a decision: how much
// of a semaphore is free, or who leads next. There a transaction grants the request of the first waiter. It deletes the
// waiter's key from the queue and puts a key among the holders. The create revision of that key proves ownership and
// rises from grant to grant. A caller that finds the queue empty is granted its request without entering the queue. So is
// the try of a semaphore that leaves enough for all waiters.

// granter decides when the first waiter is granted its request.
type granter interface {
	// reads returns the reads that decide needs, for one snapshot.
	reads() []clientv3.Op
	// decide returns what the grant writes, or ErrLocked if the request must wait: because too little is free for it, or
	// for one ahead of it. It may change the next reads and return errReadMore.
	decide(read []*pb.ResponseOp, at queuePosition) (*grant, error)
	// freed returns the range of keys, without to, in which a change may end the wait.
	freed() (from, to string)
}

// grant is what a grant writes in addition to the holder's key.
type grant struct {
	when     []clientv3.Cmp // conditions on which the decision depends
	puts     []clientv3.Op
	value    string        // of the holder's key; "" keeps that of the request
	extraKey string        // a further key of the holder, used by no other attempt, or ""
	reads    []clientv3.Op // performed after the writes; their answers become grantRequest.answers
	ifDenied *grant        // is written instead if the user may not write this one; nil if there is no such choice
}

// queuePosition says where a request is in the queue.
type queuePosition struct {
	revision int64              // create revision of its key in the queue; 0 if it is not in the queue
	ahead    []*mvccpb.KeyValue // the waiters that come first, without values; nil for the first
}

// grantRequest is one caller's request for a grant.
type grantRequest struct {
	*acquirable
	granter granter
	value   string // of the key in the queue
	// skipsLockDelay says that the session's lock delay does not apply to the grant.
	skipsLockDelay bool
	// besideWaiters says that the granter leaves enough for all waiters, so a grant at once needs no empty queue.
	besideWaiters bool
	// keepsLateGrant says that a grant has an effect that abandoning it would not undo. So the caller gets a grant that was
	// under way when its context ended.
	keepsLateGrant bool
	// limited replaces value in the queue of a semaphore; nil unless the caller has a limit of its own.
	limited *limitedRequest
	// acceptOffer, unless it is nil, takes a grant that another client has offered instead of writing it.
	acceptOffer func(context.Context) error

	waiting *waiter          // in the queue
	holding *entry           // among the holders
	written *grant           // the grant, if the store has confirmed that this request has written it
	answers []*pb.ResponseOp // to the reads of written
}

func (p *grantRequest) begin() {
	attempt := p.newAttempt()
	p.holding = p.entryIn(keys.HoldersDir, attempt, p.value)
	e := p.entryIn(keys.QueueDir, attempt, p.value)
	e.relatedKeys = []string{p.holding.key} // another client may grant the request while this one gives it up

	notGranted := txn.NoneBelow(p.holding.key) // nor offered
	p.waiting = &waiter{entry: e, queue: prefixQueue(p.path + keys.QueueDir), when: []clientv3.Cmp{notGranted}}
	p.waiting.puts = []clientv3.Op{p.session.put(e.key, e.value)}
}

// holderPuts returns the puts of one of the holder's keys.
func (p *grantRequest) holderPuts(key string) []clientv3.Op {
	if p.skipsLockDelay {
		return []clientv3.Op{p.session.put(key, p.holding.value)}
	}
	return p.session.putDelayed(key, p.holding.value)
}

// acquire returns when the request is granted; p.holding is then the grant. After an error, p is abandoned.
func (p *grantRequest) acquire(callCtx context.Context, how waitMode) error {
	return p.acquireBy(callCtx, func(ctx context.Context) error { return p.obtain(ctx, how) })
}

// acquireBy is acquire with other steps in place of obtain.
func (p *grantRequest) acquireBy(callCtx context.Context, obtain func(context.Context) error) error {
	if err := p.mayBegin(callCtx); err != nil {
		return err
	}
	p.begin()
	ctx, stop := contexts.Merge(callCtx, p.session.ctx)
	defer stop()
	err := obtain(ctx)
	if err == nil {
		p.waiting.cancel(ErrUnlocked)
		p.holding.unanswered += p.waiting.unanswered // a late request must not restore the position in the queue
		p.holding.watchOwn(p.holding.revision, ownWatchDelay)
		err = p.session.Valid()
		if !p.keepsLateGrant {
			err = errors.Join(err, ctx.Err())
		}
	}
	if err != nil {
		err = p.waiting.giveUp(callCtx, err) // first: after this, no other client can grant the request
		p.holding.abandon()
		return p.failed(err)
	}
	return nil
}

// obtain gets the grant, at once or through the queue. After an error it can be called again.
func (p *grantRequest) obtain(ctx context.Context, how waitMode) error {
	err := p.findOrGrantAtOnce(ctx, how)
	if err == nil || errors.Is(err, ErrLocked) {
		p.warn(ctx, nil, p.limited.stored())
	}

	mustWait := errors.Is(err, ErrLocked) && how == mayWait
	continuesInQueue := errors.Is(err, errTurnIsNear) && p.session.kind.sharesAttempts()
	if !mustWait && !continuesInQueue {
		return err
	}

	err = p.enqueue(ctx) // a late request of grantAtOnce fails while p is in the queue
	if errors.Is(err, ErrKeyDeleted) {
		// The key may have left the queue by a grant: of an earlier try without a reply, or by another client.
		return p.findGrant(ctx)
	}
	return err
}

// findOrGrantAtOnce is grantAtOnce, unless another process has got the grant of a named attempt already.
func (p *grantRequest) findOrGrantAtOnce(ctx context.Context, how waitMode) error {
	var err error
	if p.attempt != "" {
		err = p.findGrant(ctx)
	}

	if p.granted() {
		return err
	}
	if err != nil && !errors.Is(err, ErrKeyDeleted) {
		return err
	}
	return p.grantAtOnce(ctx, how)
}

// maxLosses is how many races for a grant a caller may lose before it enters the queue. Racing callers delay each
// other; callers in the queue do not.
const maxLosses = 3

// grantAtOnce gets the grant if no waiter stands in the way and enough is free. Otherwise it returns ErrLocked. A caller
// that may wait also gets ErrLocked after maxLosses.
func (p *grantRequest) grantAtOnce(ctx context.Context, how waitMode) error {
	grantIf := txn.NoneBelow(p.path + keys.QueueDir)
	readIf := grantIf
	if p.besideWaiters { // other processes may put a named attempt into the queue, or grant it
		grantIf, readIf = txn.Absent(p.waiting.key), txn.Absent(p.holding.key)
	}

	var read []*pb.ResponseOp
	for losses := 0; how == tryOnly || losses < maxLosses; {
		mustSeeQueue := how == tryOnly && !p.besideWaiters // only this read tells whether others wait
		if read == nil || mustSeeQueue {
			resp, err := p.session.store.commit(ctx, txn.Txn{If: []clientv3.Cmp{readIf}, Then: p.granter.reads(), Else: p.limited.reads()})
			if err != nil {
				return err
			}
			p.limited.see(resp.Responses)
			if !resp.Succeeded && p.besideWaiters {
				return p.findGrant(ctx)
			}
			if !resp.Succeeded {
				return ErrLocked
			}
			read = resp.Responses
		}

		sent := time.Now()
		g, err := p.granter.decide(read, queuePosition{})
		if err == nil {
			losses++
			read, err = p.write(ctx, g, grantIf)
			p.limited.see(read)
		}

		switch {
		case errors.Is(err, errReadMore):
			read = nil
		case err != nil || p.granted():
			return err
		case how == tryOnly && losses >= maxLosses:
			if p.call != nil {
				p.call.onLoss()
			}
			if !giveWay(ctx, losses, time.Since(sent)) {
				return context.Cause(ctx)
			}
			read = nil
		}
	}
	return ErrLocked
}

func (p *grantRequest) granted() bool { return p.holding.revision != 0 }

// write writes a grant. If something has changed since the decision, p is not granted, and read has new answers to the
// granter's reads.
func (p *grantRequest) write(ctx context.Context, g *grant, when clientv3.Cmp, ops ...clientv3.Op) (read []*pb.ResponseOp, err error) {
	if p.keepsLateGrant { // such a grant is either not sent, or awaited
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		var stop context.CancelFunc
		ctx, stop = contexts.WithGrace(ctx)
		defer stop()
	}

	t := p.transactionOf(g, ops...)
	t.If = append(t.If, when)
	t.Else = p.granter.reads()

	last, err := p.holding.create(ctx, t, p.holding.commit)
	if txn.IsDenied(err) && g.ifDenied != nil {
		return p.write(ctx, g.ifDenied, when, ops...)
	}
	if err != nil {
		return nil, err
	}
	if !last.Succeeded {
		return last.Responses, nil
	}

	p.written, p.answers = g, last.Responses[len(last.Responses)-len(g.reads):]
	return nil, nil
}

// transactionOf gives p.holding the value and the keys of a grant, and returns the transaction that writes them and applies ops.
func (p *grantRequest) transactionOf(g *grant, ops ...clientv3.Op) txn.Txn {
	h := p.holding
	h.value = cmp.Or(g.value, p.value)
	if h.unanswered == 0 { // else an unanswered try may have put the former keys
		h.relatedKeys = nil
	}

	puts := p.holderPuts(h.key)
	if g.extraKey != "" {
		h.alsoRemove(g.extraKey)
		puts = append(puts, p.holderPuts(g.extraKey)...)
	}
	return txn.Txn{If: slices.Clip(g.when), Then: slices.Concat(g.puts, ops, puts, g.reads)}
}

// writeAsWaiter writes the grant of a request that is in the queue, and deletes its key there.
func (p *grantRequest) writeAsWaiter(ctx context.Context, g *grant) error {
	_, err := p.write(ctx, g, p.waiting.guard(), clientv3.OpDelete(p.waiting.key, clientv3.WithPrefix()))
	return err
}

// enqueue enters the queue and waits there until p is granted. The error is ErrKeyDeleted if the key has left the queue
// otherwise.
func (p *grantRequest) enqueue(ctx context.Context) error {
	if err := p.limited.fill(p.waiting); err != nil {
		return err
	}
	if p.session.kind.sharesAttempts() { // it may be in the queue, and then needs no write
		if err := p.waiting.find(ctx); err != nil {
			return err
		}
	}
	ahead, err := p.waiting.enqueue(ctx, mayWait, p.waiting.commit)
	if err != nil {
		return err
	}
	p.waiting.notifyWaiting()
	inQueue, stop := contexts.Merge(ctx, p.waiting.ctx)
	defer stop()
	if ahead != nil {
		err = p.awaitFirst(inQueue, ctx, ahead)
	}
	if err != nil || p.granted() {
		return err
	}
	return p.grantAsFirst(inQueue, ctx)
}

// awaitFirst waits until p is first in the queue, or granted because those ahead are stalled.
func (p *grantRequest) awaitFirst(ctx, callCtx context.Context, ahead *predecessor) error {
	bypassing, stop := context.WithCancel(ctx)
	ended := make(chan struct{})
	started := p.session.tasks.Go(func() {
		defer close(ended)
		p.bypass(bypassing, callCtx, ahead.queued)
	})
	err := p.waiting.wait(ctx, ahead)
	stop()
	if started {
		<-ended
	}
	if p.granted() {
		return nil
	}
	return err
}

// firstWatchDelay delays the watch of the first waiter's own key, so that a quick handover needs none. That waiter notices a
// grant by another client anyway, in the range that it follows. Only a break is seen later.
const firstWatchDelay = 100 * time.Millisecond

// grantAsFirst waits, as the first in the queue, until the request is granted. A grant deletes the position in the queue,
// which ends ctx, so the requests that grant use callCtx.
func (p *grantRequest) grantAsFirst(ctx, callCtx context.Context) error {
	p.waiting.watchOwn(p.waiting.revision, firstWatchDelay)
	poll := func(ctx context.Context) (revision int64, granted bool, err error) {
		for err == nil && !p.granted() {
			var g *grant
			if g, revision, err = p.decideAsFirst(ctx); err == nil {
				err = p.writeAsWaiter(callCtx, g)
			}
		}
		if errors.Is(err, ErrLocked) { // too little is free
			err = nil
		}
		return revision, p.granted(), err
	}

	from, to := p.granter.freed()
	return p.session.pollThenFollow(ctx, from, poll, nil, clientv3.WithRange(to))
}

// decideAsFirst reads the store, and decides as if the request were first in the queue.
func (p *grantRequest) decideAsFirst(ctx context.Context) (g *grant, revision int64, err error) {
	for {
		read, err := p.waiting.read(ctx, p.granter.reads()...)
		if err != nil {
			return nil, 0, err
		}
		if g, err = p.granter.decide(read.Responses, queuePosition{revision: p.waiting.revision}); !errors.Is(err, errReadMore) {
			return g, read.Header.Revision, err
		}
	}
}

// findGrant looks for the holder's key, which must have the session's lease and epoch. Without the key, the error is
// ErrKeyDeleted.
func (p *grantRequest) findGrant(ctx context.Context) error {
	if p.acceptOffer != nil {
		if err := p.acceptOffer(ctx); err != nil {
			return err
		}
	}
	if p.granted() {
		return nil
	}

	h := p.holding
	err := h.find(ctx)
	switch {
	case errors.Is(err, ErrAttemptTaken):
		p.waiting.unanswered = 0 // do not remove the other session's keys
	case err == nil && !p.granted():
		return h.lost()
	}
	return err
}

// errReadMore is the error of a granter that must read more before it can decide.
var errReadMore = errors.New("recipes: read more")

// errTurnIsNear is the refusal of a try whose named attempt waits already, although there is enough for it and for all
// ahead of it. A borrowed session then awaits the grant, which takes no release.
var errTurnIsNear = fmt.Errorf("%w: the attempt is in the queue", ErrLocked)
