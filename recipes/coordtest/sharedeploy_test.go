package coordtest_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/recipes/fence"
)

// deploy is a way to replace all workers.
type deploy struct {
	workers, shards int
	oldestFirst     bool
	step            time.Duration // from one stop to the next
	startAfter      time.Duration // from a stop to the start of the replacement; negative if the replacement starts first
}

// run returns the longest time for which a shard had no owner, and how often a function was started.
func (d deploy) run(m *team) (longestGap time.Duration, starts int) {
	var gaps recorded[time.Duration]
	var stoppedAt sync.Map // by shard
	work := func(ctx context.Context, shard int, _ fence.Token) error {
		if at, ok := stoppedAt.Load(shard); ok {
			gaps.add(time.Since(at.(time.Time)))
		}
		<-ctx.Done()
		stoppedAt.Store(shard, time.Now())
		return nil
	}

	var workers []*sharer
	for i := range d.workers {
		workers = append(workers, m.start(fmt.Sprint("old", i), work))
		time.Sleep(time.Millisecond)
	}
	time.Sleep(rebalance)
	m.takeStarts()

	if !d.oldestFirst {
		slices.Reverse(workers)
	}
	for i, worker := range workers {
		stopAfter := time.Second + time.Duration(i)*d.step
		time.AfterFunc(stopAfter, worker.stop)
		time.AfterFunc(stopAfter+d.startAfter, func() { m.start(fmt.Sprint("new", i), work) })
	}
	time.Sleep(time.Duration(d.workers)*d.step + 2*defaultTTL)

	m.checkEven(d.workers)
	return slices.Max(gaps.all()), len(m.takeStarts())
}

func TestRollingDeployLeavesNoShardWithoutAnOwnerForLong(t *testing.T) {
	const ms = time.Millisecond
	for _, d := range []deploy{
		{workers: 20, shards: 160, step: 500 * ms},
		{workers: 14, shards: 57, step: 590 * ms, oldestFirst: true},
		{workers: 20, shards: 64, step: 190 * ms},
		{workers: 20, shards: 64, step: 70 * ms, oldestFirst: true},
		{workers: 10, shards: 64, step: 800 * ms, startAfter: 400 * ms},
		{workers: 10, shards: 64, step: 410 * ms, startAfter: time.Second, oldestFirst: true},
		{workers: 10, shards: 64, step: 500 * ms, startAfter: -250 * ms},
		{workers: 3, shards: 64, step: 550 * ms, oldestFirst: true},
	} {
		t.Run(fmt.Sprintf("%+v", d), func(t *testing.T) {
			inTeam(t, d.shards, func(m *team) {
				gap, starts := d.run(m)
				m.Logf("the longest gap is %v, and there are %d starts", gap, starts)
				if gap > rebalance {
					m.Fail()
				}
			})
		})
	}
}

// Nobody adopts the shards of a worker whose replacement takes them in time.
func TestCalmDeployMovesEachShardOnce(t *testing.T) {
	inTeam(t, 64, func(m *team) {
		d := deploy{workers: 8, shards: 64, step: 2 * time.Second, startAfter: 100 * time.Millisecond}
		if _, starts := d.run(m); starts != d.shards {
			m.Errorf("%d shards have started %d times", d.shards, starts)
		}
	})
}

// Each plan gives the highest free shards to the newest worker, which still waits for further ones.
func TestStaggeredStartLeavesNoShardWithoutAnOwnerForLong(t *testing.T) {
	inTeam(t, 160, func(m *team) {
		for i := range 4 {
			m.start(fmt.Sprint("w", i), untilStopped)
			time.Sleep(rebalance / 4)
		}

		if started := slices.Compact(m.takeStarts()); len(started) != m.shards {
			m.Errorf("only %d of %d shards have had an owner", len(started), m.shards)
		}
	})
}
