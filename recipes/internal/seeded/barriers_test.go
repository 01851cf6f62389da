package seeded

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/recipes"
)

// barrier closes and opens a barrier, and waits at it.
type barrier struct{}

func isClosed(k keys) bool { return len(k[recipes.DefaultBarrierPrefix+"/it/closed"].GetValue()) > 0 }

func (barrier) round(wk *worker) {
	b := recipes.NewBarrier(wk.session.Session, "it", nil)
	if !wk.first {
		if wk.wait("Wait", func() bool { return isClosed(wk.store.now()) }, b.Wait) == nil {
			wk.checkBarrier("Wait", wk.round, false)
		}
		return
	}
	if err := wk.do("Hold", b.Hold, recipes.ErrLocked); err == nil || errors.Is(err, recipes.ErrLocked) {
		wk.checkBarrier("Hold", wk.round, true)
	}
	wk.sleep(wk.ctx, wk.upTo(3*time.Second))
	if since := wk.store.Revision; wk.do("Release", b.Release) == nil {
		wk.checkBarrier("Release", since, false)
	}
}

// checkBarrier checks that the barrier was closed, or open, at a moment during a call.
func (w *world) checkBarrier(what string, since int64, closed bool) {
	if w.store.firstSince(since, func(k keys) bool { return isClosed(k) == closed }) == 0 {
		w.fail("%s returned, but the barrier was never closed=%t during the call", what, closed)
	}
}

// latches counts down one latch after the other. The first program waits for them.
type latches struct{ all []*latch }

// latch has the operations for which CountDown was called, and those for which it has succeeded.
type latch struct{ begun, counted map[int]bool }

const latchCount = 3

func (ls *latches) round(wk *worker) {
	if len(ls.all) == 0 || len(ls.all[len(ls.all)-1].counted) >= latchCount {
		ls.all = append(ls.all, &latch{map[int]bool{}, map[int]bool{}})
	}
	l, named := ls.all[len(ls.all)-1], recipes.NewLatch(wk.session.Session, strconv.Itoa(len(ls.all)), nil)
	if wk.do("Set", func(ctx context.Context) error { return named.Set(ctx, latchCount) }) != nil {
		return
	}
	if wk.first {
		if wk.wait("Wait", func() bool { return len(l.counted) < latchCount }, named.Wait) == nil {
			l.checkCount(wk.world, 0, 0)
		}
		return
	}
	operation := wk.IntN(latchCount + 1)
	l.begun[operation] = true
	if wk.do("CountDown", func(ctx context.Context) error { return named.CountDown(ctx, strconv.Itoa(operation)) }) == nil {
		l.counted[operation] = true
	}
	counted, remaining := len(l.counted), 0
	err := wk.do("Count", func(ctx context.Context) (err error) {
		remaining, err = named.Count(ctx)
		return err
	})
	if err == nil {
		l.checkCount(wk.world, counted, remaining)
	}
}

// checkCount checks how many operations a call found remaining. counted is how many were counted before the call.
func (l *latch) checkCount(w *world, counted, remaining int) {
	if remaining < latchCount-len(l.begun) || remaining > max(0, latchCount-counted) {
		w.fail("%d of %d operations remain, but %d were counted and %d begun", remaining, latchCount, counted, len(l.begun))
	}
}

// doubleBarrier takes part in rounds.
type doubleBarrier struct {
	entering int                  // calls of Enter in progress
	entered  time.Time            // when one last returned
	working  map[int64][]*session // by generation: the parties between Enter and Leave
	calls    []*enterCall         // all that have begun
}

// enterCall is a call of Enter. Its reason names it in the party's key.
type enterCall struct {
	reason string
	ended  int64 // the store's revision when the call returned or its program crashed; 0 before
}

const parties = 3

func (b *doubleBarrier) round(wk *worker) {
	var r *recipes.Round
	b.entering++
	call := &enterCall{reason: fmt.Sprint("call ", len(b.calls))}
	b.calls = append(b.calls, call)
	tooFew := func() bool { return b.entering < parties || time.Since(b.entered) < time.Second }
	err := wk.wait("Enter", tooFew, func(ctx context.Context) (err error) {
		r, err = recipes.NewDoubleBarrier(wk.session.Session, "it", parties, &recipes.DoubleBarrierOptions{Reason: call.reason}).Enter(ctx)
		return err
	}, recipes.ErrBarrierBroken)
	call.ended = wk.store.Revision
	b.entering--
	b.entered = time.Now()
	if err != nil {
		return
	}
	g := r.Generation()
	b.checkEntered(wk, g)
	b.working[g] = append(b.working[g], wk.session)
	wk.sleep(wk.ctx, wk.upTo(time.Second))
	i := slices.Index(b.working[g], wk.session)
	b.working[g] = slices.Delete(b.working[g], i, i+1)
	othersIn := func() bool { return len(b.working[g]) > 0 || wk.hasDeadKeys() }
	if wk.call(wk.ctx, "Leave", othersIn, r.Leave, nil) == nil {
		b.checkLeft(wk.world, g)
	}
}

// partiesOf returns the keys of the parties in a round.
func partiesOf(k keys, generation int64) []*mvccpb.KeyValue {
	return k.below(fmt.Sprintf("%s/it/g/%016x/m/", recipes.DefaultDoubleBarrierPrefix, generation))
}

// checkEntered checks that the calls of all parties were in progress when an open round became full.
func (b *doubleBarrier) checkEntered(wk *worker, generation int64) {
	full := wk.store.firstSince(wk.round, func(k keys) bool { return len(partiesOf(k, generation)) == parties })
	if full == 0 {
		wk.fail("Enter returned, but round %d never had all its parties", generation)
		return
	}

	for _, kv := range partiesOf(wk.store.At(full), generation) {
		var party recipes.Holder
		if err := json.Unmarshal(kv.Value, &party); err != nil {
			wk.fail("the value of %s: %v", kv.Key, err)
		}
		wasAlive := func(c *enterCall) bool { return c.reason == party.Reason && (c.ended == 0 || c.ended >= full) }
		if !slices.ContainsFunc(b.calls, wasAlive) {
			wk.fail("round %d has opened, but %q had ended before it became full at revision %d", generation, party.Reason, full)
		}
	}
}

func (b *doubleBarrier) checkLeft(w *world, generation int64) {
	alive := slices.ContainsFunc(b.working[generation], func(s *session) bool { return s.Valid() == nil })
	if alive || len(partiesOf(w.store.now(), generation)) > 0 {
		w.fail("Leave returned, but round %d still has a party", generation)
	}
}
