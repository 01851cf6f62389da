package recipes

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/txn"
	"github.com/coordd/coordd/recipes/internal/watch"
)

// waitMode says what an acquisition does if it cannot be granted at once.
type waitMode int

const (
	mayWait waitMode = iota // it waits in the queue
	tryOnly                 // it returns ErrLocked
)

// waiter is an entry on its way through a queue, until it is first.
type waiter struct {
	*entry
	queue  waitQueue
	when   []clientv3.Cmp // conditions for entering
	puts   []clientv3.Op  // of all its keys; one transaction applies them, so the keys have the same create revision
	joined bool           // an attached session found the key of its lease in the queue
	waits  bool           // whether Notify was told so

	// For a guessed layout: see layout_guess.go.
	isGuess    bool
	deniedKey  string     // if it is not "", w may enter only if its user may not write this key
	otherKinds *kindQuery // if it is not nil, the creation includes its reads
}

// enter puts a lock's waiter into its queue, and returns the entry directly ahead. Call settle next.
func (w *waiter) enter(ctx context.Context, how waitMode) (*predecessor, error) {
	commit := w.committer(w.deniedKey)
	if w.takesFastPath(how) {
		if isFirst, err := w.enterIfUnused(ctx, commit); isFirst || err != nil {
			return nil, err
		}
	}

	if how == mayWait && w.deniedKey == "" && w.mayWaitInCreation() {
		commit = w.untilTurn
	}
	return w.enqueue(ctx, how, commit)
}

// takesFastPath reports whether the fast path is worth the commit that it wastes if the lock is in use.
func (w *waiter) takesFastPath(how waitMode) bool {
	if w.revision != 0 { // find has seen it in the queue
		return false
	}

	// The ordinary path enters with one request too, which is all that a session needs for its first lock. But a try must read first.
	isSimpleTry := how == tryOnly && w.queue.isPlain()
	return (w.isGuess || isSimpleTry) && w.isLikelyUnused()
}

// enqueue enters the queue and returns the entry directly ahead, nil if there is none. A try enters only an empty queue, and
// returns ErrLocked otherwise.
func (w *waiter) enqueue(ctx context.Context, how waitMode, commit committer) (*predecessor, error) {
	ahead, err := w.findOrCreate(ctx, how, commit)
	if ahead != nil && how == tryOnly {
		return nil, ErrLocked // a named attempt waits already, or a key in etcd's layout came after the read of conditionsOfTry
	}
	return ahead, err
}

// findOrCreate returns the entry directly ahead once w has its keys.
func (w *waiter) findOrCreate(ctx context.Context, how waitMode, commit committer) (_ *predecessor, err error) {
	if w.revision != 0 { // find has seen it in the queue
		return w.ahead(ctx)
	}

	for {
		t := txn.Txn{If: w.when, Then: slices.Concat(w.queue.reads(w.entry), w.puts, w.otherKinds.ops())}
		if how == tryOnly {
			if t.If, err = w.conditionsOfTry(ctx); err != nil {
				return nil, err
			}
		}

		created, err := w.create(ctx, t, commit)
		if err != nil {
			return nil, err
		}
		if w.revision != 0 {
			w.otherKinds.takeAnswers(created.TxnResponse)
			return w.aheadAtEntry(ctx, created)
		}

		if err := w.prepareRetry(ctx, how); err != nil {
			return nil, err
		}
	}
}

// conditionsOfTry returns ErrLocked if the queue is not empty. Otherwise it returns conditions under which a try enters. Only
// ahead proves afterwards that it is first: no condition covers etcd's queue, because that range also has data, and the
// condition would never hold while somebody keeps writing there.
func (w *waiter) conditionsOfTry(ctx context.Context) ([]clientv3.Cmp, error) {
	resp, err := w.session.store.read(ctx, w.queue.reads(w.entry)...)
	if err != nil {
		return nil, err
	}
	ahead, err := w.queue.ahead(ctx, w.entry, resp)
	if err != nil {
		return nil, err
	}
	if ahead != nil {
		return nil, ErrLocked
	}

	own := w.queue.ownPrefix()
	if own == "" {
		return nil, nil
	}
	return []clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(own).WithPrefix(), "<", resp.Header.Revision+1)}, nil
}

// prepareRetry follows a creation whose conditions have not held. It returns nil if another one may succeed.
func (w *waiter) prepareRetry(ctx context.Context, how waitMode) error {
	switch {
	case how == tryOnly: // another entry came after the read of conditionsOfTry
		return nil
	case w.session.kind.hasOneAttempt() && w.hasSecondKey():
		// An earlier hold of this lease lost only its key in etcd's layout. Delete its other key.
		_, err := w.session.store.commit(ctx, txn.When(txn.Absent(w.key), txn.DeletePrefixes(w.ownKey())...))
		return err
	}
	return w.lost()
}

