package index

import "slices"

// fanOut bounds the slots of a node. Larger nodes make a flatter tree, but the writer
// copies a whole node at its first change after a snapshot.
const fanOut = 32

// nameBytes bounds the names in a leaf, which are copied when a key is inserted or removed.
// Long keys may exceed it: an oversized leaf splits before its third key.
const nameBytes = 4 << 10

// node is a leaf or an inner node with children.
//
// Readers share the items of an inner node, which are names only. The name in a slot is a
// lower bound for the keys of its child, except in slot 0, and an upper one for earlier children.
type node struct {
	epoch    uint64 // of the tree when this node was made
	items    items
	children []child // of an inner node, in key order
	sizes            // not in child, which the writer copies with all its neighbours
}

// child is a slot of an inner node.
type child struct {
	node *node
	summary
}

func (n *node) leaf() bool { return n.children == nil }
func (n *node) len() int   { return n.items.len() }

// full reports whether n must split before it gets another slot.
func (n *node) full() bool {
	return n.len() >= fanOut || n.leaf() && len(n.items.names) >= nameBytes && n.len() > 1
}

// clone copies a node for the writer.
func (n *node) clone(epoch uint64) *node {
	if n.leaf() {
		return &node{epoch: epoch, items: n.items.clone(), sizes: n.sizes}
	}
	return &node{epoch: epoch, items: n.items, children: fitted(n.children), sizes: n.sizes}
}

// childIndex returns the slot of the child that key belongs to.
func (n *node) childIndex(key []byte) int {
	return n.items.after(key, 1) - 1 // slot 0 also holds the keys below its name
}

// find returns the key, if it is in the tree.
func (n *node) find(key []byte) (it item, ok bool) {
	for !n.leaf() {
		n = n.children[n.childIndex(key)].node
	}
	i, ok := n.items.search(key)
	if ok {
		it = n.items.at(i)
	}
	return it, ok
}

// summarize computes the aggregates of the node from its slots.
func (n *node) summarize() summary {
	var s summary
	if n.leaf() {
		for i := range n.items.len() {
			it := n.items.at(i)
			s = s.merge(it.summary())
		}
	}
	for i := range n.children {
		s = s.merge(n.children[i].summary)
	}
	return s
}

// splitPoint returns the first slot that moves when n splits to make room for key.
func (n *node) splitPoint(key []byte) int {
	if last := n.len() - 1; string(n.items.name(last)) < string(key) {
		return last // so that ascending keys fill nodes
	}

	half := n.len() / 2
	if !n.leaf() {
		return half
	}
	next, exists := n.items.search(key)
	if exists || next == 0 {
		return half
	}

	// A key right after the newest one suggests keys that ascend within the leaf, as the attempts of a lock do. After a split
	// there, they are added at the end of a leaf, which copies no names.
	if n.items.isNewest(next - 1) {
		return next
	}
	return half
}

// split moves the upper part of the full child i, which the writer owns, to a new sibling.
func (n *node) split(i int, key []byte) {
	left := n.children[i].node
	right := &node{epoch: left.epoch}
	at := left.splitPoint(key)
	low := left.items.name(at)
	if left.leaf() {
		low = separator(left.items.name(at-1), low)
	} else {
		left.children, right.children = fitted(left.children[:at]), fitted(left.children[at:])
	}
	left.items, right.items = left.items.part(0, at), left.items.part(at, left.len())
	n.children[i] = left.asChild()
	n.insertChild(i+1, low, right.asChild())
}

// separator returns the shortest name that is above left and not above right.
func separator(left, right []byte) []byte {
	return right[:shared(left, right)+1]
}

// insertChild inserts a child as slot i. The keys of the child start at low.
func (n *node) insertChild(i int, low []byte, k child) {
	n.items = n.items.clone()
	n.items.insert(i, low)
	n.children = insert(n.children, i, k)
}

// remove removes slot i.
func (n *node) remove(i int) {
	if !n.leaf() {
		n.items = n.items.clone()
		n.children = slices.Delete(n.children, i, i+1)
	}
	n.items.remove(i)
}

// fitted returns a copy with little spare capacity: most nodes are copied before they grow.
func fitted[S any](s []S) []S {
	return append(grown[S](nil, len(s)), s...)
}

// grown returns s with capacity for n more slots. A new array has few spare slots.
func grown[S any](s []S, n int) []S {
	const step = 4
	need := len(s) + n
	if need <= cap(s) {
		return s
	}
	return append(make([]S, 0, (need+step-1)/step*step), s...)
}

func insert[S any](s []S, i int, v S) []S {
	return slices.Insert(grown(s, 1), i, v)
}

// summary aggregates the keys of a subtree, with main revisions. It is zero without keys.
type summary struct {
	live                 int64 // keys that are not deleted
	stale                int64 // keys that may have something to compact
	minCreate, maxCreate int64 // over live keys; 0 if there are none
	minModify, maxModify int64
}

// merge returns the summary of the keys of s and o.
func (s summary) merge(o summary) summary {
	o.stale += s.stale
	switch {
	case s.live == 0:
		return o
	case o.live == 0:
		s.stale = o.stale
		return s
	}
	return summary{
		live:      s.live + o.live,
		stale:     o.stale,
		minCreate: min(s.minCreate, o.minCreate),
		maxCreate: max(s.maxCreate, o.maxCreate),
		minModify: min(s.minModify, o.minModify),
		maxModify: max(s.maxModify, o.maxModify),
	}
}

// replace returns the summary after one key changed from before to after. ok is false if
// before held an extreme that after does not reach: then the caller must call summarize.
func (s summary) replace(before, after summary) (_ summary, ok bool) {
	s.stale += after.stale - before.stale
	s.live -= before.live
	if gone := after.live == 0; before.live > 0 && s.live > 0 &&
		(before.minCreate == s.minCreate && (gone || after.minCreate > s.minCreate) ||
			before.maxCreate == s.maxCreate && (gone || after.maxCreate < s.maxCreate) ||
			before.minModify == s.minModify && (gone || after.minModify > s.minModify) ||
			before.maxModify == s.maxModify && (gone || after.maxModify < s.maxModify)) {
		return s, false
	}
	after.stale = 0
	return s.merge(after), true
}
