package places

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// The states of a Place. recipes.State documents them.
const (
	Holding = "holding"
	Waiting = "waiting"
	Delayed = "delayed"
	Unknown = "unknown"
)

// Place has the fields of recipes.Place, and two that only matter while places are put together.
type Place struct {
	Key       string
	Revision  int64
	Lease     clientv3.LeaseID
	State     string
	Shared    bool
	Holder    keys.Holder
	Value     string
	AskedBy   *keys.Holder
	BlockedBy string

	Order          int64 // the revision at which it entered the queue
	OutlivesMirror bool  // see keys.EntryValue
}

// At returns the place of a key, without looking at its value.
func At(kv *mvccpb.KeyValue, state string) Place {
	return Place{Key: string(kv.Key), Revision: kv.CreateRevision, Lease: clientv3.LeaseID(kv.Lease), State: state, Order: kv.CreateRevision}
}

// inEtcdQueue returns the place of a key that is only in etcd's layout.
func inEtcdQueue(kv *mvccpb.KeyValue) Place {
	p := At(kv, Waiting)
	p.Value = string(kv.Value)
	return p
}

// IsEtcds reports whether the place has its only key in etcd's layout.
func (p Place) IsEtcds() bool { return keys.IsEtcdKey(p.Key, p.Lease) }

// OfBarrier returns who has closed the barrier with this key. It reports false if the barrier is open.
func OfBarrier(kv *mvccpb.KeyValue) (Place, bool) {
	var closed keys.ClosedValue
	if err := json.Unmarshal(kv.GetValue(), &closed); err != nil || closed.Attempt == "" {
		return Place{}, false
	}

	p := At(kv, Holding)
	p.Holder = *keys.ParseHolder(closed.Holder)
	return p, true
}

// ReadHolder sets p.Holder from the value of an entry. It reports whether the value describes a holder.
func (p *Place) ReadHolder(text []byte) bool {
	var value keys.EntryValue
	err := json.Unmarshal(text, &value)

	p.Holder = value.Holder
	p.Holder.BothLayouts = value.HasMirror()
	p.OutlivesMirror = value.Mirrored
	return err == nil && p.Holder.Host != ""
}

// Build makes places from the sorted keys below a path, and from those of the same lock in etcd's layout. The
// holders of a lock still need ConfirmHolders.
func Build(kvs, inEtcd []*mvccpb.KeyValue) []Place {
	byAttempt := make(map[string]*Place)
	for _, kv := range kvs {
		_, dir, attempt, suffix, ok := keys.Parse(string(kv.Key))
		if !ok {
			continue
		}

		p := byAttempt[attempt]
		if p == nil {
			p = &Place{State: Delayed, Shared: true, Order: kv.CreateRevision}
			byAttempt[attempt] = p
		}
		p.add(dir, suffix, kv)
	}
	addNotes(byAttempt, kvs)

	places := []Place{}
	for _, p := range byAttempt {
		if p.Key != "" { // otherwise only keys below the attempt's key are left
			places = append(places, *p)
		}
	}

	// A key in etcd's layout is a place of its own unless it is the mirror of one.
	for _, kv := range inEtcd {
		_, lease, attempt, _ := keys.SplitEtcd(string(kv.Key))
		if byAttempt[cmp.Or(attempt, keys.LeaseAttempt(lease))] == nil {
			places = append(places, inEtcdQueue(kv))
		}
	}

	markHolders(places, kvs, inEtcd)
	Sort(places)
	return places
}

// Sort puts places into the order of their turns, with the waiters at the end.
func Sort(places []Place) {
	waits := map[string]int{Waiting: 1}
	slices.SortFunc(places, func(a, b Place) int {
		return cmp.Or(cmp.Compare(waits[a.State], waits[b.State]), cmp.Compare(a.Order, b.Order))
	})
}

// add updates the place from the attempt's next key. So a writer's own key replaces the one that it has among the readers.
func (p *Place) add(dir, suffix string, kv *mvccpb.KeyValue) {
	p.Order = min(p.Order, kv.CreateRevision)
	if dir != keys.ReadersDir {
		p.Shared = false
	}

	switch suffix {
	case keys.AboutSuffix:
		p.ReadHolder(kv.Value)
		if p.State == Holding && keys.IsPending(kv) {
			p.State, p.Order = Waiting, 0 // ahead of those in the queue
		}
	case keys.AskSuffix:
		p.AskedBy = keys.ParseHolder(kv.Value)
	case keys.DelaySuffix:
		p.ReadHolder(kv.Value)
		if p.State == Delayed {
			p.Key = strings.TrimSuffix(string(kv.Key), keys.DelaySuffix)
		}
	case "":
		p.Key, p.Revision, p.Lease = string(kv.Key), kv.CreateRevision, clientv3.LeaseID(kv.Lease)
		p.State = Waiting
		if dir == keys.HoldersDir {
			p.State = Holding
		}
		if !p.ReadHolder(kv.Value) {
			p.Value = string(kv.Value)
		}
	}
}
