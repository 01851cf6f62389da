package recipes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/shardplan"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// workersLock is the lock below the name of a Share that each worker holds as a reader.
const workersLock = "workers"

// shareView is a worker's copy of the registrations and of the queues of the shards. It may be behind the store.
type shareView struct {
	name    string
	prefix  string // of the keys of all locks below the name
	shards  int
	changed chan struct{} // has a value if the view has changed since the last receive

	mu       sync.Mutex          // guards the rest
	workers  []shardplan.Entry   // oldest first
	queues   [][]shardplan.Entry // by shard; each has its holder first
	releases []shardRelease      // by shard
}

// shardRelease is the last deletion of a key in the queue of a shard. If the queue is empty, the shard has been free since then.
type shardRelease struct {
	revision int64 // 0 if the worker has seen no deletion since it loaded the view
	seen     time.Time
}

func newShareView(name string, shards int) *shareView {
	return &shareView{
		name: name, prefix: sharePrefix(name), shards: shards, changed: make(chan struct{}, 1),
		queues: make([][]shardplan.Entry, shards), releases: make([]shardRelease, shards),
	}
}

// sharePrefix returns what the keys of all locks below a name begin with.
func sharePrefix(name string) string { return DefaultLockPrefix + "/" + keys.Escape(name+"/") }

// load replaces the view by a linearizable read, and returns its revision. The error is ErrShardsDiffer if a registration or
// a key in a queue has another count.
func (v *shareView) load(ctx context.Context, read txn.Reader) (revision int64, err error) {
	resp, err := read(ctx, clientv3.OpGet(v.prefix, clientv3.WithPrefix()))
	if err != nil {
		return 0, fmt.Errorf("recipes: read the shards of %q: %w", v.name, err)
	}
	kvs := resp.Responses[0].GetResponseRange().GetKvs()
	slices.SortFunc(kvs, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })

	for _, kv := range kvs {
		if err := v.checkCount(kv); err != nil {
			return 0, err
		}
	}

	v.mu.Lock()
	defer v.mu.Unlock()
	v.workers, v.queues = nil, make([][]shardplan.Entry, v.shards)
	for _, kv := range kvs {
		v.add(kv)
	}

	// Workers that start together get an extra settleTime to take their shards.
	for shard := range v.releases {
		v.releases[shard] = shardRelease{seen: time.Now().Add(settleTime)}
	}
	return resp.Header.Revision, nil
}

// checkCount returns ErrShardsDiffer if the key belongs to a worker of this name with another count.
func (v *shareView) checkCount(kv *mvccpb.KeyValue) error {
	lock, ok := v.lockOf(kv)
	if !ok || strings.Contains(lock, "/") { // a longer name may be shared too, with a count of its own
		return nil
	}

	value := keys.ParseEntryValue(string(kv.Value))
	if value.Shards == 0 || value.Shards == v.shards {
		return nil
	}
	return fmt.Errorf("%w: %s shares %q in %d shards, not %d; stop all workers before you change the number",
		ErrShardsDiffer, value.Identity, v.name, value.Shards, v.shards)
}

// follow keeps the view up to date until ctx ends or the registration is lost, and signals each change.
func (v *shareView) follow(ctx context.Context, registration *Hold) error {
	signal := func() {
		select {
		case v.changed <- struct{}{}:
		default:
		}
	}
	poll := func(ctx context.Context) (revision int64, done bool, err error) {
		revision, err = v.load(ctx, registration.entry.read)
		if err == nil {
			signal()
		}
		return revision, false, err
	}
	apply := func(_ context.Context, events []*clientv3.Event) (done bool, err error) {
		v.apply(events)
		signal()
		return false, nil
	}

	// The watch lasts as long as the worker. With Await, the session would check its stream twice as often all that time.
	s := registration.entry.session
	return s.watches.FollowWatch(ctx, s.watches.Watch(ctx, v.prefix, clientv3.WithPrefix()), poll, apply)
}

// apply applies the events that follow the last load, in their order.
func (v *shareView) apply(events []*clientv3.Event) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, event := range events {
		if event.IsCreate() {
			v.add(event.Kv)
		}
		if event.Type == mvccpb.Event_DELETE {
			v.remove(event.Kv)
		}
	}
}

// add adds a key that is the newest so far. v.mu is held.
func (v *shareView) add(kv *mvccpb.KeyValue) {
	list := v.listOf(kv)
	if list == nil {
		return
	}
	if list == &v.workers && keys.ParseEntryValue(string(kv.Value)).Shards != v.shards { // it would never take its share
		return
	}
	*list = append(*list, shardplan.Entry{Key: string(kv.Key), Revision: kv.CreateRevision, Lease: clientv3.LeaseID(kv.Lease)})
}

