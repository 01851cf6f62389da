package seeded

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// hold is a hold that a program was given: of a lock, of slots of a semaphore, of a leadership or of a queue's item.
type hold struct {
	*recipes.Hold
	lease  clientv3.LeaseID // NoLease if its key was gone before the program had the hold
	key    keyID
	slots  []string // what it holds, by names that are the same in all layouts
	shared bool
	stands bool // its guard passes in the true store; once false, it stays so
}

// marks are the revisions of the highest tokens of a slot.
type marks struct{ exclusive, all int64 }

// granted shows a hold to the checkers. That is a step.
func (wk *worker) granted(given *recipes.Hold) *hold {
	guard := given.Guard()
	h := &hold{
		Hold: given, key: keyID{given.Key(), guard.GetCompare().GetCreateRevision()},
		shared: given.Token().Fields().Mode == fence.Shared, stands: wk.store.passes(guard),
		lease: clientv3.LeaseID(wk.store.Now[given.Key()].GetLease()),
	}
	for token := range given.Tokens() {
		h.slots = append(h.slots, path.Base(token.Fields().Resource)+"/"+token.Fields().Slot)
	}
	wk.logf("%s holds %s", wk.name, h)
	wk.holds = append(wk.holds, h)
	wk.step()
	wk.checkToken(h)
	return h
}

func (h *hold) String() string { return h.Token().String() }

func (h *hold) excludes(other *hold) bool {
	return !(h.shared && other.shared) && slices.ContainsFunc(h.slots, func(slot string) bool { return slices.Contains(other.slots, slot) })
}

// isHeld reports whether anything is held in the true store.
func (w *world) isHeld() bool {
	return slices.ContainsFunc(w.holds, func(h *hold) bool { return h.stands })
}

// isTrusted reports whether the program may act on the hold. It cannot know at once what the operator has done.
func (w *world) isTrusted(h *hold) bool { return h.Valid() == nil && !w.store.removed[h.key] }

// checkHolds checks exclusion, and that programs and the store agree on who holds.
func (w *world) checkHolds() {
	for i, h := range w.holds {
		h.stands = h.stands && w.store.passes(h.Guard())
		for _, earlier := range w.holds[:i] {
			switch {
			case !h.excludes(earlier):
			case h.stands && earlier.stands:
				w.fail("two holders: the guards of %s and %s both pass", earlier, h)
			case w.isTrusted(h) && w.isTrusted(earlier):
				w.fail("two holders: %s and %s are both valid", earlier, h)
			}
		}
	}
	for _, h := range w.holds {
		w.checkBelief(h, h.Valid())
	}
	w.holds = slices.DeleteFunc(w.holds, func(h *hold) bool { return !h.stands && h.Valid() != nil })
}

// checkBelief compares the result of Valid with the true store.
func (w *world) checkBelief(h *hold, valid error) {
	switch {
	case valid == nil && !h.stands && !w.store.removed[h.key]:
		w.fail("%s is valid, but its guard fails", h)
	case errors.Is(valid, recipes.ErrKeyDeleted) && h.stands:
		w.fail("false loss: the guard of %s passes, but %v", h, valid)
	}
}

// checkToken checks that a resource would admit the token of a present holder, whichever tokens it has seen.
func (w *world) checkToken(h *hold) {
	revision := h.Token().Revision()
	for _, slot := range h.slots {
		m := w.marks[slot]
		if h.stands && (revision < m.exclusive || !h.shared && revision <= m.all) {
			w.fail("tokens out of order: %s comes after %+v", h, m)
		}
		if m.all = max(m.all, revision); !h.shared {
			m.exclusive = max(m.exclusive, revision)
		}
		w.marks[slot] = m
	}
}

// use keeps a hold for a while, and asks the store about it.
func (wk *worker) use(h *hold) {
	for range 1 + wk.IntN(2) {
		wk.sleep(h.Context(), wk.upTo(pick(wk.random, time.Millisecond, 100*time.Millisecond, time.Second)))
		wk.step()
		if wk.oneIn(12) {
			wk.breakPlace(h.key)
		}
		switch wk.IntN(4) {
		case 0, 1:
			stood := h.stands
			wk.checkVerify(h, stood, wk.do("Verify", h.Verify))
		case 2:
			wk.askStanding(h)
		case 3:
			wk.awaitLoss(h)
		}
	}
}

// awaitLoss waits until the program hears that the operator has taken the hold away, if that has happened.
func (wk *worker) awaitLoss(h *hold) {
	if wk.store.removed[h.key] {
		_ = wk.do("hears of its loss", func(ctx context.Context) error {
			select {
			case <-h.Context().Done():
			case <-ctx.Done():
			}
			return nil
		})
	}
}

// checkVerify checks the result of Verify. stood is h.stands before the call.
func (w *world) checkVerify(h *hold, stood bool, err error) {
	switch {
	case err == nil && !stood:
		w.fail("Verify confirmed %s, which had ended before the call", h)
	case errors.Is(err, recipes.ErrKeyDeleted) && h.stands:
		w.fail("Verify denied %s, whose guard passes", h)
	}
}

// askStanding asks about a token, as a resource would. There are no claims for queues and for etcd's layout.
func (wk *worker) askStanding(h *hold) {
	if !strings.HasPrefix(h.Key(), "/") || strings.HasPrefix(h.Key(), recipes.DefaultQueuePrefix) {
		return
	}
	claim, err := recipes.NewRemoteHold(wk.client, h.Token(), "")
	if err != nil {
		wk.fail("no claim for %s: %v", h, err)
		return
	}
	stood, standing := h.stands, recipes.Stale
	err = wk.tryOnce(func(ctx context.Context) (err error) {
		standing, _, err = claim.Standing(ctx)
		return err
	})
	if err == nil {
		wk.checkStanding(h, stood, standing)
	}
}

func (w *world) checkStanding(h *hold, stood bool, standing recipes.Standing) {
	if current := standing == recipes.Current; current != stood && current != h.stands {
		w.fail("the standing of %s is %d, but its guard says %t", h, standing, h.stands)
	}
}

// release ends a hold by Unlock, Resign, Ack or Transfer.
func (wk *worker) release(h *hold, what string, f func(context.Context) error, answers ...error) error {
	err := wk.do(what, f, answers...)
	wk.checkRelease(h, err)
	if wk.oneIn(4) {
		wk.askStanding(h)
	}
	return err
}

func (w *world) checkRelease(h *hold, err error) {
	if err == nil && h.stands {
		w.fail("%s was released, but its guard passes", h)
	}
}
