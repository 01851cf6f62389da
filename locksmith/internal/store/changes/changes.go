// Package changes finds out whether keys have changed, without reading their values.
package changes

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Tracker compares some ranges of keys with their state at the last update. A put shows as a key with a later revision, and a
// deletion as another count. A key that has come and gone between two updates does not show.
//
// It makes no requests itself, so that one transaction can serve several trackers.
type Tracker struct {
	ranges []clientv3.Op

	cluster  uint64
	revision int64   // of the last update
	counts   []int64 // by range; nil before the first update
}

// Track returns a tracker for the keys of some reads.
func Track(reads ...clientv3.Op) *Tracker { return &Tracker{ranges: reads} }

// Reads returns the reads whose answers Update needs. While nothing changes, they return no keys.
func (t *Tracker) Reads() (reads []clientv3.Op) {
	for _, r := range t.ranges {
		reads = append(reads, Newest(r, t.revision))
	}
	return reads
}

// Newest returns a read of the number of keys in a range, and of the name of its last put if that came after a revision.
func Newest(of clientv3.Op, after int64) clientv3.Op {
	options := []clientv3.OpOption{clientv3.WithKeysOnly(), clientv3.WithMinModRev(after + 1)}
	if end := of.RangeBytes(); end != nil {
		options = append(options, clientv3.WithRange(string(end)), clientv3.WithLimit(1),
			clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend))
	}
	return clientv3.OpGet(string(of.KeyBytes()), options...)
}

// Update takes the answers to Reads, or to the reads of Track, and reports whether the keys may have changed. That is so at
// the first update, and if the header shows a restored store.
func (t *Tracker) Update(header *pb.ResponseHeader, answers []*pb.ResponseOp) (changed bool) {
	isRestored := header.GetRevision() < t.revision || IsLeap(t.revision, header.GetRevision())
	changed = t.counts == nil || header.GetClusterId() != t.cluster || isRestored
	counts := make([]int64, len(t.ranges))
	for i := range counts {
		answer := answers[i].GetResponseRange()
		counts[i] = answer.GetCount()
		for _, kv := range answer.GetKvs() {
			changed = changed || kv.ModRevision > t.revision
		}
	}
	changed = changed || !slices.Equal(counts, t.counts)
	t.cluster, t.revision, t.counts = header.GetClusterId(), header.GetRevision(), counts
	return changed
}

// IsLeap reports whether the revision has risen further between two answers than writes can explain. A restore raises it by a
// billion, less the writes that it loses.
func IsLeap(before, now int64) bool {
	const maxWrites = 100_000_000
	return now-before > maxWrites
}

// Reset makes the next update report a change. Call it when the store has not answered: it may come back with older data.
func (t *Tracker) Reset() { t.counts = nil }
