// Package index keeps the keys of the store in order, and for each key the revisions that
// are not compacted.
//
// It is a B+ tree in memory. Each inner slot has aggregates over the live keys below it:
// their number, and the smallest and largest revisions of creation and modification. So a
// count, or the key that changed last, needs no walk. Each node has the bytes that its keys
// take in the store. One goroutine writes. Readers take a Snapshot, which never changes:
// after it, the writer copies each node before a change.
package index

import (
	"cmp"
	"fmt"
	"slices"
)

// Revision is a point in history: Main counts transactions, Sub the changes within one.
type Revision struct{ Main, Sub int64 }

// Compare orders revisions in time: -1, 0 or +1.
func (r Revision) Compare(o Revision) int {
	return cmp.Or(cmp.Compare(r.Main, o.Main), cmp.Compare(r.Sub, o.Sub))
}

// Key is a live key at some revision. Do not modify its bytes.
type Key struct {
	Key      []byte
	Created  int64    // main revision of its last creation
	Modified Revision // its newest change
	Version  int64    // changes since it was created, from 1
}

// Tree is the writer's handle. It is not safe for concurrent use; its snapshots are.
type Tree struct {
	top    child
	newest Revision
	epoch  uint64 // snapshots share the nodes of older epochs

	// The path to the key last located: the nodes from top to the leaf, and the slot in it.
	path []*child
	slot int
}

// New returns an empty tree.
func New() *Tree {
	return &Tree{top: child{node: &node{}}}
}

// Snapshot returns the tree as it is now, in constant time.
func (t *Tree) Snapshot() Snapshot {
	t.epoch++
	return Snapshot{t.Reader()}
}

// Reader is for the writer's own reads. Unlike Snapshot, it does not make the next change copy
// its path, so it is valid only until that change. The keys that it has returned stay valid.
func (t *Tree) Reader() Reader { return Reader{top: t.top, newest: t.newest.Main} }

// Put records a change of key at rev, which must be above every revision recorded so far. size
// is that of the new value. Put returns the key's state after it.
func (t *Tree) Put(key []byte, size int, rev Revision) Key {
	it := t.locate(key, true)
	next := state{main: rev.Main, created: rev.Main, version: 1, sub: uint32(rev.Sub), size: uint32(size)}
	if it.live() {
		next.created, next.version = it.created, it.version+1
	}
	return t.change(it, next)
}

// Delete records a tombstone of key at rev, which must be above every revision recorded so
// far. It returns false, and records nothing, if the key is not live.
func (t *Tree) Delete(key []byte, rev Revision) bool {
	if it, ok := t.top.node.find(key); !ok || !it.live() {
		return false
	}
	t.change(t.locate(key, false), state{main: rev.Main, sub: uint32(rev.Sub)})
	return true
}

// change gives the item last located a new state.
func (t *Tree) change(it item, next state) Key {
	if next.modified().Compare(t.newest) <= 0 {
		panic(fmt.Sprintf("index: change of %q at %v, not above %v", it.key, next.modified(), t.newest))
	}
	t.newest = next.modified()
	before := it
	it.change(next)
	t.update(before, it)
	return it.now()
}

// update stores the item last located, which was before until then.
func (t *Tree) update(before, it item) {
	t.path[len(t.path)-1].node.items.set(t.slot, it)
	old, now := before.summary(), it.summary()
	growth := it.sizes().minus(before.sizes())
	for _, k := range slices.Backward(t.path) {
		k.node.sizes = k.node.plus(growth)
		var ok bool
		if k.summary, ok = k.replace(old, now); !ok {
			k.summary = k.node.summarize()
		}
	}
}

// own makes sure that no snapshot shares the node of k, and returns it.
func (t *Tree) own(k *child) *node {
	if k.node.epoch != t.epoch {
		k.node = k.node.clone(t.epoch)
	}
	return k.node
}

// locate returns a key, and keeps the path to it, which the writer then owns. A missing key
// becomes a fresh item if insert is true. For that, locate splits full nodes on the way down,
// so that a parent always has room for the sibling of a child that splits.
func (t *Tree) locate(key []byte, insert bool) item {
	n := t.own(&t.top)
	if insert && n.full() {
		n = &node{epoch: t.epoch, items: items{slots: []slot{{}}}, children: []child{t.top}, sizes: n.sizes}
		n.split(0, key)
		t.top.node = n
	}
	t.path = append(t.path[:0], &t.top)
	for !n.leaf() {
		i := n.childIndex(key)
		if t.own(&n.children[i]).full() && insert {
			n.split(i, key)
			i = n.childIndex(key)
		}
		t.path = append(t.path, &n.children[i])
		n = n.children[i].node
	}
	var found bool
	if t.slot, found = n.items.search(key); !found {
		n.items.insert(t.slot, key)
	}
	return n.items.at(t.slot)
}
