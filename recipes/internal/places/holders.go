package places

import (
	"context"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// No key names the holder of a lock. An entry holds it if its wait queue has no older key, whoever wrote that key.
// The range of etcd's queue can contain any number of unrelated keys, so holders are found in two steps. markHolders checks
// the keys that are already read. ConfirmHolders reads the range only for the holders that remain.

// keyFilter is the part of a wait queue that says which keys are in it.
type keyFilter interface{ Contains(*mvccpb.KeyValue) bool }

// etcdQueue returns the keys that a place waits for in etcd's queue, or nil if it has no key there.
func (p Place) etcdQueue() keyFilter {
	if own := keys.LockQueueOf(p.Key); own != "" {
		if !p.Holder.BothLayouts {
			return nil
		}
		path, _, _, _ := keys.Split(p.Key)
		return keys.EtcdQueue{Path: keys.EtcdPath(keys.Name(path)), Own: own, SkipsData: true}
	}
	switch name, _, attempt, _ := keys.SplitEtcd(p.Key); {
	case !p.IsEtcds():
		return nil
	case attempt != "" && p.Value == "": // a Mutex
		return keys.EtcdQueue{Path: keys.EtcdPath(name)}
	default: // etcd's library, or an Election
		return keys.PrefixQueue(keys.EtcdPath(name))
	}
}

// oldestKeys finds the oldest of some keys in a wait queue, once for each queue.
type oldestKeys struct {
	kvs     []*mvccpb.KeyValue
	byQueue map[keyFilter]*mvccpb.KeyValue
}

func newOldestKeys(kvs []*mvccpb.KeyValue) oldestKeys {
	return oldestKeys{kvs, map[keyFilter]*mvccpb.KeyValue{}}
}

// ahead returns the oldest key of a wait queue if it is older than p, and otherwise nil.
func (o oldestKeys) ahead(p Place, queue keyFilter) *mvccpb.KeyValue {
	oldest, known := o.byQueue[queue]
	if !known {
		oldest = o.oldestIn(queue)
		o.byQueue[queue] = oldest
	}

	if oldest == nil || oldest.CreateRevision >= p.Order {
		return nil
	}
	return oldest
}

func (o oldestKeys) oldestIn(queue keyFilter) (oldest *mvccpb.KeyValue) {
	for _, kv := range o.kvs {
		isOlder := oldest == nil || kv.CreateRevision < oldest.CreateRevision
		if isOlder && queue.Contains(kv) {
			oldest = kv
		}
	}
	return oldest
}

// markHolders changes a lock's place from Waiting to Holding if no older key is in its queues. kvs are the keys below the lock's
// path, and inEtcd those of places in etcd's queue. Places of other recipes have their state already.
func markHolders(places []Place, kvs, inEtcd []*mvccpb.KeyValue) {
	own, etcds := newOldestKeys(kvs), newOldestKeys(inEtcd)
	attempts := map[string]bool{}
	for _, p := range places {
		if _, _, attempt, _ := keys.Split(p.Key); keys.LockQueueOf(p.Key) != "" {
			attempts[attempt] = true
		}
	}

	for i, p := range places {
		ownQueue, etcdQueue := keys.LockQueueOf(p.Key), p.etcdQueue()
		isOfLock := ownQueue != "" || etcdQueue != nil
		if p.State != Waiting || !isOfLock {
			continue
		}
		if etcdQueue != nil && etcds.ahead(p, etcdQueue) != nil {
			continue
		}

		var ahead *mvccpb.KeyValue
		if ownQueue != "" {
			ahead = own.ahead(p, ownQueue)
		}
		if ahead == nil {
			places[i].State = Holding
		} else if _, _, attempt, _, _ := keys.Parse(string(ahead.Key)); !attempts[attempt] {
			places[i].BlockedBy = string(ahead.Key)
		}
	}
}

// ConfirmHolders corrects the holders that markHolders has found for a name, by the other keys in etcd's queue as of a
// revision. Then it sorts the places again.
func ConfirmHolders(ctx context.Context, read txn.Reader, name string, places []Place, at int64) error {
	var holders []*Place
	var newest, newestInBoth int64
	for i, p := range places {
		if p.State == Holding && p.etcdQueue() != nil {
			holders, newest = append(holders, &places[i]), max(newest, p.Revision)
			if p.Holder.BothLayouts {
				newestInBoth = max(newestInBoth, p.Revision)
			}
		}
	}
	if len(holders) == 0 {
		return nil
	}

	kvs, complete, err := readEtcdKeysUntil(ctx, read, keys.EtcdPath(name), at, newest, func(kvs []*mvccpb.KeyValue) bool {
		found := newOldestKeys(kvs)
		return !slices.ContainsFunc(holders, func(p *Place) bool { return found.ahead(*p, p.etcdQueue()) == nil })
	})
	if err != nil && !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return err
	}

	// Only a second read tells which keys are contenders, and only a lock in both layouts needs to know.
	older := slices.DeleteFunc(slices.Clone(kvs), func(kv *mvccpb.KeyValue) bool { return kv.CreateRevision >= newestInBoth })
	contenders, err := ReadContenders(ctx, read, keys.EtcdPath(name), older, at)
	if err != nil {
		return err
	}

	found, created := newOldestKeys(slices.Concat(kvs, contenders)), map[int64]bool{}
	for _, kv := range kvs {
		created[kv.CreateRevision] = true
	}

	for _, p := range holders {
		switch ahead := found.ahead(*p, p.etcdQueue()); {
		case ahead != nil:
			p.block(name, string(ahead.Key))
		case !complete:
			p.State = Unknown
		case p.Holder.BothLayouts && !p.OutlivesMirror && !created[p.Revision]: // it has ended with its key in etcd's layout
			p.State = Delayed
		}
	}
	Sort(places)
	return nil
}

// StateInEtcdQueue returns the state of a place that is first in the queue of recipes, by the keys in etcd's queue.
func StateInEtcdQueue(ctx context.Context, read txn.Reader, p Place, at int64) (string, error) {
	path, _, _, _ := keys.Split(p.Key)
	p.State, p.Order = Holding, p.Revision
	places := []Place{p}
	err := ConfirmHolders(ctx, read, keys.Name(path), places, at)
	return places[0].State, err
}

// block records that p has an older key ahead of it in etcd's queue. A Mutex with a reason and a candidate of an
// Election have the same key there, but only the candidate waits for the keys of longer names.
func (p *Place) block(name, key string) {
	p.State, p.BlockedBy = Waiting, key
	_, _, attempt, _ := keys.SplitEtcd(p.Key)
	if p.IsEtcds() && attempt != "" && !(keys.EtcdQueue{Path: keys.EtcdPath(name)}).Covers(key) {
		p.State = Unknown
	}
}
