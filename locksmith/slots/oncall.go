package slots

import (
	"context"
	cryptorand "crypto/rand"
	"math/rand/v2"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/recipes/connection"
	"github.com/coordd/coordd/recipes/retry"
)

// This file decides how a [Waiter], a machine in the queue, learns that it should ask for its slot again.
//
// In a short queue, or without a monitor, a waiter watches the whole group, and asks after each release. In a long queue that would
// make every release cost one request for each waiter. So there a waiter is "on call": it watches only its own key in the queue,
// and the monitor "calls" it by writing that key when its turn has come (call.go). A call only saves reads: the waiter must still
// ask, and the same rules answer.

// farPoll is how often a waiter on call confirms that it has missed no call.
const farPoll = time.Minute

// queueEntry is the key of a waiter on call, as the waiter has last seen it.
type queueEntry struct {
	key       string
	revision  int64     // of the store at that read
	modified  int64     // mod revision of the key. A call changes it
	confirmed time.Time // when the waiter last knew that there was no call
}

// wakeup is the running watch of a waiter.
type wakeup struct {
	entry   *queueEntry // the key that is watched; nil if the whole group is
	changed <-chan error
	ended   <-chan struct{}
	stop    func()

	// The remaining fields serve only the watch of an entry: see watchKeepsUp.
	stream   context.Context
	progress atomic.Int64 // the revision that the member which serves the watch is known to have
	expected int64        // the revision that this member must have reached at the next comparison
	mustAsk  bool         // the next call of watchKeepsUp asks the member for its progress
}

// IsOnCall reports whether the machine waits in a long queue until the monitor calls it.
func (w *Waiter) IsOnCall() bool { return w.onCall != nil }

// QueueLength returns how many machines were in the queue when the waiter last looked.
func (w *Waiter) QueueLength() int { return w.queueLength }

// Why returns what to tell people, given the reason of the last refusal. A machine on call will not ask again for a long
// time, so that reason would soon be wrong.
func (w *Waiter) Why(refused reason.Reason) reason.Reason {
	if w.IsOnCall() {
		return reason.Reason{Code: reason.LongQueue, Subject: w.Group.group}
	}
	return refused
}

// Watch is [Group.Watch] for a waiter. On call, it sends only when the machine's turn has come. Call it again after each
// Acquire, and use the channel that it returns then. The watch ends with ctx, or with Unwatch.
func (w *Waiter) Watch(ctx context.Context) <-chan error {
	if w.wakeup != nil && w.wakeup.entry == w.onCall {
		return w.wakeup.changed
	}
	w.Unwatch()

	ctx, stop := context.WithCancel(ctx)
	w.wakeup = &wakeup{entry: w.onCall, ended: ctx.Done(), stop: stop}
	if w.IsOnCall() {
		w.wakeup.changed = w.Group.watchEntry(ctx, w.wakeup)
	} else {
		w.wakeup.changed = w.Group.Watch(ctx)
	}
	return w.wakeup.changed
}

// Unwatch ends the watch, if there is one.
func (w *Waiter) Unwatch() {
	if w.wakeup != nil {
		w.wakeup.stop()
	}
	w.wakeup = nil
}

// watchEntry watches the key of a waiter on call. When the monitor has called, the key is gone or the watch has failed, it stops w
// and then sends nil once.
func (g *Group) watchEntry(ctx context.Context, w *wakeup) <-chan error {
	changed, key, revision := make(chan error, 1), w.entry.key, w.entry.revision
	// A random name gives the watch a stream of its own, so it does not stay with the member of an earlier watch.
	w.stream = connection.WithWatchStream(ctx, cryptorand.Text())
	w.progress.Store(revision)

	go func() {
		for resp := range g.client.Watch(w.stream, key, clientv3.WithRev(revision+1)) {
			if resp.IsProgressNotify() {
				w.progress.Store(max(revision, resp.Header.Revision))
			}
			if len(resp.Events) > 0 {
				break
			}
			if resp.Err() != nil { // all waiters may get this error at once, so a random delay spreads their next requests
				retry.Sleep(ctx, rand.N(rewatchDelay))
			}
		}
		w.stop()
		changed <- nil
	}()
	return changed
}

