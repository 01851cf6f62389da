package recipes

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/slotset"
	"github.com/coordd/coordd/recipes/internal/validity"
)

// ownership is what Hold and Leadership have in common.
type ownership struct {
	entry *entry
	token fence.Token
}

// Context ends when ownership ends, with a *LostError as its cause, and when the owner releases, with ErrUnlocked. A
// paused process sees this late; Valid is exact.
func (o *ownership) Context() context.Context { return validity.NewContext(o.entry.ctx, o) }

// Token identifies this acquisition to resources outside the store. Tokens of later acquisitions are greater.
func (o *ownership) Token() fence.Token { return o.token }

// Key is the holder's key in the store.
func (o *ownership) Key() string { return o.entry.key }

// Guard returns a condition that is true exactly while the store has this hold as the owner. Put it into the If of
// every transaction that only the owner may commit.
func (o *ownership) Guard() clientv3.Cmp { return o.entry.guard() }

// Valid returns nil while ownership lasts, as far as this process knows. It compares clocks and does no I/O. The error
// is a *LostError, or ErrUnlocked after the release.
func (o *ownership) Valid() error {
	if o.entry.ctx.Err() != nil {
		return context.Cause(o.entry.ctx)
	}
	return o.entry.session.Valid()
}

// Remaining returns how long ownership lasts without another renewal, by the local clock; 0 once it has ended.
func (o *ownership) Remaining() time.Duration {
	if o.entry.ctx.Err() != nil {
		return 0
	}
	return o.entry.session.Remaining()
}

// ReleaseAsked is closed when another client asks the owner to release: see Session.AskToRelease. The owner decides
// whether to release. Nobody can ask an owner whose only key is in etcd's layout.
func (o *ownership) ReleaseAsked() <-chan struct{} { return o.entry.asked }

// Asker returns who last asked for the release, and why; nil before ReleaseAsked is closed.
func (o *ownership) Asker() *Holder { return o.entry.asker.Load() }

// Verify asks the store, linearizably, whether this hold was the owner at a moment during the call. The error is a
// *LostError if it was not, ErrUnlocked after the release, and another error if the store did not answer before ctx
// ended.
func (o *ownership) Verify(ctx context.Context) error {
	if err := o.Valid(); err != nil {
		return err
	}
	ctx, stop := contexts.Merge(ctx, o.entry.ctx)
	defer stop()
	if _, err := o.entry.read(ctx); err != nil {
		return fmt.Errorf("recipes: verify %s: %w", o.entry.path, err)
	}
	return nil
}

// Hold is for working under a lock: it is one acquisition, from its grant to its release. Stop the work when its Context ends,
// put its Guard into transactions in the same store, and send its Token to resources outside. It is safe for concurrent use.
type Hold struct {
	ownership
	mode    fence.Mode
	granted int64       // revision of the grant
	slots   slotset.Set // of a semaphore
	lock    *lock       // of a hold that Lock or RLock has returned
	warning error       // for Notify
	header  *pb.ResponseHeader
	remove  removeFunc // called by Unlock, by default entry.remove

	release  sync.Mutex // held during Unlock; guards the rest
	released bool       // the store has confirmed Unlock, with result
	result   error
	removing bool // the session continues the removal in the background
}

// newHold returns the hold of an entry that has become the owner. warning is for Notify.
func newHold(e *entry, mode fence.Mode, granted int64, warning error) *Hold {
	h := &Hold{ownership: ownership{entry: e}, mode: mode, granted: granted, warning: warning}
	h.header, h.remove = e.lastHeader.Load(), e.remove
	h.token = h.slotToken("")
	if e.call == nil || !e.call.reportsHold {
		e.notifyHolding(warning)
	}
	return h
}

// newSlotHold returns the hold of a semaphore, with the slots in e's value. Its token is the token of its lowest slot.
func newSlotHold(e *entry, warning error) (*Hold, error) {
	taken, err := slotset.OfHolder(e.value)
	if err != nil {
		return nil, fmt.Errorf("holder %s: %w", e.key, err)
	}
	h := newHold(e, fence.Exclusive, e.revision, warning)
	h.slots = taken
	h.token = h.slotToken(strconv.FormatInt(taken.Min(), 10))
	return h, nil
}

