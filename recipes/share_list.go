package recipes

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/scan"
	"github.com/coordd/coordd/recipes/internal/shardplan"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// ShareState is for monitoring [Share]: [ReadShare] reports in it which workers own the shards of a name, at one revision.
type ShareState struct {
	Name    string        `json:"name"`
	Shards  int           `json:"shards"`  // the number of shards; 0 if no worker shares the name
	Workers []WorkerShare `json:"workers"` // the oldest first, and those that are stopping last
	// Unowned lists the shards that no worker holds. That includes a shard whose lock another program holds. A worker that
	// has crashed owns its shards until its TTL has passed.
	Unowned []int `json:"unowned"`
}

// WorkerShare is for showing one worker of a [ShareState].
type WorkerShare struct {
	Holder Holder `json:"holder"`
	Shards []int  `json:"shards"` // that it holds, in ascending order
	// Stopping says that the worker has left, and still holds shards whose functions have not returned.
	Stopping bool `json:"stopping,omitempty"`
}

// ReadShare returns the workers of [Share] for a name, with their shards. The store knows a name only while it has workers,
// so without any, the state has no shards. The user must be allowed to read the locks below "<name>/".
func ReadShare(ctx context.Context, kv clientv3.KV, name string) (ShareState, error) {
	state := ShareState{Name: name, Workers: []WorkerShare{}, Unowned: []int{}}
	var kvs []*mvccpb.KeyValue
	var shards int
	err := txn.RestartIfCompacted(func() (err error) {
		kvs, shards, err = readShareKeys(ctx, txn.NewReads(kv), name)
		return err
	})
	if err != nil {
		return state, fmt.Errorf("recipes: read the shards of %q: %w", name, err)
	}
	state.Shards = shards

	view := newShareView(name, shards)
	values := make(map[string]keys.EntryValue, len(kvs))
	for _, key := range kvs {
		view.add(key)
		values[string(key.Key)] = keys.ParseEntryValue(string(key.Value))
	}

	indexes := map[clientv3.LeaseID]int{} // into state.Workers
	addWorker := func(e shardplan.Entry, stopping bool) {
		indexes[e.Lease] = len(state.Workers)
		state.Workers = append(state.Workers, WorkerShare{Holder: Holder(values[e.Key].Holder), Shards: []int{}, Stopping: stopping})
	}
	for _, registration := range view.workers {
		addWorker(registration, false)
	}

	for shard, queue := range view.queues {
		if len(queue) == 0 || values[queue[0].Key].Shards != shards {
			state.Unowned = append(state.Unowned, shard)
			continue
		}

		if _, known := indexes[queue[0].Lease]; !known {
			addWorker(queue[0], true)
		}
		worker := &state.Workers[indexes[queue[0].Lease]]
		worker.Shards = append(worker.Shards, shard)
	}
	return state, nil
}

// readShareKeys returns the keys of the locks below a name, the oldest first, and the number of shards that its workers have.
// It reads the registrations first, because a name that is not shared can have any number of locks below it.
func readShareKeys(ctx context.Context, kv clientv3.KV, name string) (kvs []*mvccpb.KeyValue, shards int, err error) {
	prefix := sharePrefix(name)
	registrations, revision, err := scan.Prefixes(ctx, kv, prefix+workersLock+keys.ReadersDir)
	if err != nil {
		return nil, 0, err
	}

	for _, registration := range registrations {
		if n := keys.ParseEntryValue(string(registration.Value)).Shards; n >= 1 && n <= maxShards {
			shards = n
		}
	}
	if shards == 0 {
		return nil, 0, nil
	}

	kvs, _, err = scan.PrefixAt(ctx, kv, prefix, revision)
	if err != nil {
		return nil, 0, err
	}
	slices.SortFunc(kvs, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	return kvs, shards, nil
}