// awaitsCall reports whether the waiter is on call, and its watch has no news.
func (w *Waiter) awaitsCall() bool {
	if !w.IsOnCall() || w.wakeup == nil {
		return false
	}

	select {
	case <-w.wakeup.ended:
		return false
	default:
		return w.wakeup.entry == w.onCall
	}
}

// Snooze reports whether the waiter can skip Acquire for now, because it is on call and has not been called. Once a minute it
// confirms that it has missed no call, that a monitor still makes calls, and that its watch would deliver one. want is what the
// machine would pass to Acquire.
func (w *Waiter) Snooze(ctx context.Context, want Request, now time.Time) bool {
	if !w.awaitsCall() || !w.hasSession() {
		return false
	}
	if now.Sub(w.onCall.confirmed).Abs() < farPoll {
		return true
	}
	if w.isQueuedOtherwise(w.withKernel(want)) { // the request has changed, so Acquire must rewrite the entry in the queue
		return false
	}

	entry := w.lookAtQueue(ctx, want, now)
	if entry == nil || w.queueLength <= shortQueue {
		return false
	}
	if entry.modified != w.onCall.modified || !w.watchKeepsUp(ctx, entry.revision) {
		return false
	}
	w.onCall.confirmed = now
	return true
}

// watchKeepsUp reports whether the member that serves the watch keeps up with the store. A member that is behind would delay the
// call, and with it the whole queue. The check is spread over successive invocations, which alternate: one notes the store's
// revision, the next asks the member for its progress, and the one after that compares the two and notes a new revision.
func (w *Waiter) watchKeepsUp(ctx context.Context, revision int64) bool {
	u := w.wakeup
	if u.mustAsk {
		u.mustAsk = false
		defer context.AfterFunc(ctx, u.stop)() // the request uses the watch's context, so only stopping the watch can cancel it
		return w.Group.client.RequestProgress(u.stream) == nil
	}

	keepsUp := u.progress.Load() >= u.expected
	u.expected, u.mustAsk = revision, true
	return keepsUp
}

// chooseWait puts the waiter on call if a monitor makes calls and the queue is long. A waiter that is on call stays so here, even
// if the queue has become short.
func (w *Waiter) chooseWait(ctx context.Context, want Request, now time.Time) {
	entry := w.lookAtQueue(ctx, want, now)
	if w.IsOnCall() || w.queueLength > shortQueue {
		w.onCall = entry
	}
}

// lookAtQueue updates queueLength, and returns the machine's own entry if a monitor makes calls. Otherwise, and after an error, it
// returns nil: then the machine asks for a slot without waiting for a call.
func (w *Waiter) lookAtQueue(ctx context.Context, want Request, now time.Time) *queueEntry {
	g, key := w.Group, w.Group.queueKey(want)
	reads := []clientv3.Op{
		g.count(queues), clientv3.OpGet(key, clientv3.WithKeysOnly()), clientv3.OpGet(g.prefix+callsKey, clientv3.WithCountOnly()),
		clientv3.OpGet(g.standingKey()),
	}
	if want.followsCanaries() {
		reads = append(reads, clientv3.OpGet(g.sibling(want.Home).standingKey()))
	}
	found, revision, err := g.begin(ctx, "look at the queue").read(reads...)
	if err != nil {
		return nil
	}
	w.queueLength = int(found[0].Count)

	// The [skewCorrector] dates a canary's return by the read that first shows it, if the canary's clock is wrong. Show it the
	// returns at each look, or the soak would begin only when this machine is called.
	standings := newSnapshot(revision).add(g.prefix, found[3:]...)
	g.skew.noteReturns(standings.group(g.group), now)
	if want.followsCanaries() {
		g.homeSkew.noteReturns(standings.group(want.Home), now)
	}

	own, isCalling := first(found[1]), found[2].Count > 0
	if own == nil || !isCalling {
		return nil
	}
	return &queueEntry{key: key, revision: revision, modified: own.ModRevision, confirmed: now}
}
