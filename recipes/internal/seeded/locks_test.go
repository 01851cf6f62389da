package seeded

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strconv"
	"time"

	"github.com/coordd/coordd/recipes"
)

// acquirer is Lock or one of its kind.
type acquirer func(context.Context) (*recipes.Hold, error)

// acquire waits for a hold, or in some rounds only tries. It returns nil if it got none.
func (wk *worker) acquire(wait, try acquirer) *hold {
	var given *recipes.Hold
	by := func(take acquirer) func(context.Context) error {
		return func(ctx context.Context) (err error) {
			given, err = take(ctx)
			return err
		}
	}
	var err error
	if wk.oneIn(5) {
		err = wk.do("tries to acquire", by(try), recipes.ErrLocked)
	} else {
		err = wk.wait("acquires", wk.isHeld, by(wait))
	}
	if err != nil {
		return nil
	}
	return wk.granted(given)
}

// mutexes lock one name, each time with one of these options. All of them must exclude each other.
type mutexes []recipes.MutexOptions

func (layouts mutexes) round(wk *worker) {
	options := pick(wk.random, layouts...)
	m := recipes.NewMutex(wk.session.Session, "it", &options)
	if h := wk.acquire(m.Lock, m.TryLock); h != nil {
		wk.use(h)
		_ = wk.release(h, "Unlock", h.Unlock)
	}
}

// relock lets the first program unlock a mutex and lock it again, until it has done both without a lagging member. The
// others ask for the lock just then, and the first keeps it for longer than a member lags.
type relock struct{ again int } // how often that has happened

func (r *relock) round(wk *worker) {
	m := recipes.NewMutex(wk.session.Session, "it", nil)
	if before := r.again; !wk.first && !wk.await(wk.ctx, func() bool { return r.again > before }) {
		return
	}
	var unlocked time.Time
	for h := wk.acquire(m.Lock, m.TryLock); h != nil; h = wk.acquire(m.Lock, m.TryLock) {
		quick := time.Since(unlocked) < longestLag/4
		if quick {
			r.again++
			wk.changed.Broadcast()
			wk.sleep(h.Context(), longestLag)
			wk.step()
		}
		unlocked = time.Now()
		_ = wk.release(h, "Unlock", h.Unlock)
		if quick || !wk.first {
			return
		}
	}
}

// rwMutex reads, writes, and changes between the two.
type rwMutex struct{}

func (rwMutex) round(wk *worker) {
	m := recipes.NewRWMutex(wk.session.Session, "it", nil)
	wait, try := m.Lock, m.TryLock
	if wk.oneIn(2) {
		wait, try = m.RLock, m.TryRLock
	}
	for h := wk.acquire(wait, try); h != nil; h = wk.changeMode(m, h) {
		wk.use(h)
		if wk.oneIn(2) {
			_ = wk.release(h, "Unlock", h.Unlock)
			return
		}
	}
}

// changeMode returns the hold with which the worker continues, or nil.
func (wk *worker) changeMode(m *recipes.RWMutex, h *hold) *hold {
	what, change := "Downgrade", m.Downgrade
	if h.shared {
		what, change = "TryUpgrade", m.TryUpgrade
	}
	var given *recipes.Hold
	err := wk.do(what, func(ctx context.Context) (err error) {
		given, err = change(ctx, h.Hold)
		return err
	}, recipes.ErrLocked)
	switch {
	case errors.Is(err, recipes.ErrLocked):
		return h
	case err != nil:
		_ = wk.do("Unlock", h.Unlock)
		return nil
	}
	wk.holds = slices.DeleteFunc(wk.holds, func(other *hold) bool { return other == h }) // a writer keeps its key as a reader
	return wk.granted(given)
}

// lockAll locks two of three mutexes, which it names in any order.
type lockAll struct{}

func (lockAll) round(wk *worker) {
	var two []*recipes.Mutex
	for _, name := range wk.Perm(3)[:2] {
		two = append(two, recipes.NewMutex(wk.session.Session, strconv.Itoa(name), nil))
	}
	var all recipes.Holds
	err := wk.wait("LockAll", wk.isHeld, func(ctx context.Context) (err error) {
		all, err = recipes.LockAll(ctx, two...)
		return err
	})
	if err != nil {
		return
	}
	first, second := wk.granted(all[0]), wk.granted(all[1])
	wk.use(pick(wk.random, first, second))
	wk.checkRelease(second, wk.release(first, "Unlock", all.Unlock))
}

// semaphore takes weights of a semaphore. Slots exclude each other, so it is enough that there are not too many.
type semaphore struct {
	raises  bool  // some callers have a higher limit than all before them, and some have none
	highest int64 // limit of any caller so far
	isUsed  bool  // a grant has stored a limit
}

const semaphoreLimit = 3

// nextLimit returns the limit of the next caller.
func (sem *semaphore) nextLimit(wk *worker) int64 {
	sem.highest = max(sem.highest, semaphoreLimit)
	if !sem.raises || !sem.isUsed {
		return semaphoreLimit
	}
	if wk.oneIn(3) {
		sem.highest++
	}
	return pick(wk.random, 0, semaphoreLimit, sem.highest, sem.highest)
}

func (sem *semaphore) round(wk *worker) {
	limit := sem.nextLimit(wk)
	s := recipes.NewSemaphore(wk.session.Session, "it", &recipes.SemaphoreOptions{Limit: limit})
	weight := pick[int64](wk.random, 1, 1, 2, 3)
	h := wk.acquire(
		func(ctx context.Context) (*recipes.Hold, error) { return s.Acquire(ctx, weight) },
		func(ctx context.Context) (*recipes.Hold, error) { return s.TryAcquire(ctx, weight) })
	if h != nil {
		sem.isUsed = true
		wk.checkSlots(h, weight, cmp.Or(limit, sem.highest))
		wk.use(h)
		_ = wk.release(h, "Unlock", h.Unlock)
	}
}

func (w *world) checkSlots(h *hold, weight, limit int64) {
	beyond := func(slot string) bool {
		number, err := strconv.ParseInt(path.Base(slot), 10, 64)
		return err != nil || number >= limit
	}
	if int64(len(h.slots)) != weight || slices.ContainsFunc(h.slots, beyond) {
		w.fail("a weight of %d with the limit %d has the slots %v", weight, limit, h.slots)
	}
}
