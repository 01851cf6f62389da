package index

import (
	"bytes"
	"cmp"
	"slices"
)

// Bounds are inclusive bounds for main revisions; 0 means no bound.
type Bounds struct {
	MinCreate, MaxCreate int64
	MinModify, MaxModify int64
}

// Admit reports whether the revisions of a key are within the bounds.
func (b *Bounds) Admit(k Key) bool {
	return b.overlap(&summary{live: 1, minCreate: k.Created, maxCreate: k.Created, minModify: k.Modified.Main, maxModify: k.Modified.Main})
}

// overlap reports whether a live key of the summary may be within the bounds.
func (b *Bounds) overlap(s *summary) bool {
	return s.live > 0 && s.maxCreate >= b.MinCreate && (b.MaxCreate == 0 || s.minCreate <= b.MaxCreate) &&
		s.maxModify >= b.MinModify && (b.MaxModify == 0 || s.minModify <= b.MaxModify)
}

// ExtremeQuery asks for the first or last key in the order of creation or of newest changes.
type ExtremeQuery struct {
	ByModify bool // not by creation
	Largest  bool
	Bounds
}

// Extreme returns the live key of [key, end) that the query asks for. The range is as in
// Ascend. If several keys have the same main revision, it returns the first in key order.
// It reads only the newest revision.
//
// The search is branch and bound over the aggregates. It reads a few paths from the root if
// there are no revision bounds, or if either all keys of the range satisfy them or none.
// Other bounds cost one read for each node that has keys inside and outside of the bounds.
// These are few nodes if key names rise with revisions, and else most of the range.
func (s Reader) Extreme(key, end []byte, q ExtremeQuery) (Key, bool) {
	if len(end) == 0 {
		k, ok := s.Get(key, s.newest)
		return k, ok && q.Admit(k)
	}
	e := s.explore(key, end, search{query: q})
	return e.best.now(), e.found
}

// Extremes is Extreme for the first n keys of a range with an end, in the order of the query. n must be small.
func (s Reader) Extremes(key, end []byte, q ExtremeQuery, n int) (keys []Key) {
	for _, r := range s.explore(key, end, search{query: q, limit: n}).kept {
		keys = append(keys, r.item.now())
	}
	return keys
}

// Any reports whether a live key of [key, end) is within the query's bounds.
func (s Reader) Any(key, end []byte, q ExtremeQuery) bool {
	return s.explore(key, end, search{query: q, any: true}).found
}

func (s Reader) explore(key, end []byte, e search) search {
	e.node(s.top.node, spanOf(key, end))
	return e
}

// rank returns the lowest rank of a key in the summary. The query asks for the lowest one.
func (q *ExtremeQuery) rank(s *summary) int64 {
	switch {
	case q.ByModify && q.Largest:
		return -s.maxModify
	case q.ByModify:
		return s.minModify
	case q.Largest:
		return -s.maxCreate
	default:
		return s.minCreate
	}
}

// search is the state of a search.
type search struct {
	query ExtremeQuery
	any   bool // stop at the first match
	found bool
	best  item
	rank  int64 // of best
	nodes int   // read so far: the cost of the search

	// A search with a limit keeps that many keys, the best first. Once it has them, best is the last one: the key to beat.
	limit int
	kept  []ranked
}

type ranked struct {
	item item
	rank int64
}

func (e *search) node(n *node, b span) {
	e.nodes++
	first, last := n.slots(b)
	if n.leaf() {
		for i := first; i < last; i++ {
			e.offer(n.items.at(i))
		}
		return
	}
	// Read the most promising slots first, so that the others can be skipped.
	var buffer [fanOut]candidate
	queue := buffer[:0]
	for i := first; i < last; i++ {
		if s := &n.children[i].summary; e.query.overlap(s) {
			queue = append(queue, candidate{i, e.query.rank(s)})
		}
	}
	slices.SortStableFunc(queue, func(a, b candidate) int { return cmp.Compare(a.rank, b.rank) })
	for _, c := range queue {
		// The name of a slot is a lower bound of its keys, except in slot 0.
		if e.found && (e.any || c.rank > e.rank ||
			c.rank == e.rank && c.slot > 0 && string(e.best.key) < string(n.items.name(c.slot))) {
			continue
		}
		e.node(n.children[c.slot].node, b.within(c.slot, first, last))
	}
}

// offer makes a key the best one if it satisfies the query and is better than the others.
func (e *search) offer(it item) {
	s := it.summary()
	if !e.query.overlap(&s) {
		return
	}
	rank := e.query.rank(&s)
	switch isBetter := !e.found || rank < e.rank || rank == e.rank && string(it.key) < string(e.best.key); {
	case isBetter && e.limit > 0:
		e.keep(ranked{it, rank})
	case isBetter:
		e.found, e.best, e.rank = true, it, rank
	}
}

func (e *search) keep(r ranked) {
	i, _ := slices.BinarySearchFunc(e.kept, r, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), bytes.Compare(a.item.key, b.item.key))
	})
	e.kept = slices.Insert(e.kept, i, r)
	if len(e.kept) >= e.limit {
		last := e.kept[e.limit-1]
		e.kept, e.found, e.best, e.rank = e.kept[:e.limit], true, last.item, last.rank
	}
}

// candidate is a slot that may hold a better key.
type candidate struct {
	slot int
	rank int64
}
