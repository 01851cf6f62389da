package recipes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/watch"
	"github.com/coordd/coordd/recipes/retry"
)

// A waiter whose program is dead or paused stays in the queue until its lease ends. The others do not wait for it: if
// something is free and nobody ahead takes it, the next live waiter does. It writes the grant that it would write as
// the first. The conditions of a grant protect what is granted; none of them is about the position in the queue. So if
// another waiter writes a grant at this moment, of this release or an earlier one, one of the two finds a changed
// store, decides again, and keeps its position. Waiters of earlier releases never bypass others: behind a stalled
// waiter they count as stalled too.

// Something free goes to the first waiter, which usually needs a few milliseconds to take it. After bypassDelay it is
// the turn of the others, one session after the other.
const (
	bypassDelay = 250 * time.Millisecond
	bypassStep  = 30 * time.Millisecond // for each session ahead
)

// Only sessions with few others ahead watch what is free, because an event for each session would make a long queue slow.
// The others poll now and then whether their turn is near.
const (
	nearSessions   = 16
	farInterval    = 100 * time.Millisecond // for each session ahead
	maxWaitersRead = 500                    // how many waiters a poll or a try reads
)

// To list the waiters ahead, the store reads the whole queue. In a long one, a waiter first asks whether anything is
// free, and then less and less often.
const (
	longQueue       = 100
	longStep        = 5 * time.Millisecond // for each key that was in the queue at the entry
	maxPollInterval = 30 * time.Second
)

// bypassState is what the waiters of one session share.
type bypassState struct {
	locks   sync.Map // by path: a *bypassLock
	stalled sync.Map // by lease: a stalledLease
}

// bypassLock lets only one of a session's waiters for the same object bypass others at a time.
type bypassLock struct {
	inUse chan struct{} // has a value while a waiter bypasses others
	users atomic.Int32  // waiters that bypass others or want to
}

// bypass grants the request, which is in the queue behind others, when these are stalled. It returns after that, or when
// ctx ends.
func (p *grantRequest) bypass(ctx, callCtx context.Context, others int64) {
	delay := bypassDelay
	if others > longQueue {
		delay += time.Duration(others) * longStep
	}
	if !retry.Sleep(ctx, delay) { // most waits are shorter
		return
	}
	shared, _ := stateOf[bypassState](p.session).locks.LoadOrStore(p.path, &bypassLock{inUse: make(chan struct{}, 1)})
	d := shared.(*bypassLock)
	d.users.Add(1)
	defer func() {
		if d.users.Add(-1) == 0 {
			stateOf[bypassState](p.session).locks.CompareAndDelete(p.path, d)
		}
	}()
	for interval := time.Duration(0); retry.Sleep(ctx, interval); {
		select {
		case d.inUse <- struct{}{}:
			if others > longQueue && p.isNothingFree(ctx) {
				delay = max(delay, min(2*delay, maxPollInterval))
				interval = delay
			} else {
				interval = p.watchFree(ctx, callCtx)
			}
			<-d.inUse
		case <-ctx.Done():
		}
	}
}

// isNothingFree reports whether the request could not be granted even to the first in the queue.
func (p *grantRequest) isNothingFree(ctx context.Context) bool {
	_, _, err := p.decideAsFirst(ctx)
	return errors.Is(err, ErrLocked)
}

// watchFree looks for stalled waiters whenever something becomes free. It returns the time after which to begin again.
func (p *grantRequest) watchFree(ctx, callCtx context.Context) (interval time.Duration) {
	watching, stop := context.WithTimeout(ctx, max(p.session.ttl, bypassDelay)) // one ahead may leave without an event
	defer stop()
	from, to := p.granter.freed()
	poll := func(context.Context) (seen int64, done bool, err error) {
		seen, interval = p.bypassStalled(ctx, callCtx)
		return seen, interval > 0, nil
	}
	_ = p.session.watches.Follow(watching, from, poll, nil, clientv3.WithRange(to)) // fails only when watching ends
	return cmp.Or(interval, watch.RetryDelay)
}

// bypassStalled grants the request if something is free that nobody ahead takes. It returns the revision that it read
// last, and an interval if the request should not watch now.
func (p *grantRequest) bypassStalled(ctx, callCtx context.Context) (seen int64, interval time.Duration) {
	next := "" // who could have taken something at the previous poll
	allAhead := readOldest(p.path, maxWaitersRead, clientv3.WithKeysOnly(), clientv3.WithMaxCreateRev(p.waiting.revision-1))
	isMine := func(kv *mvccpb.KeyValue) bool { return kv.Lease == int64(p.session.lease) }
	for wait := time.Duration(0); retry.Sleep(ctx, wait); {
		read, err := p.waiting.read(ctx, append(p.granter.reads(), allAhead)...)
		if err != nil {
			return seen, watch.RetryDelay
		}
		seen = read.Header.Revision
		queue := read.Responses[len(read.Responses)-1].GetResponseRange().GetKvs()
		switch mine, sessions := slices.ContainsFunc(queue, isMine), countLeases(queue); {
		case mine && isMine(queue[0]): // this session is first, and alive
			return seen, 0
		case mine: // its older waiter is to bypass the others
			return seen, watch.RetryDelay
		case sessions > nearSessions:
			return seen, time.Duration(sessions) * farInterval
		}
		ahead := liveWaiters(p.session, queue)
		g, err := p.granter.decide(read.Responses, queuePosition{p.waiting.revision, ahead})
		switch {
		case errors.Is(err, errReadMore):
			wait = 0
			continue
		case err != nil:
			return seen, 0
		case len(ahead) > 0 && string(ahead[0].Key) != next:
			next, wait = string(ahead[0].Key), bypassDelay+time.Duration(countLeases(ahead))*bypassStep
			continue
		}
		for _, kv := range ahead {
			stateOf[bypassState](p.session).stalled.Store(kv.Lease, stalledLease{seen, p.session.now() + p.session.ttl})
		}
		if err = p.writeAsWaiter(callCtx, g); p.granted() {
			p.waiting.cancel(ErrUnlocked) // ends the wait
		}
		if p.granted() || err != nil {
			return seen, watch.RetryDelay
		}
		wait = 0
	}
	return seen, watch.RetryDelay
}

func countLeases(kvs []*mvccpb.KeyValue) int {
	leases := map[int64]bool{}
	for _, kv := range kvs {
		leases[kv.Lease] = true
	}
	return len(leases)
}

// stalledLease is what a session remembers of the lease of a stalled waiter, for one TTL.
type stalledLease struct {
	revision int64         // of the store when the waiter was found stalled
	until    time.Duration // on the session's clock
}

// liveWaiters returns the waiters of a queue that may still take their turn. A lease with a newer key than its stall is alive.
func liveWaiters(s *Session, queue []*mvccpb.KeyValue) (waiters []*mvccpb.KeyValue) {
	stalled := &stateOf[bypassState](s).stalled
	for _, kv := range queue {
		value, known := stalled.Load(kv.Lease)
		if !known {
			continue
		}
		if stall := value.(stalledLease); kv.CreateRevision > stall.revision || s.now() > stall.until {
			stalled.Delete(kv.Lease)
		}
	}

	for _, kv := range queue {
		isWaiter := !strings.HasSuffix(string(kv.Key), keys.AboutSuffix) && !strings.HasSuffix(string(kv.Key), keys.AskSuffix)
		if _, isStalled := stalled.Load(kv.Lease); isWaiter && !isStalled {
			waiters = append(waiters, kv)
		}
	}
	return waiters
}
