package recipes

import (
	"context"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// storedJob is all that the store has about a job, at one revision.
type storedJob struct {
	path    string
	keys    map[string]*mvccpb.KeyValue // may include those of other locks
	record  jobRecord
	history jobHistory // settled
	extras  extraRuns  // settled
}

func indexByKey(kvs []*mvccpb.KeyValue) map[string]*mvccpb.KeyValue {
	keys := make(map[string]*mvccpb.KeyValue, len(kvs))
	for _, kv := range kvs {
		keys[string(kv.Key)] = kv
	}
	return keys
}

func newStoredJob(path string, keys map[string]*mvccpb.KeyValue) *storedJob {
	j := &storedJob{path: path, keys: keys}
	// One damaged record must not hide the other jobs. Its own starts get the error.
	j.record, _ = newJobRecord(path, keys)
	holds := func(attempt string) bool { return j.keyOfAttempt(attempt) != nil }
	j.history = j.record.settledHistory(holds)
	j.extras = j.record.settledExtras(holds)
	return j
}

// keyOfAttempt returns the key of an attempt in the lock's queue, or nil.
func (j *storedJob) keyOfAttempt(attempt string) *mvccpb.KeyValue {
	return j.keys[j.path+keys.WritersDir+attempt]
}

func (j *storedJob) job() Job {
	return Job{
		Name:         keys.Name(j.path),
		Path:         j.path,
		Schedule:     j.history.Schedule,
		Next:         j.history.next(j.record.last),
		DelaySeconds: int64(j.history.Delay.Seconds()),
		Runs:         j.extras.mergedWith(j.history.Runs),
	}
}

func (j *storedJob) putHistory(h jobHistory) clientv3.Op {
	return clientv3.OpPut(j.path+keys.History, keys.JSON(h))
}

func (j *storedJob) putExtras(extras extraRuns) clientv3.Op {
	return clientv3.OpPut(j.path+keys.Extra, keys.JSON(extras))
}

func readStoredJob(ctx context.Context, kv clientv3.KV, name string) (*storedJob, error) {
	path, err := keys.Path(DefaultLockPrefix, name)
	if err != nil {
		return nil, err
	}
	kvs, _, err := readPrefixes(ctx, txn.NewReads(kv), []string{path + "/"})
	if err != nil {
		return nil, fmt.Errorf("recipes: read the job %q: %w", name, err)
	}
	return newStoredJob(path, indexByKey(kvs)), nil
}

// updateJob applies the operations that change returns, without the job's lock. If the record has changed meanwhile, updateJob
// calls change again. A hedged copy of the transaction may have been that change.
func updateJob(ctx context.Context, kv clientv3.KV, name string, change func(*storedJob) ([]clientv3.Op, error)) error {
	for {
		j, err := readStoredJob(ctx, kv, name)
		if err != nil {
			return err
		}
		ops, err := change(j)
		if err != nil || len(ops) == 0 {
			return err
		}
		update := txn.Txn{Then: ops}
		for _, key := range recordKeys(j.path) {
			update.If = append(update.If, txn.ModifiedAt(key, j.keys[key].GetModRevision()))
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
