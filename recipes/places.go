package recipes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// State is the state of an attempt.
type State string

// The states of a Place.
const (
	Holding State = "holding"
	Waiting State = "waiting"
	Delayed State = "delayed" // the holder is gone, and the lock delay or another key of it still keeps others out
	// Unknown is the state of a place that is first in a lock's queue and either holds the lock or waits for a key below
	// <name>/, in etcd's layout. The user may not read those keys, they are too many, or only candidates wait for that key.
	Unknown State = "unknown"
)

// Place is a contender, as others see it: a holder of a lock, a semaphore, a leadership or a queue's item, or a waiter
// for it.
type Place struct {
	Key      string           `json:"key"`
	Revision int64            `json:"revision"` // create revision of Key; 0 if Key is gone
	Lease    clientv3.LeaseID `json:"lease"`
	State    State            `json:"state"`
	Shared   bool             `json:"shared,omitempty"` // of a lock: for reading
	Holder   Holder           `json:"holder"`
	Value    string           `json:"value,omitempty"`    // of an election: the proclaimed value
	AskedBy  *Holder          `json:"asked_by,omitempty"` // who asks the holder to release
	// BlockedBy is an older key that keeps the first waiter from the lock and belongs to none of its places: another
	// program's key in the queue or, for a waiter in etcd's layout alone, any key below <name>/.
	BlockedBy string `json:"blocked_by,omitempty"`
	order     int64  // the revision at which it entered the queue

	outlivesMirror bool // see mirror.go
}

// readHolder sets p.Holder from the value of an entry. It reports whether the value describes a holder.
func (p *Place) readHolder(text []byte) bool {
	var value keys.EntryValue
	err := json.Unmarshal(text, &value)
	p.Holder = Holder(value.Holder)
	p.Holder.BothLayouts = value.HasMirror()
	p.outlivesMirror = value.Mirrored
	return err == nil && p.Holder.Host != ""
}

// Places returns the holders and waiters of the lock, in the order of their turns, at one revision. For a lock with a
// second key it includes those that are only in etcd's layout, unless <name>/ has over 16,000 keys.
func (l *lock) Places(ctx context.Context) (places []Place, err error) {
	err = l.inPermittedLayout(func(layout Layout) (err error) {
		places, err = l.places(ctx, l.in(layout).mirrorPath)
		return err
	})
	return places, err
}

// Places returns the holders and waiters, or the leader and the candidates, in the order of their turns, at one revision.
func (p contended) Places(ctx context.Context) ([]Place, error) { return p.places(ctx, "") }

// places reads the holders and waiters. Unless mirrorPath is "", it also reads those in that queue of etcd's locks.
func (p contended) places(ctx context.Context, mirrorPath string) ([]Place, error) {
	if p.err != nil {
		return nil, p.err
	}
	if p.inEtcdLayout() {
		return nil, errors.New("recipes: there are no places in etcd's layout")
	}
	// One range covers the holders and, after them, the queue.
	resp, err := p.query(ctx, "places of", clientv3.OpGet(p.path+keys.HoldersDir, clientv3.WithRange(clientv3.GetPrefixRangeEnd(p.path+keys.QueueDir))))
	if err != nil {
		return nil, err
	}
	var inEtcd []*mvccpb.KeyValue
	if mirrorPath != "" {
		if inEtcd, err = readEtcdPlaces(ctx, p.session.read, mirrorPath, resp.Header.Revision); err != nil {
			return nil, fmt.Errorf("recipes: places of %s: %w", p.path, err)
		}
	}
	places := buildPlaces(resp.Responses[0].GetResponseRange().GetKvs(), inEtcd)
	if err := confirmHolders(ctx, p.session.read, keys.Name(p.path), places, resp.Header.Revision); err != nil {
		return nil, fmt.Errorf("recipes: places of %s: %w", p.path, err)
	}
	return places, nil
}

// readEtcdPlaces reads the keys of the places in one of etcd's queues, as of a revision.
func readEtcdPlaces(ctx context.Context, read txn.Reader, path string, at int64) ([]*mvccpb.KeyValue, error) {
	kvs, err := readAllContenders(ctx, read, path, at)
	return slices.DeleteFunc(kvs, func(kv *mvccpb.KeyValue) bool { return !isEtcdLock(etcdPlace(kv)) }), err
}

// buildPlaces makes places from the sorted keys below a path and from those of the same lock in etcd's layout. The
// holders of a lock still need confirmHolders.
func buildPlaces(kvs, inEtcd []*mvccpb.KeyValue) []Place {
	attempts := make(map[string]*Place)
	for _, kv := range kvs {
		_, dir, attempt, suffix, ok := keys.Parse(string(kv.Key))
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
	addNotes(attempts, kvs)
	places := []Place{}
	for _, p := range attempts {
		if p.Key != "" { // otherwise only keys below the attempt's key are left
			places = append(places, *p)
		}
	}
	for _, kv := range inEtcd {
		if _, lease, attempt, _ := keys.SplitEtcd(string(kv.Key)); attempts[cmp.Or(attempt, keys.LeaseAttempt(lease))] == nil {
			places = append(places, etcdPlace(kv))
		}
	}
	markHolders(places, kvs, inEtcd)
	sortPlaces(places)
	return places
}

// sortPlaces puts places into the order of their turns, with the waiters at the end.
func sortPlaces(places []Place) {
	waits := map[State]int{Waiting: 1}
	slices.SortFunc(places, func(a, b Place) int {
		return cmp.Or(cmp.Compare(waits[a.State], waits[b.State]), cmp.Compare(a.order, b.order))
	})
}

// add updates the place from the attempt's next key. So a writer's own key replaces the one that it has among the readers.
func (p *Place) add(dir, suffix string, kv *mvccpb.KeyValue) {
	p.order = min(p.order, kv.CreateRevision)
	if dir != keys.ReadersDir {
		p.Shared = false
	}
	switch suffix {
	case keys.AboutSuffix:
		p.readHolder(kv.Value)
		if p.State == Holding && keys.IsPending(kv) {
			p.State, p.order = Waiting, 0 // ahead of those in the queue
		}
	case keys.AskSuffix:
		p.AskedBy = new(Holder)
		_ = json.Unmarshal(kv.Value, p.AskedBy)
	case keys.DelaySuffix:
		p.readHolder(kv.Value)
		if p.State == Delayed {
			p.Key = strings.TrimSuffix(string(kv.Key), keys.DelaySuffix)
		}
	case "":
		p.Key, p.Revision, p.Lease = string(kv.Key), kv.CreateRevision, clientv3.LeaseID(kv.Lease)
		p.State = Waiting
		if dir == keys.HoldersDir {
			p.State = Holding
		}
		if !p.readHolder(kv.Value) {
			p.Value = string(kv.Value)
		}
	}
}

// etcdPlace returns the place of a key that is only in the queue of etcd's locks.
func etcdPlace(kv *mvccpb.KeyValue) Place {
	return Place{
		Key: string(kv.Key), Revision: kv.CreateRevision, Lease: clientv3.LeaseID(kv.Lease), State: Waiting,
		Value: string(kv.Value), order: kv.CreateRevision,
	}
}

// isEtcdLock reports whether a place is only in the queue of etcd's locks.
func isEtcdLock(p Place) bool { return keys.IsEtcdKey(p.Key, p.Lease) }
