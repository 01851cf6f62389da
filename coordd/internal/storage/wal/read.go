package wal

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sync"
	"unique"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/coordd/internal/storage/disk"
)

// ErrNoEntry says that an entry is released, replaced by a snapshot, or not durable yet.
var ErrNoEntry = errors.New("wal: no such entry")

// location says where the record of an entry is.
type location struct {
	segment      unique.Handle[string] // path of the file
	offset       int64
	term         uint64
	size, digest uint32 // of the record. The checksum of its frame would need the whole frame
}

// locate returns the location of a record without its segment.
func locate(record []byte, offset int64, term uint64) location {
	return location{offset: offset, term: term, size: uint32(len(record)), digest: crc32.Checksum(record, castagnoli)}
}

// unwritten is an entry of the next frame. Its offset counts from the start of that frame.
type unwritten struct {
	index uint64
	location
}

// directory has the locations of the durable entries. It has its own lock, so that a reader does not wait for a sync.
type directory struct {
	mu        sync.Mutex
	before    uint64 // index before the first location
	locations []location
}

// put adds an entry, which is at most one above the last. It replaces all entries from its index on.
func (d *directory) put(index uint64, at location) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.before = min(d.before, index-1)
	d.locations = append(d.locations[:index-1-d.before], at)
}

// restart removes all entries. The next one follows index.
func (d *directory) restart(index uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.before, d.locations = index, nil
}

// release removes the entries up to index.
func (d *directory) release(index uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if index > d.before {
		n := min(index-d.before, uint64(len(d.locations)))
		d.before, d.locations = d.before+n, slices.Clone(d.locations[n:])
	}
}

// find returns the locations of the entries [lo, hi), or nil unless it has them all.
func (d *directory) find(lo, hi uint64) []location {
	d.mu.Lock()
	defer d.mu.Unlock()
	if lo <= d.before || hi <= lo || hi-1-d.before > uint64(len(d.locations)) {
		return nil
	}
	return slices.Clone(d.locations[lo-1-d.before : hi-1-d.before])
}

// Stat returns the term of a durable entry and the length of its data, without reading it. It fails with ErrNoEntry.
func (l *Log) Stat(index uint64) (term uint64, dataBytes int, err error) {
	found := l.directory.find(index, index+1)
	if found == nil {
		return 0, 0, fmt.Errorf("%w: %d", ErrNoEntry, index)
	}
	return found[0].term, int(found[0].size) - recordHeader, nil
}

// Entries reads the durable entries [lo, hi). It does not wait for Save. It fails with ErrNoEntry, and with ErrCorrupt if
// an entry differs from what was saved. No error of Entries is final.
func (l *Log) Entries(lo, hi uint64) ([]*raftpb.Entry, error) {
	left := l.directory.find(lo, hi)
	if left == nil && lo != hi {
		return nil, fmt.Errorf("%w: one of %d to %d", ErrNoEntry, lo, hi-1)
	}
	entries := make([]*raftpb.Entry, 0, len(left))
	for len(left) > 0 {
		n := 1
		for n < len(left) && left[n].segment == left[0].segment && left[n].offset-left[0].offset < windowBytes {
			n++
		}
		read, err := l.readNeighbors(left[:n])
		if err != nil {
			return nil, err
		}
		entries, left = append(entries, read...), left[n:]
	}
	return entries, nil
}

// readNeighbors reads entries of one segment with one system call.
func (l *Log) readNeighbors(all []location) ([]*raftpb.Entry, error) {
	first, last := all[0], all[len(all)-1]
	data := make([]byte, last.offset+int64(last.size)-first.offset)
	err := disk.ReadFile(l.fs, first.segment.Value(), func(file *io.SectionReader) error {
		_, err := file.ReadAt(data, first.offset)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("wal: read segment %s: %w", first.segment.Value(), err)
	}
	entries := make([]*raftpb.Entry, len(all))
	for i, at := range all {
		record := data[at.offset-first.offset:][:at.size]
		r, _, err := nextRecord(record)
		if err != nil || crc32.Checksum(record, castagnoli) != at.digest {
			return nil, corrupt(at.segment.Value(), at.offset, "the entry has changed since it was saved")
		}
		entries[i] = r.Entry
	}
	return entries, nil
}
