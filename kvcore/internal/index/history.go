package index

import (
	"iter"
	"math"
)

// Never is a main revision that no store reaches.
const Never = math.MaxInt64

// Version is one change of a key: a put or a deletion.
type Version struct {
	Written  int64 // its main revision
	Obsolete int64 // a compaction at this main revision or a later one forgets it; Never for a current value
	Deleted  bool
	Key      []byte // must not be changed
	Bytes    int64  // see RecordBytes
}

// Versions yields the versions that Usage counts as history, and the current values that were written after
// the main revision currentAfter. They come in key order. It skips the subtrees that have neither.
func (s Reader) Versions(currentAfter int64) iter.Seq[Version] {
	return func(yield func(Version) bool) {
		mayHave := func(k *child) bool { return k.stale > 0 || k.maxModify > currentAfter }
		s.top.first(span{}, mayHave, func(it item) bool { return !it.yieldVersions(currentAfter, yield) })
	}
}

// yieldVersions returns false if yield did.
func (it *item) yieldVersions(currentAfter int64, yield func(Version) bool) bool {
	describe := func(s state, replaced int64) Version {
		v := Version{Written: s.main, Obsolete: replaced, Deleted: !s.live(), Key: it.key, Bytes: it.bytes(&s)}
		if v.Deleted {
			v.Obsolete = s.main
		}
		return v
	}

	older := it.older()
	for i, s := range older {
		replaced := it.main
		if i+1 < len(older) {
			replaced = older[i+1].main
		}
		if !yield(describe(s, replaced)) {
			return false
		}
	}

	if it.live() && it.main <= currentAfter {
		return true
	}
	return yield(describe(it.state, Never))
}
