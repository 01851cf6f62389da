package index

import (
	"slices"
	"sort"
)

// items holds the keys of a leaf in order, with their states. Most memory of the index is
// here. While every key of a leaf was written only once, a key costs 20 bytes besides its
// name. Keys without older states have no pointers that the garbage collector must follow.
type items struct {
	names    []byte // all names, concatenated; readers share them, so the writer only appends beyond what readers have
	slots    []slot
	versions []versions // parallel to slots; nil while every key was written only once
}

// slot holds the end of a key's name, and the revision and value size of the key's newest change.
type slot struct {
	end       uint32 // within names
	sub, size uint32
	main      [2]uint32 // the high and the low half: an int64 would need 4 bytes of padding
}

func (s *slot) revision() int64 { return int64(s.main[0])<<32 | int64(s.main[1]) }

// versions is the rest of a key's states.
//
// A key that was put once and then deleted, as each attempt of a lock is, needs no history. The put is packed into the fields
// that a deletion does not use: its main revision is created, its sub revision is ^version, and the slot has its size.
type versions struct {
	created, version int64
	past             *history // nil without older states, and for a packed key
}

func (v *versions) isPacked() bool { return v.version < 0 }

// history is the older states of a key.
type history struct {
	states []state // oldest first; the writer appends beyond what readers have
	bytes  int64   // that they take in the store
}

// state is what a key is after a change. After a deletion, created and version are 0.
type state struct {
	main, created, version int64
	sub, size              uint32 // size is that of the value
}

func (s *state) live() bool         { return s.version != 0 }
func (s *state) modified() Revision { return Revision{s.main, int64(s.sub)} }

// item is a key with its states. A deleted key stays until a compaction forgets it.
type item struct {
	key []byte // immutable
	state
	past history  // without states if the key is packed: use older to read them
	put  [1]state // the only older state of a packed key; otherwise zero
}

func (it *item) isPacked() bool { return it.put[0].live() }

// older returns the states before the newest one, oldest first. The result may point into the item.
func (it *item) older() []state {
	if it.isPacked() {
		return it.put[:]
	}
	return it.past.states
}

// unpack gives a packed key a history that can change.
func (it *item) unpack() {
	if it.isPacked() {
		it.past.states, it.put = []state{it.put[0]}, [1]state{}
	}
}

// fresh reports whether the key has no state yet.
func (it *item) fresh() bool { return it.main == 0 }

// writtenOnce reports whether the only state of the key is the put that has created it.
func (it *item) writtenOnce() bool {
	return it.created == it.main && it.version == 1 && len(it.past.states) == 0
}

func (it *item) now() Key { return it.as(&it.state) }

func (it *item) as(s *state) Key {
	return Key{Key: it.key, Created: s.created, Modified: s.modified(), Version: s.version}
}

func (it *item) summary() summary {
	var s summary
	if len(it.past.states) > 0 || !it.live() && !it.fresh() {
		s.stale = 1
	}
	if it.live() {
		s.live = 1
		s.minCreate, s.maxCreate = it.created, it.created
		s.minModify, s.maxModify = it.main, it.main
	}
	return s
}

// bytes returns what one of the item's states takes in the store.
func (it *item) bytes(s *state) int64 { return RecordBytes(len(it.key), int(s.size)) }

// change makes s the newest state.
func (it *item) change(s state) {
	switch {
	case it.fresh():
	case it.writtenOnce() && !s.live():
		it.put[0], it.past.bytes = it.state, it.bytes(&it.state)
	default:
		it.unpack()
		it.past = history{append(it.past.states, it.state), it.past.bytes + it.bytes(&it.state)}
	}
	it.state = s
}

// until returns how many of the older states began at or before main revision rev.
func (it *item) until(rev int64) int {
	older := it.older()
	return sort.Search(len(older), func(i int) bool { return older[i].main > rev })
}

// at returns the key at main revision rev, if it was live then.
func (it *item) at(rev int64) (Key, bool) {
	if it.main <= rev {
		return it.now(), it.live()
	}
	n := it.until(rev)
	if n == 0 {
		return Key{}, false
	}
	s := &it.older()[n-1]
	return it.as(s), s.live()
}

// obsolete counts the oldest states that no reader at or after main revision rev can see:
// those before the newest one at or before rev, and that one too if it is a deletion.
func (it *item) obsolete(rev int64) int {
	n, last := len(it.older())+1, &it.state
	if it.main > rev {
		if n = it.until(rev); n == 0 {
			return 0
		}
		last = &it.older()[n-1]
	}
	if last.live() {
		n--
	}
	return n
}

// forget drops the oldest n states. If no state remains, the item is fresh again.
func (it *item) forget(n int, drop func(rev Revision, tombstone bool)) {
	it.unpack()
	older := min(n, len(it.past.states))
	for _, s := range it.past.states[:older] {
		drop(s.modified(), !s.live())
		it.past.bytes -= it.bytes(&s)
	}
	it.past.states = it.past.states[older:]
	if older >= len(it.past.states) { // release the memory, but do not copy a long history in each step
		it.past.states = append([]state(nil), it.past.states...)
	}
	if n > older {
		drop(it.modified(), !it.live())
		*it = item{key: it.key}
	}
}

