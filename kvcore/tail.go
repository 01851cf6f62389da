package kvcore

import (
	"encoding/binary"
	"slices"
	"sort"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/kvcore/index"
)

// entry is a record in memory.
type entry struct {
	rev       index.Revision
	key       []byte // within data
	data      []byte
	tombstone bool
	writeInfo *writeInfo                   // shared by consecutive records
	event     atomic.Pointer[mvccpb.Event] // created by the first cursor that needs it, shared by all
}

// chunkEntries is a compromise: each chunk is an allocation, and the tail drops only whole chunks.
const chunkEntries = 256

type chunk [chunkEntries]entry

// tail is the newest part of the revision log: all records that are not in the backend
// yet, and before them some that are. Entries are numbered from the opening of the store.
//
// The writer appends in place, after the entries that readers know. So a copy of a tail
// is an immutable view of its entries. Chunks are dropped from the front, in a new list.
type tail struct {
	chunks []*chunk
	first  uint64 // sequence number of the first entry of the first chunk
	next   uint64 // of the next entry to be appended
	floor  int64  // lowest main revision that the tail holds completely
}

func (t *tail) at(sequence uint64) *entry {
	i := sequence - t.first
	return &t.chunks[i/chunkEntries][i%chunkEntries]
}

// append returns the next entry for the writer to fill.
func (t *tail) append() *entry {
	if t.next-t.first == uint64(len(t.chunks))*chunkEntries {
		t.chunks = append(t.chunks, new(chunk))
	}
	t.next++
	return t.at(t.next - 1)
}

// drop removes the oldest n chunks.
func (t *tail) drop(n int) {
	if n == 0 {
		return
	}
	last := t.at(t.first + uint64(n)*chunkEntries - 1).rev.Main
	t.floor = last + 1
	t.first += uint64(n) * chunkEntries
	t.chunks = slices.Clone(t.chunks[n:])
}

// search returns the sequence number of the first entry at or after rev. It starts at the
// end, because most callers look for new entries.
func (t *tail) search(rev index.Revision) uint64 {
	all, last := t.next-t.first, uint64(1)
	for last < all && t.at(t.next-last).rev.Compare(rev) >= 0 {
		last *= 2
	}
	last = min(last, all)
	from := t.next - last
	return from + uint64(sort.Search(int(last), func(i int) bool {
		return t.at(from+uint64(i)).rev.Compare(rev) >= 0
	}))
}

// find returns the entry at rev, or nil if the tail does not hold it.
func (t *tail) find(rev index.Revision) *entry {
	if t.first == t.next || rev.Compare(t.at(t.first).rev) < 0 {
		return nil
	}
	if i := t.search(rev); i < t.next && t.at(i).rev == rev {
		return t.at(i)
	}
	return nil
}

// arena provides memory for encoded records, many per allocation.
type arena struct{ free []byte }

const arenaBytes = 64 << 10

// encode returns the record of kv.
func (a *arena) encode(kv *mvccpb.KeyValue) []byte {
	maxBytes := len(kv.Key) + len(kv.Value) + 6*(1+binary.MaxVarintLen64) // each field has a tag and a varint
	if maxBytes > arenaBytes/8 {
		return appendKeyValue(make([]byte, 0, maxBytes), kv)
	}
	if len(a.free) < maxBytes {
		a.free = make([]byte, arenaBytes)
	}
	record := appendKeyValue(a.free[:0], kv)
	a.free = a.free[len(record):]
	return slices.Clip(record)
}
