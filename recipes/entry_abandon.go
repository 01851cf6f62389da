package recipes

import (
	"bytes"
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/internal/watch"
	"github.com/coordd/coordd/recipes/retry"
)

// abandonTimeout bounds how long abandon keeps its caller waiting for the removal. A store that answers removes the entry
// within this time, and a caller whose deadline has passed does not wait much longer for one that hangs.
const abandonTimeout = 100 * time.Millisecond

// giveUp ends an acquisition that has failed with err, and returns the error for its caller. A key that the waiter has
// only joined stays.
func (w *waiter) giveUp(ctx context.Context, err error) error {
	err = w.notifyFailure(ctx, w.session.now()-w.started, w.waits, err)
	w.cancel(ErrUnlocked)
	if !w.joined {
		w.abandon()
	}
	return err
}

// abandon gives up the attempt and removes its entry. After abandonTimeout the removal continues in the background. The
// end of the session removes the entry too, unless the lease belongs to another program.
func (e *entry) abandon() {
	e.cancel(ErrUnlocked)
	if !e.mayExist() || e.session.kind.sharesAttempts() {
		return
	}

	tried, tell := context.WithTimeout(context.WithoutCancel(e.session.ctx), abandonTimeout)
	defer tell()
	if e.session.kind.servesOneCall() {
		if e.revision != 0 { // else the lease's next attempt joins a remaining key
			_, _ = e.remove(tried)
		}
		return
	}

	e.session.tasks.Go(func() {
		defer tell()
		if !e.tryRemove() {
			e.keepRemoving(e.remove, tell)
		}
	})
	select {
	case <-tried.Done():
	case <-e.session.ctx.Done():
	}
}

// tryRemove removes e if its only creation was applied. Otherwise it waits for the reply to the creation, if one can still
// come. gone reports that the entry does not exist and cannot come back. tryRemove removes before it waits, because a
// store that reports turns answers the creation only when e is first.
func (e *entry) tryRemove() (gone bool) {
	sent := e.creating
	if sent != nil {
		defer sent.end()
	}
	if e.unanswered != 1 || e.revision != 0 || e.named {
		return false
	}

	there := txn.Exists(e.key)
	period := e.session.ttl / 3
	for waited := time.Duration(0); waited < maxCheckInterval; waited += period {
		removed, err := txn.Applied(e.session.store.commit(e.session.ctx, txn.When(there, e.deletes()...)))
		if removed || sent == nil {
			return removed
		}
		if err != nil && !txn.IsDenied(err) { // a denial probably awaits the creation too
			return false
		}

		select {
		case <-sent.answered:
			e.answered(sent.err)
			if sent.err == nil && sent.reply.Succeeded {
				e.revision = sent.reply.Header.Revision
			}
			return !e.mayExist()
		case <-time.After(period): // the creation may be applied by now
		case <-e.session.ctx.Done():
			return false
		}
	}
	return false
}

// keepRemoving removes e, which would otherwise block the queue as long as the session lives. It repeats that, more and
// more rarely, until the store confirms that e is gone or was never there. If e may return, it goes on until the session
// ends. It calls tried after the first try.
func (e *entry) keepRemoving(remove removeFunc, tried func()) {
	inFlight, leave := e.removalBound()
	defer leave()

	for backoff := watch.RetryDelay; ; backoff = min(2*backoff, e.session.ttl/3) {
		err := e.session.store.tryWithin(e.session.ctx, inFlight, func(ctx context.Context) error {
			_, err := remove(ctx)
			return err
		})
		gone := e.isGone(err)
		tried()

		if gone || !retry.Sleep(e.session.ctx, backoff) {
			return
		}
	}
}

// isGone reports whether e needs no further removal after one that has ended with err.
func (e *entry) isGone(err error) bool {
	if txn.IsDenied(err) {
		return e.wasDenied()
	}
	return err == nil && !e.mayReturn()
}

// wasDenied reports whether the store has also denied the creation of an entry that the user may not remove. That is
// the rule, because both requests have the same keys: the first try of a lock includes a key in etcd's layout, which few
// users may write. But permissions can change, so the keys of the lease decide. Before that, the tombstone stops a creation
// that is still on its way.
func (e *entry) wasDenied() bool {
	if e.revision != 0 {
		return false
	}

	s, exists := e.session, false
	err := s.store.try(s.ctx, func(ctx context.Context) error {
		if e.needsTombstone() {
			bury := txn.Txn{Then: []clientv3.Op{s.put(e.tombstone(), "")}, Urgent: true}
			if _, _, err := s.store.send(coordv1.WithReserve(ctx), bury); err != nil && !txn.IsDenied(err) {
				return err
			}
		}

		lease, err := s.leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: int64(s.lease), Keys: true})
		isOwn := func(key []byte) bool { return bytes.HasSuffix(key, []byte(e.key)) } // a namespace adds a prefix
		exists = slices.ContainsFunc(lease.GetKeys(), isOwn)
		return err
	})
	return err == nil && !exists
}

// mayReturn reports whether a creation that is still on its way can restore the key after its removal.
func (e *entry) mayReturn() bool {
	if e.noTombstone.Load() {
		return true
	}
	return e.unanswered > 0 && e.tombstone() == ""
}
