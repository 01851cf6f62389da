package seeded

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// TestShare runs workers of Share. Consecutive seeds go through all combinations of store and degradation.
func TestShare(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+testenv.Rounds(2, max(*seeds/9, 1)); seed++ {
		p := plan{
			seed: seed, product: products[seed%2], illness: []fault{oneIll, manyIll, oneLagging}[seed/2%3],
			shards: 3 + int(seed%7), programs: []int{2, 4, 2, 3, 2}[seed%5], pause: 3 * time.Second, workTime: 20 * time.Second,
		}
		p.freezes = p.illness == manyIll
		t.Run(fmt.Sprintf("%s/%s/%d", p.product, p.illness, seed), p.test)
	}
}

// sharing is what the checkers know of the workers of Share.
type sharing struct {
	*world
	running map[*hold]string // the functions that run, with the names of their programs
	starts  int
}

// runShare lets workers come and go while members are degraded. Then the faults end, and each program stays as a worker.
func (w *world) runShare() {
	faulty, stop := context.WithTimeout(w.ctx, w.workTime)
	defer stop()
	w.beginFaults(faulty)
	w.losesReplies = true

	s := &sharing{world: w, running: map[*hold]string{}}
	var disturbing sync.WaitGroup
	w.spawn(&disturbing, func() { w.operate(faulty, w.dice(operator)) })
	for i := range w.programs {
		p := &program{world: w, name: fmt.Sprint("p", i)}
		p.client = w.newClient(p.name, w.members...)
		w.spawn(&w.tasks, func() { s.runWorker(faulty, p) })
		if w.freezes {
			w.spawn(&disturbing, func() { p.freezeNowAndThen(faulty) })
		}
	}

	for w.sleep(faulty, time.Second/4) {
		w.step()
	}
	w.losesReplies = false
	w.outside(disturbing.Wait)
	s.checkRecovery()
	s.checkCounts()
	w.end()
}

// runWorker calls Share again and again. Until the faults end, the calls are short, and some have another count.
func (s *sharing) runWorker(faulty context.Context, p *program) {
	d := p.dice(p.name)
	untilOthersStart := func() time.Duration { return p.pause - time.Since(p.began)%p.pause } // then registrations race
	for p.sleep(faulty, pick(d, d.upTo(time.Millisecond), untilOthersStart(), untilOthersStart())) {
		shards := p.shards
		if d.oneIn(p.programs) {
			shards++
		}
		ctx, cancel := context.WithTimeout(faulty, d.upTo(pick(d, p.pause, p.pause, p.pause, p.workTime)))
		s.share(ctx, p, shards)
		cancel()
	}

	for p.sleep(p.ctx, time.Second) { // it is refused until the keys with the other count are gone
		s.share(p.ctx, p, p.shards)
	}
}

// share is one call of Share.
func (s *sharing) share(ctx context.Context, p *program, shards int) {
	work := func(ctx context.Context, _ int, _ fence.Token) error {
		var h *hold
		var delay time.Duration
		p.inside(func() {
			h = (&worker{program: p}).granted(recipes.HoldFromContext(ctx))
			s.running[h], delay = p.name, p.network.upTo(pick(p.network, time.Millisecond, time.Second))
			s.starts++
		})

		<-ctx.Done()
		time.Sleep(delay)
		p.inside(func() {
			if errors.Is(h.Valid(), recipes.ErrUnlocked) || errors.Is(h.Valid(), recipes.ErrSessionClosed) {
				p.fail("%s was released while its function ran", h)
			}
			delete(s.running, h)
		})
		return errors.New("the result of a function that was stopped")
	}

	err := p.perform(&call{what: fmt.Sprintf("%s shares %d", p.name, shards), blocked: func() bool { return true }}, func() error {
		return recipes.Locker{TTLSeconds: ttlSeconds}.Share(ctx, p.client, "it", shards, work)
	})
	if !errors.Is(err, recipes.ErrShardsDiffer) && (ctx.Err() == nil || !errors.Is(err, ctx.Err())) {
		p.fail("Share has ended before its context: %v", err)
	}
}

// checkRecovery checks that the shards have owners and even shares once the cluster has healed, and then stay where they are.
func (s *sharing) checkRecovery() {
	s.await(s.ctx, func() bool {
		return s.illness == oneLagging || !slices.ContainsFunc(s.members, func(m *member) bool { return m.health != healthy })
	})
	s.sleep(s.ctx, 2*callBound) // clients reconnect, and leases expire

	shares := map[string]int{}
	for h, name := range s.running {
		if s.step(); h.stands && h.Valid() == nil {
			shares[name]++
		}
	}
	total, least := 0, s.shards/s.programs
	for i := range s.programs {
		share := shares[fmt.Sprint("p", i)]
		if total += share; share < least || share > least+1 {
			s.fail("the faults have ended, but the shares of %d shards are %v", s.shards, shares)
		}
	}
	if total != s.shards {
		s.fail("the faults have ended, but only %d of %d shards have an owner", total, s.shards)
	}

	starts, writes := s.starts, s.writes
	s.sleep(s.ctx, 2*ttlSeconds*time.Second)
	if s.starts > starts || s.writes > writes {
		s.fail("nothing has changed, but there are %d further starts and %d writes", s.starts-starts, s.writes-writes)
	}
}

// checkCounts checks that no revision had two counts among the registrations, or among the holders and waiters of shards.
func (s *sharing) checkCounts() {
	registrations, queued := map[string]int{}, map[string]int{} // the count of each key
	for _, event := range s.store.Log {
		key, counts := string(event.Kv.Key), queued
		if strings.Contains(key, "workers") {
			counts = registrations
		}
		if delete(counts, key); event.Type == clientv3.EventTypeDelete || !waiterKey.MatchString(key) {
			continue
		}

		var value struct{ Shards int }
		if err := json.Unmarshal(event.Kv.Value, &value); err != nil || value.Shards == 0 {
			s.fail("%s carries no count: %s", key, event.Kv.Value)
		}
		counts[key] = value.Shards
		if inUse := slices.Compact(slices.Sorted(maps.Values(counts))); len(inUse) > 1 {
			s.fail("the counts %v are in use at revision %d, by %s", inUse, event.Kv.ModRevision, key)
		}
	}
}
