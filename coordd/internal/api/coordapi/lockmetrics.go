package coordapi

import (
	"context"
	"hash/maphash"
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coordd/coordd/coordd/internal/cluster/maintenance"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

// lockSampleInterval is out of step with cron. Otherwise each sample could miss the waiters that come once a minute.
const lockSampleInterval = 53 * time.Second

// lockSampler exports how many hold and wait for locks and semaphores, and how many shards have no owner, without their names.
// It leaves out elections and the locks of jobs, whose waiters are standbys. Only the leader takes samples, and a scrape reads
// the latest one.
type lockSampler struct {
	*service
	latest atomic.Pointer[lockSample]

	seed    maphash.Seed
	tenures map[uint64]time.Time // by holdersID: the first sample that had these holders; owned by run
}

// lockSample has the values of the metrics.
type lockSample struct{ holders, waiters, blockedSeconds, unownedShards float64 }

func newLockSampler(s *service) *lockSampler {
	sampler := &lockSampler{service: s, seed: maphash.MakeSeed()}
	sampler.latest.Store(&lockSample{})
	return sampler
}

func (s *lockSampler) collectors() []prometheus.Collector {
	return []prometheus.Collector{
		maintenance.Gauge("coordd_lock_holders", func() float64 { return s.current().holders },
			"Number of holders of locks and semaphores, without jobs; on the leader."),
		maintenance.Gauge("coordd_lock_waiters", func() float64 { return s.current().waiters },
			"Number of waiters for locks and semaphores, without jobs and those that queue inside a client; on the leader."),
		maintenance.Gauge("coordd_lock_blocked_seconds", func() float64 { return s.current().blockedSeconds },
			"Longest time for which a lock or semaphore that has waiters has kept the same holders, without jobs; on the leader."),
		maintenance.Gauge("coordd_unowned_shards", func() float64 { return s.current().unownedShards },
			"Number of shards that have had no owner for three seconds, although their name has workers; on the leader."),
	}
}

// current returns the latest sample, or zeros unless this member leads.
func (s *lockSampler) current() lockSample {
	if !s.Node.Status().IsLeader() {
		return lockSample{}
	}
	return *s.latest.Load()
}

// run takes samples until ctx ends. After one that fails, the metrics are NaN.
func (s *lockSampler) run(ctx context.Context) {
	for retry.Sleep(ctx, lockSampleInterval) {
		if !s.Node.Status().IsLeader() {
			s.tenures = nil
			s.latest.Store(&lockSample{})
			continue
		}

		sample, err := s.sample(ctx)
		if err != nil && ctx.Err() == nil {
			s.Logger.Warn("cannot count the holders of locks, so a stuck lock raises no alert", "error", err)
			sample = lockSample{math.NaN(), math.NaN(), math.NaN(), math.NaN()}
		}
		s.latest.Store(&sample)
	}
}

// sample reads the locks, and compares their holders with those of the sample before. The times in the keys do not tell
// how long a hold has lasted: they say when it was requested, by the clock of its client.
func (s *lockSampler) sample(ctx context.Context) (lockSample, error) {
	var sample lockSample
	now, tenures := s.Now(), make(map[uint64]time.Time, len(s.tenures))
	shared, err := s.scanLocks(ctx, func(places []recipes.Place, isShard bool) {
		holders := countHolders(places)
		sample.holders += float64(holders)
		sample.waiters += float64(len(places) - holders)

		// Without a holder, as behind another program's key, the first waiter shows whether the queue moves.
		id := s.holdersID(places[:max(holders, 1)])
		if isShard && holders < len(places) { // it is held for days by design, so its time begins anew when others wait
			id++
		}
		since, known := s.tenures[id]
		if !known {
			since = now
		}
		tenures[id] = since

		if holders < len(places) {
			sample.blockedSeconds = max(sample.blockedSeconds, now.Sub(since).Seconds())
		}
	})
	if err != nil {
		return lockSample{}, err
	}

	s.tenures = tenures

	unowned, err := s.countUnownedShards(ctx, shared)
	sample.unownedShards = float64(unowned)
	if err != nil && ctx.Err() == nil {
		s.Logger.Warn("cannot count the shards without an owner, so they raise no alert", "error", err)
		sample.unownedShards = math.NaN()
	}
	return sample, nil
}

// countHolders counts the places that keep others out. They come before the waiters.
func countHolders(places []recipes.Place) (n int) {
	for n < len(places) && places[n].State != recipes.Waiting {
		n++
	}
	return n
}

// holdersID is a hash that changes when a place comes, goes or is granted.
func (s *lockSampler) holdersID(places []recipes.Place) uint64 {
	type identity struct {
		key      string
		revision int64
		state    recipes.State
	}

	var id uint64
	for _, p := range places {
		id += maphash.Comparable(s.seed, identity{p.Key, p.Revision, p.State}) // a sum, so that their order does not matter
	}
	return id
}