// remove applies the deletion of a key. v.mu is held.
func (v *shareView) remove(kv *mvccpb.KeyValue) {
	if list := v.listOf(kv); list != nil {
		*list = slices.DeleteFunc(*list, func(e shardplan.Entry) bool { return e.Key == string(kv.Key) })
	}
	if shard, ok := v.shardOf(kv); ok {
		v.releases[shard] = shardRelease{revision: kv.ModRevision, seen: time.Now()}
	}
}

// listOf returns the list to which a key belongs, or nil. v.mu is held.
func (v *shareView) listOf(kv *mvccpb.KeyValue) *[]shardplan.Entry {
	if shard, ok := v.shardOf(kv); ok {
		return &v.queues[shard]
	}
	if lock, ok := v.lockOf(kv); ok && lock == workersLock {
		return &v.workers
	}
	return nil
}

// shardOf returns the shard that a key holds or waits for.
func (v *shareView) shardOf(kv *mvccpb.KeyValue) (shard int, ok bool) {
	lock, ok := v.lockOf(kv)
	if !ok {
		return 0, false
	}

	shard, err := strconv.Atoi(lock)
	if err != nil || shard < 0 || shard >= v.shards || strconv.Itoa(shard) != lock { // "07" is another lock than "7"
		return 0, false
	}
	return shard, true
}

// lockOf returns the name of the lock that a key holds or waits for, without the name of the Share and its slash.
func (v *shareView) lockOf(kv *mvccpb.KeyValue) (lock string, ok bool) {
	path, _, _, ok := keys.Split(string(kv.Key))
	if !ok {
		return "", false
	}
	return strings.CutPrefix(keys.Name(path), v.name+"/")
}

// registered returns the registrations, oldest first.
func (v *shareView) registered() []shardplan.Entry {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.workers)
}

// overdueFor returns the free shards that a worker must adopt because the workers have changed again, although those shards
// were released more than settleTime ago.
//
// Each such shard has one adopter, so that the workers do not all queue for it. It is one of the workers that registered before
// the release, because only they know how long the shard has been free. They all saw the same revision, so they agree.
// If there is no such worker, as for a shard that has never had an owner, the oldest worker adopts it.
func (v *shareView) overdueFor(worker clientv3.LeaseID) (shards []int) {
	v.mu.Lock()
	defer v.mu.Unlock()

	if len(v.workers) == 0 { // the worker's own registration is gone, so it is about to end
		return nil
	}

	for shard, release := range v.releases {
		if len(v.queues[shard]) > 0 || time.Since(release.seen) <= settleTime {
			continue
		}
		witnesses, _ := slices.BinarySearchFunc(v.workers, release.revision, func(e shardplan.Entry, revision int64) int {
			return cmp.Compare(e.Revision, revision)
		})

		// The revision varies the choice, so that a shard does not always go to the worker that a deploy stops next.
		adopter := (int64(shard) + release.revision) % int64(max(witnesses, 1))
		if v.workers[adopter].Lease == worker {
			shards = append(shards, shard)
		}
	}
	return shards
}

// shardOrder says what a worker is to do about a shard.
type shardOrder int

const (
	leaveShard shardOrder = iota // give it up, or stop waiting for it
	keepShard                    // go on if it still works on it, because the planned owner does not wait for it yet
	takeShard                    // wait for it, and work on it
	adoptShard                   // take it if this lasts, because nobody holds it, and the planned owner does not ask for it
)

// orders returns what the plan asks of a worker, by shard. It also returns the workers that the plan is for.
func (v *shareView) orders(worker clientv3.LeaseID) (orders []shardOrder, workers []shardplan.Entry) {
	v.mu.Lock()
	defer v.mu.Unlock()

	orders = make([]shardOrder, v.shards)
	for shard, owner := range shardplan.Owners(v.workers, v.queues) {
		queue := v.queues[shard]
		isOwners := func(e shardplan.Entry) bool { return e.Lease == owner }
		switch {
		case owner == worker:
			orders[shard] = takeShard
		case len(queue) == 0:
			orders[shard] = adoptShard
		case queue[0].Lease == worker && !slices.ContainsFunc(queue, isOwners):
			orders[shard] = keepShard
		}
	}
	return orders, slices.Clone(v.workers)
}
