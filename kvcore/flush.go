package kvcore

import (
	"fmt"
	"slices"

	"github.com/coordd/coordd/kvcore/backend"
)

// queue adds a change other than a record for the next Flush. A nil value deletes the key.
func (s *Store) queue(bucket backend.Bucket, key, value []byte) {
	s.pending = append(s.pending, backend.Change{Bucket: bucket, Key: key, Value: value})
	const overhead = 64 // in memory: a compaction queues many small changes
	s.unflushed.Add(int64(overhead + len(key) + len(value)))
}

// entryBytes returns the approximate size of an entry in the backend.
func entryBytes(e *entry) int { return revisionBytes + len(e.data) }

// Unflushed returns how many applied bytes are not in the backend yet.
func (s *Store) Unflushed() (bytes int) { return int(s.unflushed.Load()) }

// Flush writes everything that was applied before the call to the backend, in one batch.
// It returns the applied index that is then durable. Apply may run concurrently. After an
// error, do not rely on the backend.
func (s *Store) Flush() (index uint64, err error) {
	s.flushing.Lock()
	defer s.flushing.Unlock()
	s.mu.Lock()
	v, first, changes, closed := s.current, s.flushed, s.pending, s.closed
	unflushed := s.unflushed.Load()
	s.pending = nil
	s.mu.Unlock()
	if closed {
		return 0, ErrClosed
	}
	durable, _ := v.backend.Applied()
	if first == v.tail.next && len(changes) == 0 && v.applied.index == durable {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.trim() { // a cursor has caught up
			s.publish()
		}
		return durable, nil
	}
	b := v.backend.Begin(v.applied.index, v.applied.term)
	const fewMore = 8 // the journal, the chain and the applied position
	b.Grow(int(v.tail.next-first) + len(changes) + fewMore)
	keys, recordBytes := make([]byte, 0, (v.tail.next-first)*tombstoneBytes), 0
	for i := first; i < v.tail.next; i++ {
		e := v.tail.at(i)
		from := len(keys)
		keys = appendRevision(keys, e.rev, e.tombstone)
		b.Put(backend.Key, keys[from:len(keys):len(keys)], e.data)
		recordBytes += entryBytes(e)
	}
	// Changes follow the records, because a compaction may delete some of these records.
	b.Add(changes...)
	if !slices.Equal(v.loans, s.saved) {
		b.Add(v.loans.change())
	}
	if format := v.format(); v.applied.chain != 0 || format > formatFirst || len(s.saved) > 0 { // the last loan takes its format along
		b.Put(backend.Meta, chainKey, encodeChain(v.applied, format))
	}
	journal := v.writeJournal(b, s.journal, first)
	err = v.backend.Commit(b)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.pending = append(changes, s.pending...)
		return 0, fmt.Errorf("kvcore: flush: %w", err)
	}
	s.unflushed.Add(-unflushed)
	s.recent += recordBytes
	s.flushed, s.journal = v.tail.next, journal
	s.saved = v.loans
	s.trim()
	s.publish()
	return v.applied.index, nil
}
