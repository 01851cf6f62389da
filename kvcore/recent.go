package kvcore

import (
	"bytes"
	"math"
	"slices"

	"github.com/coordd/coordd/kvcore/internal/index"
)

// The tail keeps flushed records only for cursors that lag. There they share the events, and a compaction does not end
// them. RecentEvents and RecentBytes bound how far they may lag.

// entryOverhead is the approximate memory of an entry and its event, besides the record.
const entryOverhead = 256

// fitsRecent reports whether the tail may keep so many flushed records.
func (o *Options) fitsRecent(records uint64, bytes int) bool {
	return int(records) <= o.RecentEvents && bytes <= o.RecentBytes
}

// fitsSpare reports whether the tail may keep so many flushed records that no cursor needs.
func (o *Options) fitsSpare(records uint64, bytes int) bool {
	return o.SpareBytes == 0 || bytes+int(records)*entryOverhead <= o.SpareBytes
}

// trim drops flushed records while the tail exceeds its limits. It reports whether it dropped any.
func (s *Store) trim() bool {
	t, o := &s.current.tail, &s.options
	needed := s.notified.Load() + 1 // must be loaded first: cursors do not know yet that they need later revisions
	needed = min(needed, s.watchers.oldestNeeded())
	from := t.first
	for ; from < s.flushed; from++ {
		e, records := t.at(from), s.flushed-from
		if o.fitsRecent(records, s.recent) && (e.rev.Main >= needed || o.fitsSpare(records, s.recent)) {
			break
		}
		s.recent -= entryBytes(e)
	}
	dropped := from > t.first
	t.dropBefore(from)
	return dropped
}

// recall reads records back into the tail before a compaction at a revision overtakes a cursor that needs them. Such a
// cursor has started in the past, at records that were dropped because nobody needed them.
func (s *Store) recall(compact int64) {
	t := &s.current.tail
	from := max(s.watchers.oldestNeeded(), s.current.compact, s.current.skips.back(t.floor-1, int64(s.options.RecentEvents)))
	if from >= min(compact, t.floor) {
		return
	}
	r := s.newReadTxn()
	records, floor, size := s.fitting(r, from)
	for i := range records { // the backend's bytes are valid only until close
		e := &records[i]
		e.key, e.data = bytes.Clone(e.key), bytes.Clone(e.data)
	}
	if r.close() == nil && floor < compact { // after an error, the cursor ends as if it lagged too far
		t.prepend(records, floor)
		s.recent += size
	}
}

// fitting returns the newest records before the tail, from a main revision on, that the tail may keep. They are complete
// from the revision floor on, and have size bytes.
func (s *Store) fitting(r *readTxn, from int64) (records []entry, floor int64, size int) {
	t, end := &s.current.tail, index.Revision{Main: math.MaxInt64}
	if t.first < t.next {
		end = t.at(t.first).rev
	}
	floor = from
	for k, v := range r.stored(from, t.floor) {
		var record storedRecord
		if !r.ok(record.parse(k, v)) || record.rev.Compare(end) >= 0 {
			break
		}
		records = append(records, entry{rev: record.rev, key: record.kv.Key, data: v, tombstone: record.tombstone})
		size += entryBytes(&records[len(records)-1])
		for len(records) > 0 && !s.options.fitsRecent(s.flushed-t.first+uint64(len(records)), s.recent+size) {
			floor, size, records = records[0].rev.Main+1, size-entryBytes(&records[0]), records[1:]
		}
	}
	return records, floor, size
}

// lag notes that a cursor needs the revisions from one on. The caller holds mu.
func (g *registry) lag(c *Cursor, from int64) {
	if c.needs == 0 {
		g.lagging = append(g.lagging, c)
	}
	if c.needs == 0 || from < c.needs {
		c.needs = from
	}
}

// oldestNeeded returns the oldest revision that a cursor has still to read, or the highest number if all have caught up.
// It waits for no cursor: for one that is in use, its last known position counts.
func (g *registry) oldestNeeded() int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	oldest := int64(math.MaxInt64)
	g.lagging = slices.DeleteFunc(g.lagging, func(c *Cursor) bool {
		if c.mu.TryLock() {
			c.needs = c.position()
			c.mu.Unlock()
		}
		if c.needs != 0 {
			oldest = min(oldest, c.needs)
		}
		return c.needs == 0
	})
	return oldest
}

// position returns the first revision that the cursor has still to read, or 0 if there is none. The caller holds mu.
func (c *Cursor) position() int64 {
	wake := c.wake.Load()
	if wake == 0 || c.closed || c.compacted != 0 {
		return 0
	}
	return max(wake, c.next)
}
