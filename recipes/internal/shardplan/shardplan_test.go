package shardplan

import (
	"math/rand/v2"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// planState is the input of Owners.
type planState struct {
	workers  []Entry
	queues   [][]Entry
	revision int64
}

func (s *planState) plan() []clientv3.LeaseID { return Owners(s.workers, s.queues) }

// give makes a lease the holder of a shard.
func (s *planState) give(shard int, lease clientv3.LeaseID) {
	s.revision++
	s.queues[shard] = []Entry{{Lease: lease, Revision: s.revision}}
}

// randomPlanState has free shards, shards of workers, and shards of leases that are no workers.
func randomPlanState(random *rand.Rand) *planState {
	s := &planState{queues: make([][]Entry, 1+random.IntN(40))}
	for _, i := range random.Perm(1 + random.IntN(12)) {
		s.workers = append(s.workers, Entry{Lease: clientv3.LeaseID(i + 1)})
	}
	for _, shard := range random.Perm(len(s.queues)) {
		if random.IntN(4) > 0 {
			s.give(shard, clientv3.LeaseID(1+random.IntN(1+random.IntN(len(s.workers)+2))))
		}
	}
	return s
}

func sharesOf(owners []clientv3.LeaseID) map[clientv3.LeaseID]int {
	shares := map[clientv3.LeaseID]int{}
	for _, owner := range owners {
		shares[owner]++
	}
	return shares
}

func TestPlanIsEvenAndLetsHoldersKeep(t *testing.T) {
	for seed := range uint64(500) {
		s := randomPlanState(rand.New(rand.NewPCG(seed, 0)))
		owners := s.plan()
		shares, least, total := sharesOf(owners), len(owners)/len(s.workers), 0

		for _, worker := range s.workers {
			share, held, kept := shares[worker.Lease], 0, 0
			total += share
			for shard, queue := range s.queues {
				if len(queue) > 0 && queue[0].Lease == worker.Lease {
					held++
					if owners[shard] == worker.Lease {
						kept++
					}
				}
			}
			if share < least || share > least+1 || kept != min(held, share) {
				t.Fatalf("seed %d: worker %d holds %d shards, and keeps %d in the plan %v", seed, worker.Lease, held, kept, owners)
			}
		}
		if total != len(owners) {
			t.Fatalf("seed %d: the workers get %d shards in the plan %v", seed, total, owners)
		}
	}
}

// Workers see the steps of others late. They agree only because no step changes the plan.
func TestStepsDoNotChangeThePlan(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 1))
		s := randomPlanState(random)
		owners := s.plan()

		for range 4 * len(owners) {
			switch shard := random.IntN(len(owners)); {
			case len(s.queues[shard]) == 0:
				s.give(shard, owners[shard])
			case s.queues[shard][0].Lease != owners[shard]:
				s.queues[shard] = nil
			}
			if now := s.plan(); !slices.Equal(now, owners) {
				t.Fatalf("seed %d: a step has changed the plan %v to %v", seed, owners, now)
			}
		}
	}
}

func TestPlanMovesOnlyTheShardsOfWhoComesOrGoes(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 2))
		s := randomPlanState(random)
		before := s.plan()
		for shard, owner := range before {
			s.give(shard, owner)
		}

		changed := Entry{Lease: 100}
		if i := random.IntN(2 * len(s.workers)); i < len(s.workers) {
			changed = s.workers[i]
			s.workers = slices.Delete(s.workers, i, i+1)
		} else {
			s.workers = append(s.workers, changed)
		}

		for shard, owner := range s.plan() {
			if owner != before[shard] && owner != changed.Lease && before[shard] != changed.Lease {
				t.Fatalf("seed %d: %d comes or goes, and shard %d moves from %d to %d", seed, changed.Lease, shard, before[shard], owner)
			}
		}
	}
}
