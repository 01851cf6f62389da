package recipes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A waiter whose program is dead or paused stays in the queue until its lease ends. The others do not wait for it: if
// something is free and nobody ahead takes it, the next live waiter does. It writes the grant that it would write as the
// first. The conditions of a grant protect what is granted; none of them is about the place in the queue. So if another
// waiter writes a grant at this moment, of this release or an earlier one, one of the two finds a changed store, decides
// again, and keeps its place. Waiters of earlier releases never stand in: behind a silent waiter they count as silent too.

// Something free goes to the first waiter, which usually needs a few milliseconds to take it. After standInPatience it is
// the turn of the others, one session after the other.
const (
	standInPatience = 250 * time.Millisecond
	standInStep     = 30 * time.Millisecond // for each session ahead
)

// Only sessions with few others ahead watch what is free, because an event for each session would make a long queue slow.
// The others look now and then whether their turn is near.
const (
	nearSessions = 16
	farPause     = 100 * time.Millisecond // for each session ahead
	mostAhead    = 500                    // how many waiters a look reads
)

// For a look at the waiters ahead, the store reads the whole queue. In a long one, a waiter first asks whether anything is
// free, and then less and less often.
const (
	longQueue = 100
	longStep  = 5 * time.Millisecond // for each key that was in the queue at the entry
	longPause = 30 * time.Second
)

// deputy lets one of a session's waiters for the same thing stand in at a time.
type deputy struct {
	inUse chan struct{} // has a value while a waiter stands in
	users atomic.Int32  // waiters that stand in or want to
}

// standIn grants the request, which is in the queue behind others, when these are silent. It returns after that, or when
// ctx ends.
func (p *petition) standIn(ctx, callCtx context.Context, others int64) {
	patience := standInPatience
	if others > longQueue {
		patience += time.Duration(others) * longStep
	}
	if !sleep(ctx, patience) { // most waits are shorter
		return
	}
	shared, _ := p.session.deputies.LoadOrStore(p.path, &deputy{inUse: make(chan struct{}, 1)})
	d := shared.(*deputy)
	d.users.Add(1)
	defer func() {
		if d.users.Add(-1) == 0 {
			p.session.deputies.CompareAndDelete(p.path, d)
		}
	}()
	for pause := time.Duration(0); sleep(ctx, pause); {
		select {
		case d.inUse <- struct{}{}:
			if others > longQueue && p.isNothingFree(ctx) {
				patience = max(patience, min(2*patience, longPause))
				pause = patience
			} else {
				pause = p.watchFree(ctx, callCtx)
			}
			<-d.inUse
		case <-ctx.Done():
		}
	}
}

// isNothingFree reports whether the request could not be granted even to the first in the queue.
func (p *petition) isNothingFree(ctx context.Context) bool {
	_, _, err := p.decideAsFirst(ctx)
	return errors.Is(err, ErrLocked)
}

// watchFree looks for silent waiters whenever something becomes free. It returns the time after which to begin again.
func (p *petition) watchFree(ctx, callCtx context.Context) (pause time.Duration) {
	watching, stop := context.WithTimeout(ctx, max(p.session.ttl, standInPatience)) // one ahead may leave without an event
	defer stop()
	from, to := p.arbiter.freed()
	look := func(context.Context) (seen int64, done bool, err error) {
		seen, pause = p.replaceSilent(ctx, callCtx)
		return seen, pause > 0, nil
	}
	_ = p.session.follow(watching, from, look, nil, clientv3.WithRange(to)) // fails only when watching ends
	return cmp.Or(pause, rewatchPause)
}

// replaceSilent grants the request if something is free that nobody ahead takes. It returns the revision that it read
// last, and a pause if the request should not watch now.
func (p *petition) replaceSilent(ctx, callCtx context.Context) (seen int64, pause time.Duration) {
	next := "" // who could have taken something at the previous look
	allAhead := readOldest(p.path, mostAhead, clientv3.WithKeysOnly(), clientv3.WithMaxCreateRev(p.waiting.revision-1))
	isMine := func(kv *mvccpb.KeyValue) bool { return kv.Lease == int64(p.session.lease) }
	for wait := time.Duration(0); sleep(ctx, wait); {
		read, err := p.waiting.read(ctx, append(p.arbiter.reads(), allAhead)...)
		if err != nil {
			return seen, rewatchPause
		}
		seen = read.Header.Revision
		queue := read.Responses[len(read.Responses)-1].GetResponseRange().GetKvs()
		switch mine, sessions := slices.ContainsFunc(queue, isMine), countLeases(queue); {
		case mine && isMine(queue[0]): // this session is first, and alive
			return seen, 0
		case mine: // its older waiter is to stand in
			return seen, rewatchPause
		case sessions > nearSessions:
			return seen, time.Duration(sessions) * farPause
		}
		ahead := p.session.awake(queue)
		g, err := p.arbiter.decide(read.Responses, turn{p.waiting.revision, ahead})
		switch {
		case errors.Is(err, errReadMore):
			wait = 0
			continue
		case err != nil:
			return seen, 0
		case len(ahead) > 0 && string(ahead[0].Key) != next:
			next, wait = string(ahead[0].Key), standInPatience+time.Duration(countLeases(ahead))*standInStep
			continue
		}
		for _, kv := range ahead {
			p.session.silent.Store(kv.Lease, silence{seen, p.session.now() + p.session.ttl})
		}
		if err = p.writeAsWaiter(callCtx, g); p.granted() {
			p.waiting.cancel(ErrUnlocked) // ends the wait
		}
		if p.granted() || err != nil {
			return seen, rewatchPause
		}
		wait = 0
	}
	return seen, rewatchPause
}

func countLeases(kvs []*mvccpb.KeyValue) int {
	leases := map[int64]bool{}
	for _, kv := range kvs {
		leases[kv.Lease] = true
	}
	return len(leases)
}

// silence is what a session remembers of the lease of a silent waiter, for one TTL.
type silence struct {
	revision int64         // of the store when the waiter was found silent
	until    time.Duration // on the session's clock
}

// awake returns the waiters of a queue that may still take their turn. A lease with a newer key than its silence is alive.
func (s *Session) awake(queue []*mvccpb.KeyValue) (waiters []*mvccpb.KeyValue) {
	for _, kv := range queue {
		if was, known := s.silent.Load(kv.Lease); known && (kv.CreateRevision > was.(silence).revision || s.now() > was.(silence).until) {
			s.silent.Delete(kv.Lease)
		}
	}
	for _, kv := range queue {
		isWaiter := !strings.HasSuffix(string(kv.Key), aboutSuffix) && !strings.HasSuffix(string(kv.Key), askSuffix)
		if _, silent := s.silent.Load(kv.Lease); isWaiter && !silent {
			waiters = append(waiters, kv)
		}
	}
	return waiters
}
