package index

import "iter"

// OldState is a state of a key that a compaction can forget: a deletion, or a put that a later change has replaced.
type OldState struct {
	Written  int64 // its main revision
	Obsolete int64 // a compaction at this main revision or a later one forgets it
	Deleted  bool
	KeyBytes int
	Bytes    int64 // see RecordBytes
}

// OldStates yields all states that Usage counts as history, in key order. It skips subtrees without history.
func (s Reader) OldStates() iter.Seq[OldState] {
	return func(yield func(OldState) bool) {
		hasHistory := func(k *child) bool { return k.stale > 0 }
		s.top.first(span{}, hasHistory, func(it item) bool { return !it.oldStates(yield) })
	}
}

// oldStates returns false if yield did.
func (it *item) oldStates(yield func(OldState) bool) bool {
	describe := func(s state, replaced int64) OldState {
		old := OldState{Written: s.main, Obsolete: replaced, Deleted: !s.live(), KeyBytes: len(it.key), Bytes: it.bytes(&s)}
		if old.Deleted {
			old.Obsolete = s.main
		}
		return old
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
	return it.live() || yield(describe(it.state, it.main))
}
