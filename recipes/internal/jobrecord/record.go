// Package jobrecord reads and changes what a store keeps about a job, below the path of the job's lock.
//
// The [Record] alone decides whether a due time has run. The [History] and the [Extras] only tell operators what has happened, so
// a damaged one never stops the job. [Stored] is all three, for callers that do not hold the lock.
package jobrecord

import (
	"cmp"
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// recordKeys returns all keys of the record of the job at a path.
func recordKeys(path string) []string {
	return []string{path + keys.Ran, path + keys.Begun, path + keys.Unfinished, path + keys.History, path + keys.Extra, path + keys.Cancelled}
}

// Record says for which time a job has last run, and has the keys from which that follows.
type Record struct {
	Path string
	Last time.Time // for which the job has last run to its end

	Ran, Begun, History          *mvccpb.KeyValue // nil if the key does not exist
	unfinished, extra, cancelled *mvccpb.KeyValue
}

// Exists reports whether anything is stored about the job.
func (r Record) Exists() bool { return cmp.Or(r.Ran, r.Begun, r.History, r.extra) != nil }

// ReadRecord reads the record of the job at a path.
func ReadRecord(ctx context.Context, read txn.Reader, path string) (Record, error) {
	resp, err := read(ctx, RecordReads(path)...)
	if err != nil {
		return Record{}, fmt.Errorf("recipes: last run of %s: %w", path, err)
	}
	return RecordIn(path, resp.Responses)
}

// RecordReads returns the reads for RecordIn.
func RecordReads(path string) (reads []clientv3.Op) {
	for _, key := range recordKeys(path) {
		reads = append(reads, clientv3.OpGet(key))
	}
	return reads
}

// RecordIn returns the record in the answers to RecordReads.
func RecordIn(path string, answers []*pb.ResponseOp) (Record, error) {
	var kvs []*mvccpb.KeyValue
	for _, answer := range answers {
		kvs = append(kvs, answer.GetResponseRange().GetKvs()...)
	}
	return newRecord(path, indexByKey(kvs))
}

// newRecord reads the keys of a job. With an error, the record only lacks the time of the last run.
func newRecord(path string, byKey map[string]*mvccpb.KeyValue) (Record, error) {
	r := Record{
		Path:       path,
		Ran:        byKey[path+keys.Ran],
		Begun:      byKey[path+keys.Begun],
		unfinished: byKey[path+keys.Unfinished],
		History:    byKey[path+keys.History],
		extra:      byKey[path+keys.Extra],
		cancelled:  byKey[path+keys.Cancelled],
	}

	// In a full store, a run is recorded only by the deletion of its key Unfinished.
	newest := r.Ran
	if r.unfinished == nil && r.Begun.GetModRevision() >= r.Ran.GetModRevision() {
		newest = r.Begun
	}
	if newest != nil && r.Last.UnmarshalText(newest.Value) != nil {
		return r, fmt.Errorf("recipes: the value of %s is %.40q, not a time", newest.Key, newest.Value)
	}
	return r, nil
}

func indexByKey(kvs []*mvccpb.KeyValue) map[string]*mvccpb.KeyValue {
	byKey := make(map[string]*mvccpb.KeyValue, len(kvs))
	for _, kv := range kvs {
		byKey[string(kv.Key)] = kv
	}
	return byKey
}

// TimeText returns a due time as the keys of a record have it.
func TimeText(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// SettleUpTo returns the operations after which the job at a path runs only for later times than last.
func SettleUpTo(path string, last time.Time) []clientv3.Op {
	return append(txn.DeletePrefixes(path+keys.Ran+"/"), clientv3.OpPut(path+keys.Ran, TimeText(last)))
}

// JustBefore returns the value of keys.Ran that opens a due time again, in all releases, and keeps the earlier times settled.
func JustBefore(due time.Time) time.Time { return due.Add(-time.Nanosecond) }

// IsCancelled reports whether a due time is the last that was cancelled.
func (r Record) IsCancelled(due time.Time) bool {
	return string(r.cancelled.GetValue()) == TimeText(due)
}

// applyCancellation corrects the result of a run that was cut short after a cancellation. Its holder may not have known why.
func (r Record) applyCancellation(run *Run) {
	if (run.Result == Interrupted || run.Result == Lost) && r.IsCancelled(run.Due) {
		run.Result = Cancelled
	}
}
