package index

import (
	"iter"
	"math"
)

// Snapshot is the tree at one moment. It never changes, and any number of goroutines may
// read it. Whatever outlasts the next change of the tree must have this type, and not Reader.
type Snapshot struct{ Reader }

// Reader reads a tree. Unless it is part of a Snapshot, it is valid only until the next change.
//
// Its methods read the state at a main revision, which must not be below the compacted
// revision. For a revision above the newest one they return the newest state.
type Reader struct {
	top    child
	newest int64 // main revision of the last change
}

// Get returns the state of key at main revision at, if it was live then.
func (s Reader) Get(key []byte, at int64) (Key, bool) {
	if it, ok := s.top.node.find(key); ok {
		return it.at(at)
	}
	return Key{}, false
}

// History yields the uncompacted changes of key from main revision from on, oldest first,
// and which of them are deletions.
func (s Reader) History(key []byte, from int64) iter.Seq2[Revision, bool] {
	return func(yield func(rev Revision, tombstone bool) bool) {
		it, ok := s.top.node.find(key)
		if !ok || it.main < from {
			return
		}
		for _, s := range it.older()[it.until(from-1):] {
			if !yield(s.modified(), !s.live()) {
				return
			}
		}
		yield(it.modified(), !it.live())
	}
}

// UnchangedUntil returns the first main revision from from on at which a key of [key, end) may have changed, or math.MaxInt64. It
// looks at no more than limit keys, deleted ones included: for a larger range it returns from.
func (s Reader) UnchangedUntil(key, end []byte, from int64, limit int) int64 {
	until := int64(math.MaxInt64)
	_, isLarge := s.top.first(spanOf(key, end), func(*child) bool { return true }, func(it item) bool {
		if n := it.until(from - 1); n < len(it.older()) {
			until = min(until, it.older()[n].main)
		} else if it.main >= from {
			until = min(until, it.main)
		}
		limit--
		return limit < 0
	})
	if isLarge {
		return from
	}
	return until
}

// Ascend yields the keys of [key, end) that were live at main revision at, in key order. An
// empty end selects only key, and the end {0} selects all keys from key on.
func (s Reader) Ascend(key, end []byte, at int64) iter.Seq[Key] {
	return func(yield func(Key) bool) {
		if len(end) == 0 {
			if k, ok := s.Get(key, at); ok {
				yield(k)
			}
		} else {
			s.top.node.ascend(spanOf(key, end), at, at >= s.newest, yield)
		}
	}
}

// Count returns how many keys Ascend yields. It takes logarithmic time for the newest
// revision, and walks the range for older ones.
func (s Reader) Count(key, end []byte, at int64) int64 {
	if len(end) == 0 || at < s.newest {
		var count int64
		for range s.Ascend(key, end, at) {
			count++
		}
		return count
	}
	return s.top.node.count(spanOf(key, end), s.top.live)
}

// span is the range [from, to) of keys; nil means no bound. Below the root, a bound is
// dropped if all keys of the node satisfy it.
type span struct{ from, to []byte }

func spanOf(key, end []byte) span {
	if len(end) == 1 && end[0] == 0 {
		end = nil
	}
	return span{key, end}
}

// slots returns the slots [first, last) of n that may hold keys of the range.
func (n *node) slots(b span) (first, last int) {
	last = n.len()
	if b.from != nil && b.to != nil && string(b.from) >= string(b.to) {
		return 0, 0
	}
	if n.leaf() {
		if b.from != nil {
			first, _ = n.items.search(b.from)
		}
		if b.to != nil {
			last, _ = n.items.search(b.to)
		}
		return first, last
	}
	if b.from != nil {
		first = n.childIndex(b.from)
	}
	if b.to != nil {
		last = n.items.afterNear(b.to, first+1)
	}
	return first, last
}

// within returns the bounds that remain to be checked in slot i of [first, last).
func (b span) within(i, first, last int) span {
	if i != first {
		b.from = nil
	}
	if i != last-1 {
		b.to = nil
	}
	return b
}

// count returns the number of live keys in the range. The whole node has live of them.
func (n *node) count(b span, live int64) int64 {
	if b.from == nil && b.to == nil || live == 0 {
		return live
	}
	var count int64
	first, last := n.slots(b)
	if n.leaf() {
		for i := first; i < last; i++ {
			if n.items.live(i) {
				count++
			}
		}
		return count
	}
	for i := first; i < last; i++ {
		count += n.children[i].node.count(b.within(i, first, last), n.children[i].live)
	}
	return count
}

// ascend visits the range as of main revision at. If that is current, it skips nodes without
// live keys. It returns false if visit did.
func (n *node) ascend(b span, at int64, current bool, visit func(Key) bool) bool {
	first, last := n.slots(b)
	if n.leaf() {
		for i := first; i < last; i++ {
			if current && !n.items.live(i) {
				continue
			}
			it := n.items.at(i)
			if k, ok := it.at(at); ok && !visit(k) {
				return false
			}
		}
		return true
	}
	for i := first; i < last; i++ {
		if current && n.children[i].live == 0 {
			continue
		}
		if !n.children[i].node.ascend(b.within(i, first, last), at, current, visit) {
			return false
		}
	}
	return true
}

// first returns the first item of the range that matches. It skips the subtrees for which mayMatch is false.
func (k *child) first(b span, mayMatch func(*child) bool, matches func(item) bool) (item, bool) {
	if !mayMatch(k) {
		return item{}, false
	}
	n := k.node
	first, last := n.slots(b)
	for i := first; i < last; i++ {
		if !n.leaf() {
			if it, ok := n.children[i].first(b.within(i, first, last), mayMatch, matches); ok {
				return it, true
			}
		} else if it := n.items.at(i); matches(it) {
			return it, true
		}
	}
	return item{}, false
}
