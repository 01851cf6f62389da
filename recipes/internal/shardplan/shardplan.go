// Package shardplan decides which worker of recipes.Share gets which shard.
package shardplan

import (
	"cmp"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Entry is a registration, or a key in the queue of a shard. Its lease identifies the worker.
type Entry struct {
	Key      string
	Revision int64 // create revision
	Lease    clientv3.LeaseID
}

// Owners returns the owner that each shard should have, or NoLease for all if there are no workers. workers and each
// shard's queue are in the order of their creation.
//
// The oldest workers get the shards that are left over from an even split. So no share grows when a worker joins, and none
// shrinks when one leaves. Each worker keeps the shards that it has held longest, up to its share. The others go, in
// order, to the workers that have too few.
//
// A step toward the plan does not change the plan. So workers agree although each has seen a different number of steps.
func Owners(workers []Entry, queues [][]Entry) []clientv3.LeaseID {
	room := make(map[clientv3.LeaseID]int, len(workers)) // how many more shards each worker gets
	for i, worker := range workers {
		room[worker.Lease] = len(queues) / len(workers)
		if i < len(queues)%len(workers) {
			room[worker.Lease]++
		}
	}

	var held []int
	for shard, queue := range queues {
		if len(queue) > 0 {
			held = append(held, shard)
		}
	}
	slices.SortFunc(held, func(a, b int) int { return cmp.Compare(queues[a][0].Revision, queues[b][0].Revision) })

	owners := make([]clientv3.LeaseID, len(queues))
	for _, shard := range held {
		if holder := queues[shard][0].Lease; room[holder] > 0 {
			owners[shard] = holder
			room[holder]--
		}
	}

	shard := 0
	for _, worker := range workers {
		for ; room[worker.Lease] > 0; shard++ {
			if owners[shard] == clientv3.NoLease {
				owners[shard] = worker.Lease
				room[worker.Lease]--
			}
		}
	}
	return owners
}