func (s *items) len() int { return len(s.slots) }

// start returns where the name of key i begins. i may be one past the last key.
func (s *items) start(i int) uint32 {
	if i == 0 {
		return 0
	}
	return s.slots[i-1].end
}

func (s *items) name(i int) []byte {
	end := s.slots[i].end
	return s.names[s.start(i):end:end]
}

// live reports whether key i is not deleted.
func (s *items) live(i int) bool { return s.versions == nil || s.versions[i].version > 0 }

// at returns key i.
func (s *items) at(i int) item {
	at := &s.slots[i]
	it := item{key: s.name(i), state: state{main: at.revision(), sub: at.sub, size: at.size}}
	switch {
	case s.versions != nil && s.versions[i].isPacked():
		v := &s.versions[i]
		it.put[0] = state{main: v.created, created: v.created, version: 1, sub: uint32(^v.version), size: at.size}
		it.size, it.past.bytes = 0, it.bytes(&it.put[0])
	case s.versions != nil:
		it.created, it.version = s.versions[i].created, s.versions[i].version
		if past := s.versions[i].past; past != nil {
			it.past = *past
		}
	case !it.fresh():
		it.created, it.version = it.main, 1
	}
	return it
}

// set changes the states of key i.
func (s *items) set(i int, it item) {
	if s.versions == nil && !it.writtenOnce() {
		all := make([]versions, len(s.slots), cap(s.slots))
		for i := range all {
			old := s.at(i)
			all[i] = versions{old.created, old.version, nil}
		}
		s.versions = all
	}
	at := &s.slots[i]
	at.main, at.sub, at.size = [2]uint32{uint32(it.main >> 32), uint32(it.main)}, it.sub, it.size

	switch {
	case s.versions == nil:
	case it.isPacked():
		put := &it.put[0]
		s.versions[i], at.size = versions{put.main, ^int64(put.sub), nil}, put.size
	case len(it.past.states) > 0:
		past := it.past
		s.versions[i] = versions{it.created, it.version, &past}
	default:
		s.versions[i] = versions{it.created, it.version, nil}
	}
}

// after returns the index of the first key above key. It ignores the keys before lo.
func (s *items) after(key []byte, lo int) int {
	hi := len(s.slots)
	for lo < hi {
		mid := int(uint(lo+hi) >> 1)
		if string(s.name(mid)) <= string(key) {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo
}

// afterNear is after for a key that is probably below key lo, such as the end of a short range.
func (s *items) afterNear(key []byte, lo int) int {
	if lo < len(s.slots) && string(key) < string(s.name(lo)) {
		return lo
	}
	return s.after(key, lo)
}

// search returns the index of key, or where to insert it.
func (s *items) search(key []byte) (i int, ok bool) {
	i = s.after(key, 0)
	if i > 0 && string(s.name(i-1)) == string(key) {
		return i - 1, true
	}
	return i, false
}

// isNewest reports whether no key has changed after key i.
func (s *items) isNewest(i int) bool {
	return !slices.ContainsFunc(s.slots, func(other slot) bool { return other.revision() > s.slots[i].revision() })
}

// insert adds key at index i, as a fresh item.
func (s *items) insert(i int, key []byte) {
	start := s.start(i)
	if i == s.len() {
		s.names = append(s.names, key...)
	} else {
		s.names = slices.Concat(s.names[:start], key, s.names[start:])
	}

	s.slots = insert(s.slots, i, slot{end: start})
	for j := range s.slots[i:] {
		s.slots[i+j].end += uint32(len(key))
	}
	if s.versions != nil {
		s.versions = insert(s.versions, i, versions{})
	}
}

func (s *items) remove(i int) {
	start, end := s.start(i), s.slots[i].end
	s.names = slices.Concat(s.names[:start], s.names[end:])
	s.slots = slices.Delete(s.slots, i, i+1)
	for j := range s.slots[i:] {
		s.slots[i+j].end -= end - start
	}
	if s.versions != nil {
		s.versions = slices.Delete(s.versions, i, i+1)
	}
}

// clone returns a copy for the writer. It shares the names, so the writer must not change s afterwards.
func (s *items) clone() items {
	c := items{names: s.names, slots: fitted(s.slots)}
	if s.versions != nil {
		c.versions = fitted(s.versions)
	}
	return c
}

// part returns a copy of the keys [from, to).
func (s *items) part(from, to int) items {
	start := s.start(from)
	p := items{names: slices.Clone(s.names[start:s.start(to)]), slots: fitted(s.slots[from:to])}
	for i := range p.slots {
		p.slots[i].end -= start
	}
	if s.versions != nil {
		p.versions = fitted(s.versions[from:to])
	}
	return p
}

// push appends a key, which must be above all others.
func (s *items) push(it item) {
	s.names = append(s.names, it.key...)
	s.slots = append(s.slots, slot{end: uint32(len(s.names))})
	if s.versions != nil {
		s.versions = append(s.versions, versions{})
	}
	s.set(s.len()-1, it)
}