// aheadAtEntry returns the entry that w waits for when it has entered the queue. It uses what the creation has read.
func (w *waiter) aheadAtEntry(ctx context.Context, created reply) (*predecessor, error) {
	switch {
	case !created.Succeeded: // the key was there
		w.joined = w.session.kind.hasOneAttempt()
		return w.ahead(ctx)
	case created.turn != nil:
		w.lastHeader.Store(created.turn)
		return nil, nil
	}

	ahead, err := w.queue.ahead(ctx, w.entry, created.TxnResponse)
	if ahead != nil {
		ahead.queued = w.queue.length(w.entry, created.TxnResponse)
	}
	return ahead, err
}

// ahead reads which entry w waits for. If w has left the queue, the error is a *LostError.
func (w *waiter) ahead(ctx context.Context) (*predecessor, error) {
	resp, err := w.read(ctx, w.queue.reads(w.entry)...)
	if err != nil {
		return nil, err
	}
	return w.queue.ahead(ctx, w.entry, resp)
}

// settle returns when w is first. ahead and err are the results of enter. After an error, it abandons w. ctx ends with callCtx,
// the caller's context, and with the session. If w must wait, it also ends with w.
func (w *waiter) settle(ctx, callCtx context.Context, ahead *predecessor, err error) error {
	if err == nil || errors.Is(err, ErrLocked) {
		w.warn(ctx, w.otherKinds, 0)
	}
	if err == nil {
		err = w.becomeFirst(ctx, ahead)
	}
	if err != nil {
		return w.failed(w.giveUp(callCtx, err))
	}
	return nil
}

// becomeFirst waits for the entry ahead, if there is one, and then begins to watch w's own keys.
func (w *waiter) becomeFirst(ctx context.Context, ahead *predecessor) error {
	if ahead != nil {
		w.notifyWaiting()
		if err := w.wait(ctx, ahead); err != nil {
			return err
		}
	}
	if !w.session.kind.servesOneCall() {
		w.watchOwn(w.revision, ownWatchDelay)
	}

	// The session may have ended, or the caller given up, while the last answer was on its way.
	if err := w.session.Valid(); err != nil {
		return err
	}
	return context.Cause(ctx)
}

// wait returns nil when w is first in the queue. It watches only the entry directly ahead, so a release wakes one
// waiter.
func (w *waiter) wait(ctx context.Context, ahead *predecessor) (err error) {
	switch {
	case w.hasTurns():
		if turn := w.awaitTurn(ctx); turn != nil {
			w.lastHeader.Store(turn)
			return nil
		}
		ahead, err = w.ahead(ctx)
	case w.usesTurnAsHint(ahead):
		w.awaitTurn(ctx)
		ahead, err = w.ahead(ctx)
	}

	for ahead != nil && err == nil {
		if err := w.awaitGone(ctx, *ahead); err != nil {
			return err
		}
		ahead, err = w.ahead(ctx)
	}
	return err
}

// awaitGone waits until p may be gone. That is a hint: the caller must read again.
func (w *waiter) awaitGone(ctx context.Context, p predecessor) error {
	from, to := w.planWatches(p)
	opts, coordd := []clientv3.OpOption{clientv3.WithRange(to), clientv3.WithFilterPut()}, w.session.store.isCoordd.Load()
	if coordd {
		opts = append(opts, clientv3.WithRev(p.seen+1))
	}
	for resp := range w.session.watches.Await(ctx, from, opts...) {
		// If the revisions are equal, p existed when the watch began.
		beganAtPresent := !coordd && resp.Created && resp.Err() == nil
		if beganAtPresent && resp.Header.Revision != p.seen {
			now, err := w.read(ctx, clientv3.OpGet(p.key, clientv3.WithKeysOnly()))
			if err != nil || txn.Key(now, 0).GetCreateRevision() != p.revision {
				return err
			}
		}
		if news := watch.After(p.seen, resp.Events); watch.Mentions(news, p.key) || watch.Mentions(news, w.key) {
			return nil
		}
	}
	return txn.Pause(ctx, w.session.client, watch.RetryDelay)
}

const (
	shortQueue    = 32              // bounds how many unrelated keys a waiter watches
	maxWatchDelay = 5 * time.Second // bounds how late a waiter in a longer queue watches its own key
)

// planWatches returns the range in which to watch p, and sees to it that w's own key is watched.
// If possible, it covers w's key too, so that the events of both
// arrive in order: the time begins each attempt's name, so few keys are between the two, and never more than the queue
// had. Otherwise to is "", and w's key gets a watch of its own. In a long queue that would double the cost of waiting, so
// the longer the queue, the later it begins. The waiter sees the loss of its position at the latest when p is gone.
func (w *waiter) planWatches(p predecessor) (from, to string) {
	isSortedByTime := w.key == w.ownKey() // in etcd's layout, a key begins with its lease
	isInSameDir := strings.HasPrefix(p.key, strings.TrimSuffix(w.key, w.attempt()))
	switch {
	case p.queued > shortQueue:
		w.watchOwn(0, min(time.Duration(p.queued)*ownWatchDelay, maxWatchDelay))
	case p.queued == 0 || !isSortedByTime || !isInSameDir:
		w.watchOwn(w.revision, ownWatchDelay)
	default:
		return min(p.key, w.key), max(p.key, w.key) + "\x00"
	}
	return p.key, ""
}
