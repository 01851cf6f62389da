package seeded

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
)

var (
	firstSeed = flag.Uint64("seed", 0, "the first seed")
	seeds     = flag.Uint64("seeds", 56, "how many seeds to run")
)

// endOfSeeds returns the seed after the last one. With -short, as under the race detector, each recipe runs once.
func endOfSeeds() uint64 {
	return *firstSeed + testenv.Rounds(uint64(len(allRecipes())), *seeds)
}

// workload is the use of one recipe, with what the checkers remember of it.
type workload interface {
	// round does one piece of work, and checks what the recipe answers.
	round(*worker)
}

// recipe is a workload with its name.
type recipe struct {
	name string
	workload
}

// allRecipes returns new workloads.
func allRecipes() []recipe {
	return []recipe{
		{"mutex", mutexes{{}}},
		{"mutex-in-etcds-layout", mutexes{{EtcdLayout: true}}},
		{"mutex-in-both-layouts", mutexes{{NoEtcdKey: true}, {BothLayouts: true}, {EtcdLayout: true, BothLayouts: true}}},
		{"mutex-beside-etcds", mutexes{{EtcdLayout: true}, {BothLayouts: true}, {EtcdLayout: true, BothLayouts: true}}},
		{"rwmutex", rwMutex{}},
		{"lockall", lockAll{}},
		{"runonce", new(runOnce)},
		{"semaphore", new(semaphore)},
		{"election", election{}},
		{"election-in-etcds-layout", election{recipes.ElectionOptions{EtcdLayout: true}}},
		{"queue", new(queue)},
		{"barrier", barrier{}},
		{"latch", new(latches)},
		{"doublebarrier", &doubleBarrier{working: map[int64][]*session{}}},
	}
}

// TestRecipes runs every recipe. Consecutive seeds go through all combinations of recipe, store and degradation.
func TestRecipes(t *testing.T) {
	var total reach
	for seed := *firstSeed; seed < endOfSeeds(); seed++ {
		all := allRecipes()
		r, rest := all[seed%uint64(len(all))], seed/uint64(len(all))
		p := plan{
			seed: seed, product: products[rest%2], illness: []fault{oneIll, manyIll}[rest/2%2], workload: r.workload,
			programs: 3, workers: 2, pause: 3 * time.Second, workTime: 20 * time.Second, mixesUsers: true, total: &total,
		}
		t.Run(fmt.Sprintf("%s/%s/%s/%d", r.name, p.product, p.illness, seed), p.test)
	}
	total.check(t, 56, total.keysDenied, total.leasesDenied, total.fallbacksUsed)
}

// TestRestartedParties gives a double barrier for three the programs that can fool it: they crash while they wait, are
// frozen, lose their sessions in outages, and enter again before their old leases have expired.
func TestRestartedParties(t *testing.T) {
	for seed := *firstSeed; seed < endOfSeeds(); seed++ {
		p := plan{
			seed: seed, product: products[seed%2], illness: manyIll, workload: &doubleBarrier{working: map[int64][]*session{}},
			programs: 2 + int(seed/2%3), workers: 1, pause: 2 * time.Second, workTime: 20 * time.Second, freezes: true,
		}
		t.Run(fmt.Sprintf("%s/%d", p.product, seed), p.test)
	}
}

// TestRaisedLimits gives the callers of a semaphore rising limits, and pauses in which it becomes idle.
func TestRaisedLimits(t *testing.T) {
	for seed := *firstSeed; seed < endOfSeeds(); seed++ {
		p := plan{
			seed: seed, product: products[seed%2], illness: []fault{oneIll, manyIll}[seed/2%2], workload: &semaphore{raises: true},
			programs: 3, workers: 1, pause: 3 * time.Second, workTime: 20 * time.Second,
		}
		t.Run(fmt.Sprintf("%s/%s/%d", p.product, p.illness, seed), p.test)
	}
}

// TestHandovers lets two programs share a mutex while one member lags. A waiter then has only the holder ahead, and
// watches report the release of the holder's previous acquisition.
func TestHandovers(t *testing.T) {
	for seed := *firstSeed; seed < endOfSeeds(); seed++ {
		p := plan{
			seed: seed, product: products[seed%2], illness: oneLagging, workload: new(relock),
			programs: 2, workers: 1, pause: time.Second, workTime: 6 * time.Second,
		}
		t.Run(fmt.Sprintf("%s/%d", p.product, seed), p.test)
	}
}