// Tokens yields Token or, for a semaphore, one token for each slot held. A resource that limits the total weight must
// compare all of them.
func (h *Hold) Tokens() iter.Seq[fence.Token] {
	return func(yield func(fence.Token) bool) {
		if h.slots == nil {
			yield(h.token)
			return
		}
		for slot := range h.slots.All() {
			if !yield(h.slotToken(strconv.FormatInt(slot, 10))) {
				return
			}
		}
	}
}

func (h *Hold) slotToken(slot string) fence.Token {
	e := h.entry
	token, err := fence.New(fence.Fields{
		Cluster: h.header.GetClusterId(), Epoch: e.session.epoch.Number, Mode: h.mode, Resource: e.path,
		Revision: h.granted, Slot: slot, Key: strings.TrimPrefix(e.key[len(e.path):], "/"),
	})
	if err != nil {
		panic("recipes: no token for what was granted: " + err.Error())
	}
	return token
}

// Header is for coordd's own programs. It is the header of the reply that granted ownership. Do not modify it.
func (h *Hold) Header() *pb.ResponseHeader { return h.header }

// end ends the hold but keeps its keys, for another hold to take over. If the hold had already ended, the error says
// why.
func (h *Hold) end() error {
	h.release.Lock()
	defer h.release.Unlock()
	if err := h.Valid(); err != nil {
		return err
	}
	h.entry.cancel(ErrUnlocked)
	h.released = true
	return nil
}

// Unlock releases the lock. The hold is over from the call on, whatever Unlock returns. nil means that the next waiter
// has the lock. A *LostError means that ownership had ended before. Any other error means that the store did not
// confirm before ctx ended; the session keeps trying, and the caller may call again. Calls after a confirmed one return
// its result; concurrent calls wait for each other. Call Unlock after a loss too: some keys may remain, such as the
// lock delay if only the main key was deleted. They keep others out until Unlock is called or the session ends.
func (h *Hold) Unlock(ctx context.Context) error {
	e := h.entry
	e.cancel(ErrUnlocked)
	if e.watch != nil {
		e.watch.Stop() // most holds end before their watch begins, and then no goroutine wakes up for them
	}
	h.release.Lock()
	defer h.release.Unlock()
	if h.released {
		return h.result
	}
	ctx, stop := contexts.Merge(ctx, e.session.ctx)
	defer stop()
	inFlight, leave := e.removalBound()
	defer leave()
	var held bool
	err := e.session.store.repeatWithin(ctx, inFlight, func(ctx context.Context) (err error) {
		held, err = h.remove(ctx)
		return err
	})
	switch why := context.Cause(e.ctx); {
	case err == nil && errors.Is(why, ErrLost): // held may be a guess
		err = why
	case err == nil && !held:
		err = e.lost()
	case err != nil && !errors.Is(err, ErrLost):
		h.removeLater(h.remove)
		return fmt.Errorf("recipes: unlock %s is not confirmed: %w", e.path, err)
	}
	h.released, h.result = true, err
	if e.mayReturn() {
		h.removeLater(e.remove)
	}
	return h.result
}

// finish releases a hold whose work has returned, even if ctx has ended. lost is why ownership ended before that.
func (h *Hold) finish(ctx context.Context) (lost, unconfirmed error) {
	ctx, cancel := contexts.ForRelease(ctx)
	defer cancel()
	return h.finishWithin(ctx)
}

// finishWithin is finish that waits for the store only until ctx ends.
func (h *Hold) finishWithin(ctx context.Context) (lost, unconfirmed error) {
	lost = h.Valid()
	switch err := h.Unlock(ctx); {
	case lost != nil:
		return lost, nil
	case errors.Is(err, ErrSessionExpired): // while Unlock waited, so the work had the hold to its end
		return nil, fmt.Errorf("recipes: unlock %s is not confirmed: %w", h.entry.path, ErrSessionExpired)
	case errors.Is(err, ErrLost):
		return err, nil
	default:
		return nil, err
	}
}

// leftNothing reports whether the store has confirmed the release of an intact hold, and needed no tombstone for it.
func (h *Hold) leftNothing() bool {
	h.release.Lock()
	defer h.release.Unlock()
	return h.released && h.result == nil && !h.entry.ambiguous()
}

// removeLater continues the removal in the background. An attached session leaves that to its caller.
func (h *Hold) removeLater(remove removeFunc) {
	if e := h.entry; !e.session.kind.servesOneCall() && !h.removing {
		h.removing = e.session.tasks.Go(func() { e.keepRemoving(remove, func() {}) })
	}
}
