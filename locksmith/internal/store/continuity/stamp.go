package continuity

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// Stamp tells whether some keys have changed, without their values. A put raises the highest revision among them, and a
// deletion lowers their count. A restore changes every stamp. The zero value says that nothing is known about the keys.
type Stamp struct {
	isKnown  bool
	count    int64
	modified int64
	restores int
}

// IsKnown reports whether the stamp comes from an answer of the store.
func (s Stamp) IsKnown() bool { return s.isKnown }

// Matches reports whether the keys are certain to be as they were at an earlier stamp.
func (s Stamp) Matches(earlier Stamp) bool { return s.isKnown && s == earlier }

// StampReads turns reads of keys and ranges into the reads that [Tracker.Stamp] needs. Each returns the number of its keys,
// and the name of the newest one.
func StampReads(of ...clientv3.Op) (reads []clientv3.Op) {
	for _, keys := range of {
		reads = append(reads, Newest(keys, 0))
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

// Stamp returns one stamp for all keys of some answers to [StampReads]. The tracker must have observed their transaction.
func (t *Tracker) Stamp(answers []*pb.ResponseOp) Stamp {
	t.mu.Lock()
	defer t.mu.Unlock()

	s := Stamp{isKnown: true, restores: t.restores}
	for _, answer := range answers {
		found := answer.GetResponseRange()
		s.count += found.GetCount()
		for _, kv := range found.GetKvs() {
			s.modified = max(s.modified, kv.ModRevision)
		}
	}
	return s
}
