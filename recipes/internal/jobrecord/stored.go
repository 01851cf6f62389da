package jobrecord

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/scan"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Stored is all that the store has about a job, at one revision.
type Stored struct {
	Path    string
	byKey   map[string]*mvccpb.KeyValue
	Record  Record
	History History // settled
	Extras  Extras  // settled
}

func newStored(path string, byKey map[string]*mvccpb.KeyValue) *Stored {
	j := &Stored{Path: path, byKey: byKey}
	// One damaged record must not hide the other jobs. Its own starts get the error.
	j.Record, _ = newRecord(path, byKey)
	holds := func(attempt string) bool { return j.KeyOfAttempt(attempt) != nil }
	j.History = j.Record.SettledHistory(holds)
	j.Extras = j.Record.settledExtras(holds)
	return j
}

// KeyOfAttempt returns the key of an attempt in the lock's queue, or nil.
func (j *Stored) KeyOfAttempt(attempt string) *mvccpb.KeyValue {
	return j.byKey[j.Path+keys.WritersDir+attempt]
}

// PutExtras returns the put that replaces the extra runs.
func (j *Stored) PutExtras(extras Extras) clientv3.Op {
	return clientv3.OpPut(j.Path+keys.Extra, keys.JSON(extras))
}

// Read reads the job with this name. An unknown job has a Record that does not exist.
func Read(ctx context.Context, kv clientv3.KV, name string) (*Stored, error) {
	path, err := keys.Path(reserved.Locks, name)
	if err != nil {
		return nil, err
	}
	kvs, _, err := scan.Prefixes(ctx, txn.NewReads(kv), path+"/")
	if err != nil {
		return nil, fmt.Errorf("recipes: read the job %q: %w", name, err)
	}
	return newStored(path, indexByKey(kvs)), nil
}

// Update applies the operations that change returns, without the job's lock. If the record has changed meanwhile, Update
// calls change again. A hedged copy of the transaction may have been that change.
func Update(ctx context.Context, kv clientv3.KV, name string, change func(*Stored) ([]clientv3.Op, error)) error {
	for {
		j, err := Read(ctx, kv, name)
		if err != nil {
			return err
		}
		ops, err := change(j)
		if err != nil || len(ops) == 0 {
			return err
		}
		update := txn.Txn{Then: ops}
		for _, key := range recordKeys(j.Path) {
			update.If = append(update.If, txn.ModifiedAt(key, j.byKey[key].GetModRevision()))
		}
		resp, _, err := txn.Hedged(kv)(ctx, update)
		if err != nil {
			return fmt.Errorf("recipes: update the job %q: %w", name, err)
		}
		if resp.Succeeded {
			return nil
		}
	}
}

// Next returns the first due time for which the job has not run and is not running: see recipes.Job.
func (j *Stored) Next() time.Time { return j.History.next(j.Record.Last) }

// Runs returns the last runs of all kinds, the newest first.
func (j *Stored) Runs() []Run { return j.Extras.mergedWith(j.History.Runs) }

// List returns the jobs among all keys below the prefix of locks.
func List(kvs []*mvccpb.KeyValue) (jobs []*Stored) {
	for path, kvs := range scan.Directories(reserved.Locks+"/", kvs) {
		isOfJob := func(kv *mvccpb.KeyValue) bool { return strings.HasPrefix(string(kv.Key), path+keys.Ran) }
		if slices.ContainsFunc(kvs, isOfJob) {
			jobs = append(jobs, newStored(path, indexByKey(kvs)))
		}
	}
	return jobs
}
