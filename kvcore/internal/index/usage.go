package index

import "bytes"

// Usage is what the keys of a range take in the store.
type Usage struct {
	Keys    int64
	Bytes   int64 // of the newest revisions: see RecordBytes
	History int64 // bytes that a compaction of all revisions would free
}

// recordOverhead is what a record takes besides its key and value.
const recordOverhead = 64

// RecordBytes returns about what a revision of a key takes in the store file: its key and value,
// and 64 bytes for the rest of the record and its entry in a page.
func RecordBytes(key, value int) int64 { return int64(recordOverhead + key + value) }

// tombstoneBytes returns at most what the deletion of a key adds to the store file. Long keys may leave pages half empty.
func tombstoneBytes(key int) int64 {
	const longKey = 256
	if key > longKey {
		return 2 * RecordBytes(key, 0)
	}
	return RecordBytes(key, 0)
}

// TombstoneBytes returns at most what the deletion of all keys adds to the store file. It takes constant time.
func (s Reader) TombstoneBytes() int64 { return s.top.node.tombstones }

// Usage returns what the keys of [key, end) take now. The end {0} means all keys from key on. It
// takes logarithmic time.
func (s Reader) Usage(key, end []byte) Usage {
	return s.top.usage(spanOf(key, end))
}

// Usage is Reader.Usage for the writer.
func (t *Tree) Usage(key, end []byte) Usage { return t.top.usage(spanOf(key, end)) }

// Size returns what the newest revision of a key takes, or 0 if the key is not live.
func (t *Tree) Size(key []byte) int64 {
	it, _ := t.top.node.find(key)
	return it.sizes().bytes
}

// NextDeep returns the first key of [key, end) with more than so many slashes, or nil. It also
// finds deleted keys that have a history. It skips subtrees without such keys.
func (s Reader) NextDeep(key, end []byte, slashes int) []byte {
	it, _ := s.top.first(spanOf(key, end), func(k *child) bool { return k.node.slashes > slashes }, func(it item) bool { return slashesIn(it.key) > slashes })
	return it.key
}

// sizes aggregates the keys of a subtree.
type sizes struct {
	bytes, history int64 // see Usage
	tombstones     int64 // see TombstoneBytes
	slashes        int   // no key has more; less may be true after keys were removed
}

func (s sizes) plus(o sizes) sizes {
	return sizes{s.bytes + o.bytes, s.history + o.history, s.tombstones + o.tombstones, max(s.slashes, o.slashes)}
}

// minus returns what to add to the sizes of a subtree after one of its keys changed from o to s.
func (s sizes) minus(o sizes) sizes {
	return sizes{s.bytes - o.bytes, s.history - o.history, s.tombstones - o.tombstones, s.slashes}
}

func (it *item) sizes() sizes {
	s := sizes{history: it.past.bytes, slashes: slashesIn(it.key)}
	switch {
	case it.live():
		s.bytes, s.tombstones = it.bytes(&it.state), tombstoneBytes(len(it.key))
	case !it.fresh():
		s.history += it.bytes(&it.state)
	}
	return s
}

func slashesIn(key []byte) int { return bytes.Count(key, []byte{'/'}) }

// asChild computes the sizes and the summary of the node from its slots.
func (n *node) asChild() child {
	n.sizes = sizes{}
	for i := range n.len() {
		if n.leaf() {
			it := n.items.at(i)
			n.sizes = n.plus(it.sizes())
		} else {
			n.sizes = n.plus(n.children[i].node.sizes)
		}
	}
	return child{n, n.summarize()}
}

func (k *child) usage(b span) (all Usage) {
	n := k.node
	if b.from == nil && b.to == nil {
		return Usage{k.live, n.bytes, n.history}
	}
	first, last := n.slots(b)
	for i := first; i < last; i++ {
		var part Usage
		if n.leaf() {
			it := n.items.at(i)
			part = Usage{it.summary().live, it.sizes().bytes, it.sizes().history}
		} else {
			part = n.children[i].usage(b.within(i, first, last))
		}
		all = Usage{all.Keys + part.Keys, all.Bytes + part.Bytes, all.History + part.History}
	}
	return all
}
