package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// State is the state of an attempt.
type State string

// The states of a Place.
const (
	Holding State = "holding"
	Waiting State = "waiting"
	Delayed State = "delayed" // the holder is gone, and the lock delay still keeps others out

	Lost     State = "lost"     // only in an Event
	Released State = "released" // only in an Event
)

// Place is an attempt as others see it: a holder of a lock, a semaphore, a leadership or a queue's item, or a waiter
// for it.
type Place struct {
	Key      string           `json:"key"`
	Revision int64            `json:"revision"` // create revision of Key; 0 if Delayed, because Key is gone
	Lease    clientv3.LeaseID `json:"lease"`
	State    State            `json:"state"`
	Shared   bool             `json:"shared,omitempty"` // of a lock: for reading
	Holder   Holder           `json:"holder"`
	Value    string           `json:"value,omitempty"`    // of an election: the proclaimed value
	AskedBy  *Holder          `json:"asked_by,omitempty"` // who asks the holder to release
	order    int64
}

// Places returns the holders and waiters of the lock, in the order of their turns, at one revision.
func (l *lock) Places(ctx context.Context) ([]Place, error) { return l.places(ctx, l.twinPath) }

// Places returns the holders and waiters, or the leader and the candidates, in the order of their turns, at one revision.
func (p placement) Places(ctx context.Context) ([]Place, error) { return p.places(ctx, "") }

// places reads the holders and waiters. Unless twinPath is "", it also reads those in that queue of etcd's locks.
func (p placement) places(ctx context.Context, twinPath string) ([]Place, error) {
	if p.inEtcdLayout() {
		return nil, cmp.Or(p.err, errors.New("recipes: there are no places in etcd's layout"))
	}
	// One range covers the holders and, after them, the queue.
	ops := []clientv3.Op{clientv3.OpGet(p.path+holdersDir, clientv3.WithRange(clientv3.GetPrefixRangeEnd(p.path+queueDir)))}
	if twinPath != "" {
		ops = append(ops, clientv3.OpGet(twinPath, clientv3.WithPrefix()))
	}
	resp, err := p.query(ctx, "places of", ops...)
	if err != nil {
		return nil, err
	}
	var inEtcd []*mvccpb.KeyValue
	if twinPath != "" {
		inEtcd = slices.DeleteFunc(resp.Responses[1].GetResponseRange().GetKvs(), func(kv *mvccpb.KeyValue) bool {
			name, lease, _, ok := splitEtcdKey(string(kv.Key))
			return !ok || etcdPath(name) != twinPath || int64(lease) != kv.Lease
		})
	}
	return arrange(resp.Responses[0].GetResponseRange().GetKvs(), inEtcd), nil
}

// arrange makes places from the sorted keys below a path and from those of the same lock in etcd's layout.
func arrange(kvs, inEtcd []*mvccpb.KeyValue) []Place {
	attempts := make(map[string]*Place)
	for _, kv := range kvs {
		_, dir, attempt, suffix, ok := parseKey(string(kv.Key))
		if !ok {
			continue
		}
		p := attempts[attempt]
		if p == nil {
			p = &Place{State: Delayed, Shared: true, order: kv.CreateRevision}
			attempts[attempt] = p
		}
		p.add(dir, suffix, kv)
	}
	var places []Place
	for _, p := range attempts {
		places = append(places, *p)
	}
	for _, kv := range inEtcd {
		if _, lease, attempt, _ := splitEtcdKey(string(kv.Key)); attempts[cmp.Or(attempt, leaseAttempt(lease))] == nil {
			places = append(places, etcdPlace(kv))
		}
	}
	slices.SortFunc(places, func(a, b Place) int { return cmp.Compare(a.order, b.order) })
	return holdersFirst(places)
}

// parseKey splits the key of a place, or a key below it: then suffix is not empty.
func parseKey(key string) (path, dir, attempt, suffix string, ok bool) {
	for _, dir := range []string{writersDir, readersDir, holdersDir, queueDir} {
		at := strings.LastIndex(key, dir)
		if at < 0 {
			continue
		}
		if rest := key[at+len(dir):]; len(rest) >= 2*attemptBytes && isAttemptID(rest[:2*attemptBytes]) {
			return key[:at], dir, rest[:2*attemptBytes], rest[2*attemptBytes:], true
		}
	}
	return "", "", "", "", false
}

// splitKey splits the key of a place.
func splitKey(key string) (path, dir, attempt string, ok bool) {
	path, dir, attempt, below, ok := parseKey(key)
	return path, dir, attempt, ok && below == ""
}

// add updates the place from the attempt's next key. So a writer's own key replaces the one that it has among the readers.
func (p *Place) add(dir, suffix string, kv *mvccpb.KeyValue) {
	p.order = min(p.order, kv.CreateRevision)
	if dir != readersDir {
		p.Shared = false
	}
	switch suffix {
	case aboutSuffix:
		_ = json.Unmarshal(kv.Value, &p.Holder)
	case askSuffix:
		p.AskedBy = new(Holder)
		_ = json.Unmarshal(kv.Value, p.AskedBy)
	case delaySuffix:
		_ = json.Unmarshal(kv.Value, &p.Holder)
		if p.State == Delayed {
			p.Key = strings.TrimSuffix(string(kv.Key), delaySuffix)
		}
	case "":
		p.Key, p.Revision, p.Lease = string(kv.Key), kv.CreateRevision, clientv3.LeaseID(kv.Lease)
		if p.State = Waiting; dir == holdersDir {
			p.State = Holding
		}
		if json.Unmarshal(kv.Value, &p.Holder) != nil || p.Holder.Host == "" {
			p.Value = string(kv.Value)
		}
	}
}

// holdersFirst moves the waiters to the end. A lock has no keys for holders, so its waiters become Holding if nobody
// ahead in their queues excludes them. Other places have their state already.
func holdersFirst(places []Place) []Place {
	var own, etcd occupancy // the queue of recipes, and that of etcd's locks
	holders, waiters := []Place{}, []Place{}
	for _, p := range places {
		free := isEtcdLock(p) || own.admit(p.Shared)
		if isEtcdLock(p) || p.Holder.BothLayouts && p.State != Delayed {
			free = etcd.admit(p.Shared) && free
		}
		isLock := strings.Contains(p.Key, writersDir) || strings.Contains(p.Key, readersDir) || isEtcdLock(p)
		if p.State == Waiting && free && isLock {
			p.State = Holding
		}
		if p.State == Waiting {
			waiters = append(waiters, p)
		} else {
			holders = append(holders, p)
		}
	}
	return append(holders, waiters...)
}

// occupancy says who is in a lock's queue so far.
type occupancy struct{ readers, writers bool }

// admit adds an attempt, and reports whether nobody ahead excludes it.
func (o *occupancy) admit(shared bool) (free bool) {
	free = !o.writers && (shared || !o.readers)
	o.readers, o.writers = o.readers || shared, o.writers || !shared
	return free
}

// etcdPlace returns the place of a key that is only in the queue of etcd's locks.
func etcdPlace(kv *mvccpb.KeyValue) Place {
	return Place{
		Key: string(kv.Key), Revision: kv.CreateRevision, Lease: clientv3.LeaseID(kv.Lease), State: Waiting,
		Value: string(kv.Value), order: kv.CreateRevision,
	}
}

// isEtcdLock reports whether a place is only in the queue of etcd's locks.
func isEtcdLock(p Place) bool {
	_, lease, _, ok := splitEtcdKey(p.Key)
	return ok && lease == p.Lease && p.Lease != clientv3.NoLease
}
