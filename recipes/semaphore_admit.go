package recipes

import (
	"encoding/json"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/slotset"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// The first waiter of a semaphore also grants slots to the waiters behind it, in the same transaction, while slots are
// free. So more callers get more grants per second, not fewer. That is only a shortcut: each waiter can write its own
// grant when it is first.

// maxAdmitted bounds how many waiters one transaction admits: by default a store accepts 128 operations in a
// transaction.
const maxAdmitted = 50

// slotRequest is the value of a waiter's key in the queue.
type slotRequest struct {
	keys.Holder
	// Admit allows the first in the queue to grant slots to this waiter. Earlier releases do not set it, and with a lock delay
	// only the waiter itself knows the second lease.
	Admit bool `json:"admit,omitempty"`
	// OwnLimit is the waiter's SemaphoreOptions.Limit. Another caller may raise the stored limit above it after the waiter has
	// read that limit, and before it enters the queue.
	OwnLimit int64 `json:"own_limit,omitempty"`
}

// limitedRequest is the request of a caller that has a limit of its own. Other clients know only the stored limit. So if
// the caller keeps to a lower one, its value in the queue lets nobody admit it, and has as its weight all the room that it
// waits for. Then tries and later waiters, of earlier releases too, leave that room free, and do not take it for stalled.
type limitedRequest struct {
	semaphore *Semaphore
	request   slotRequest
	seen      limits // zero while no stored limit is known
}

// reads returns the reads for see. r may be nil.
func (r *limitedRequest) reads() []clientv3.Op {
	if r == nil {
		return nil
	}
	return r.semaphore.limitReads()
}

// see notes the limits, if read begins with the answers to reads. r may be nil.
func (r *limitedRequest) see(read []*pb.ResponseOp) {
	if r != nil && len(read) > 0 {
		r.seen, _ = r.semaphore.limitsIn(read) // decide reports the error
	}
}

// stored returns the stored limit that the request has last seen, or 0 if its grant may have replaced that. r may be nil.
func (r *limitedRequest) stored() int64 {
	if r == nil || r.seen.isReopened {
		return 0
	}
	return r.seen.stored
}

// fill sets the value with which w enters the queue. r may be nil.
func (r *limitedRequest) fill(w *waiter) error {
	if r == nil {
		return nil
	}

	request := r.request
	request.OwnLimit = r.semaphore.limit
	switch {
	case r.seen.stored == 0: // another caller may still store a higher limit
		request.Admit = false
	case r.seen.effective < r.seen.stored:
		if err := r.seen.check(request.Weight); err != nil {
			return err
		}
		request.Admit, request.Weight = false, r.seen.room(request.Weight)
	}

	w.value = keys.JSON(request)
	w.puts = []clientv3.Op{w.session.put(w.key, w.value)}
	return nil
}

// assignSlots gives a holder the lowest free slots, and returns all slots that are taken then.
func assignSlots(who *keys.Holder, taken slotset.Set) slotset.Set {
	mine := slotset.Lowest(taken, who.Weight)
	who.Slots = mine.String()
	return slotset.Union(taken, mine)
}

// readOldest reads the oldest waiters of a queue, in their order.
func readOldest(path string, limit int64, opts ...clientv3.OpOption) clientv3.Op {
	oldestFirst := clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)
	return clientv3.OpGet(path+keys.QueueDir, append(opts, clientv3.WithPrefix(), oldestFirst, clientv3.WithLimit(limit))...)
}

// maxWeight returns the largest weight of the given waiters, whose values are in queue.
func maxWeight(waiters, queue []*mvccpb.KeyValue) (weight int64) {
	for _, kv := range queue {
		isSame := func(w *mvccpb.KeyValue) bool { return string(w.Key) == string(kv.Key) }
		var request slotRequest
		if slices.ContainsFunc(waiters, isSame) && json.Unmarshal(kv.Value, &request) == nil {
			weight = max(weight, request.Weight)
		}
	}
	return weight
}

// admitOthers completes g with grants for the waiters that entered the queue after a revision, in queue order. It stops
// at a waiter that needs more slots than are free, keeps to a lower limit, or does not allow it.
func (g *grant) admitOthers(path string, queue []*mvccpb.KeyValue, after int64, taken slotset.Set, limit limits) *grant {
	alone, admitted := g.withTaken(path, taken), 0
	for _, kv := range queue {
		if kv.CreateRevision <= after {
			continue
		}
		var request slotRequest
		err := json.Unmarshal(kv.Value, &request)
		if err != nil || !request.Admit || request.Weight < 1 || taken.Count()+request.Weight > limit.stored {
			break
		}
		if limit.forCaller(request.OwnLimit).effective < limit.stored {
			break
		}

		attempt := strings.TrimPrefix(string(kv.Key), path+keys.QueueDir)
		taken = assignSlots(&request.Holder, taken)
		g.when = append(g.when, txn.CreatedAt(string(kv.Key), kv.CreateRevision))
		g.puts = append(g.puts, clientv3.OpDelete(string(kv.Key), clientv3.WithPrefix()),
			clientv3.OpPut(path+keys.HoldersDir+attempt, request.Holder.String(), clientv3.WithLease(clientv3.LeaseID(kv.Lease))))
		admitted++
	}
	if admitted == 0 {
		return alone
	}

	// The store lets a user put a key with a lease only if that user may write all keys of the lease. Another waiter's
	// lease may have keys of other names.
	together := g.withTaken(path, taken)
	together.ifDenied = alone
	return together
}
