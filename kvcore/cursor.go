package kvcore

import (
	"bytes"
	"errors"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/coordd/coordd/kvcore/internal/index"
)

// WatchOptions select the events that a cursor returns.
type WatchOptions struct {
	// Key and RangeEnd have the same meaning as in a range request.
	Key, RangeEnd []byte
	// StartRevision is the first revision to return, in the past or the future. 0 or less
	// means the revision after the current one.
	StartRevision int64
	// PrevKV adds the previous version of the key to each event, unless that is compacted.
	PrevKV bool
	// NoPut and NoDelete exclude events of that type.
	NoPut, NoDelete bool
	// MayWait is called before Next reads from the disk; nil: not needed.
	MayWait func()
}

// Cursor is a position in the history of a key range. It holds no events: Next reads them
// from the tail or the backend. One goroutine at a time may use it.
type Cursor struct {
	store *Store
	id    uint64 // distinguishes ranges with one start; for a single key, the position in its list. Guarded by registry.mu
	needs int64  // no earlier revision is still to be read; 0: not in registry.lagging. Guarded by registry.mu
	key   string
	end   string // as in a range request: empty for a single key
	start int64  // WatchOptions.StartRevision; 0: the revision after the current one
	ready func()

	mayWait func() // WatchOptions.MayWait

	prevKV, noPut, noDelete bool
	closed                  bool // guarded by mu

	// wake is 0 while the cursor is caught up. Otherwise it is the first revision that
	// may have new events: all earlier ones were returned or do not match. The writer
	// sets wake after publishing a view, and only if wake is 0. Next sets it to 0 and
	// then checks for a newer view. If there is one, Next sets wake again and overwrites
	// what the writer may have stored in between.
	wake atomic.Int64

	mu        sync.Mutex
	next      int64 // first revision that Next has not processed
	compacted int64 // see CompactRevision
}

// Watch returns a cursor. The writer calls ready when a caught-up cursor may have new
// events; ready must not block. A cursor with a past StartRevision has events from the
// start, so call Next first. ready may be called once more while Close runs.
func (s *Store) Watch(o WatchOptions, ready func()) *Cursor {
	c := &Cursor{
		store: s, key: string(o.Key), end: string(o.RangeEnd), start: max(o.StartRevision, 0), ready: ready,
		mayWait: o.MayWait, prevKV: o.PrevKV, noPut: o.NoPut, noDelete: o.NoDelete,
	}
	// Register the cursor before loading the view, so that it learns of every later one.
	s.watchers.add(c)
	c.mu.Lock() // the registry may read the position already
	defer c.mu.Unlock()
	v := s.view.Load()
	switch {
	case c.start == 0:
		c.next = v.revision + 1
	case c.start <= v.revision:
		if first := v.skips.watchableFrom(max(c.start, v.compact)); first > c.start {
			c.compacted = first
		}
		s.watchers.startInPast(c)
	}
	return c
}

// Range returns the key and range end that the cursor was opened with.
func (c *Cursor) Range() (key, rangeEnd []byte) { return []byte(c.key), []byte(c.end) }

// StartRevision returns the first revision that was asked for, or 0.
func (c *Cursor) StartRevision() int64 { return c.start }

// wants reports whether the cursor returns events of this type.
func (c *Cursor) wants(tombstone bool) bool {
	return tombstone && !c.noDelete || !tombstone && !c.noPut
}

func (c *Cursor) matches(key []byte) bool { return inRange(string(key), c.key, c.end) }

// inRange reports whether a key is in a range of the API.
func inRange(key, from, end string) bool {
	if end == "" {
		return key == from
	}
	return key >= from && (end == unbounded || key < end)
}

// mark records an event at rev, and reports whether the cursor was caught up.
func (c *Cursor) mark(rev int64) bool {
	return rev >= c.start && c.wake.Load() == 0 && c.wake.CompareAndSwap(0, rev)
}

// Close ends the cursor: Next returns no more events.
func (c *Cursor) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.closed {
		c.closed = true
		c.store.watchers.remove(c)
	}
}

// Revision returns up to which revision Next has returned all matching events.
func (c *Cursor) Revision() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	notified := c.store.notified.Load() // must be loaded before wake
	wake := c.wake.Load()
	if wake == 0 {
		return max(notified, c.next-1)
	}
	// Restore may have woken a cursor that waits for a future revision.
	return min(max(wake, c.next)-1, c.store.view.Load().revision)
}

// CompactRevision returns 0 while the cursor has its position. If that is compacted, or a restore has skipped it, the result is
// the first later revision at which a cursor can start.
func (c *Cursor) CompactRevision() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.compacted
}

// Next returns the next events and advances the cursor. It returns whole revisions,
// oldest first: at least one, and about maxBytes at most. more reports whether to call
// Next again, also without events, because each call does a limited amount of work. No
// events and more == false mean that the cursor is caught up, and ready will be called.
//
// A cursor opened below the compact revision gets ErrCompacted. So does a cursor that starts
// at a revision which a restore has skipped, and one that a compaction has overtaken, if it
// lags by more than the Options allow. The events are shared with other cursors: do not modify them.
func (c *Cursor) Next(maxBytes int) (events []*mvccpb.Event, more bool, err error) {
	return c.NextWithin(maxBytes, nil)
}

// NextWithin is Next with a budget for the events that it must copy from the backend. After an error of the budget, the cursor
// has not advanced.
func (c *Cursor) NextWithin(maxBytes int, budget *Budget) (events []*mvccpb.Event, more bool, err error) {
	budget.restart()
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		wake := c.wake.Load()
		if c.closed || wake == 0 {
			return nil, false, nil
		}
		v := c.store.view.Load()
		if c.checkStart(v); c.compacted != 0 {
			return nil, false, ErrCompacted
		}
		sc := scan{
			Cursor:  c,
			from:    max(c.next, wake),
			budget:  maxBytes,
			readTxn: readTxn{view: v, index: v.index.Reader, store: c.store, mayWait: c.mayWait, options: ReadOptions{Budget: budget}},
		}
		sc.run()
		switch err := sc.close(); {
		case errors.Is(err, errStale):
			continue
		case errors.Is(err, ErrCompacted):
			c.compacted = v.skips.watchableFrom(v.compact)
			return nil, false, err
		case err != nil:
			return nil, false, err
		}
		c.next = sc.from
		return sc.events, c.next <= v.revision || !c.markCaughtUp(v), nil
	}
}

// checkStart ends a cursor that has waited for a future revision, if a snapshot has shown that a restore skipped it.
func (c *Cursor) checkStart(v *view) {
	isWaiting := c.next <= c.start
	if isWaiting && v.skips.watchableFrom(c.start) > c.start {
		c.compacted = v.skips.watchableFrom(max(c.start, v.compact))
	}
}

// markCaughtUp marks the cursor as caught up with a view, or returns false if it is outdated.
func (c *Cursor) markCaughtUp(v *view) bool {
	c.wake.Store(0)
	if c.store.view.Load().revision == v.revision {
		return true
	}
	// If the cursor became idle while the writer was notifying, wake may be above the first
	// new revision. After Restore, next may be below start.
	c.wake.Store(max(c.next, c.start))
	return false
}

// Limits on the records that one call of Next scans; it always finishes the current
// revision. Records in the backend must be decoded.
const (
	maxRecent = 16384
	maxStored = 2048
	// With fewer revisions to process, a single-key cursor scans the tail, not the index.
	fewRevisions = 16
	// A cursor of a range of up to fewKeys asks the index where to go on.
	fewKeys = 256
)

// scan is one pass of a cursor through the revision log.
type scan struct {
	*Cursor
	readTxn
	from   int64 // first revision not scanned yet
	budget int   // bytes left
	looked int
	events []*mvccpb.Event
}

func (sc *scan) run() {
	sc.skipUnchanged()
	recent := sc.from >= sc.tail.floor
	switch {
	case sc.end == "" && sc.from > sc.compact && !(recent && sc.revision-sc.from < fewRevisions):
		sc.scanIndex()
	case recent:
		sc.scanTail()
	case sc.from < sc.compact:
		sc.err = ErrCompacted
	default:
		sc.scanBackend()
	}
}

// skipUnchanged advances the cursor of a small range to its next change. After an outage, thousands of clients resume quiet watches
// at the revisions of their last events. Each would otherwise read all that was written since.
func (sc *scan) skipUnchanged() {
	isFar := sc.from < sc.tail.floor || sc.revision-sc.from > fewKeys
	if sc.end != "" && isFar && sc.compact < sc.from && sc.from <= sc.revision {
		sc.from = min(sc.index.UnchangedUntil([]byte(sc.key), []byte(sc.end), sc.from, fewKeys), sc.revision+1)
	}
}

// full reports whether the scan must stop before revision rev. It advances from to rev.
func (sc *scan) full(rev int64, limit int) bool {
	sc.looked++
	between := rev > sc.from
	sc.from = rev
	return sc.err != nil || between && (sc.budget <= 0 && len(sc.events) > 0 || sc.looked > limit)
}

// scanIndex reads the changes of a single-key cursor from the index, which has all changes
// above the compact revision. So the cursor skips the changes of other keys.
func (sc *scan) scanIndex() {
	for rev, tombstone := range sc.index.History([]byte(sc.key), sc.from) {
		if sc.full(rev.Main, maxStored) {
			return
		}
		if sc.wants(tombstone) {
			data, e := sc.find(rev, tombstone)
			sc.add(rev, tombstone, data, e)
		}
	}
	sc.from = sc.revision + 1
}

// scanTail reads the rest of the tail.
func (sc *scan) scanTail() {
	for i := sc.tail.search(index.Revision{Main: sc.from}); i < sc.tail.next; i++ {
		e := sc.tail.at(i)
		if sc.full(e.rev.Main, maxRecent) {
			return
		}
		if sc.wants(e.tombstone) && sc.matches(e.key) {
			sc.add(e.rev, e.tombstone, e.data, e)
		}
	}
	sc.from = sc.revision + 1
}

// scanBackend reads the backend up to the start of the tail.
func (sc *scan) scanBackend() {
	for k, v := range sc.stored(sc.from, sc.tail.floor) {
		var r storedRecord
		if !sc.ok(r.parse(k, v)) || sc.full(r.rev.Main, maxStored) {
			return
		}
		if sc.wants(r.tombstone) && sc.matches(r.kv.Key) {
			sc.add(r.rev, r.tombstone, v, nil)
		}
	}
	sc.from = sc.tail.floor
}

// add adds the event of a record. e is the record's entry if it is in the tail.
func (sc *scan) add(rev index.Revision, tombstone bool, data []byte, e *entry) {
	var event *mvccpb.Event
	if e == nil {
		if !sc.spendOnValues(len(data)) {
			return
		}
		event = sc.newEvent(rev, tombstone, bytes.Clone(data))
	} else if event = e.event.Load(); event == nil {
		event = sc.newEvent(rev, tombstone, data)
		e.event.Store(event)
	}
	if sc.prevKV && rev.Main > sc.compact {
		if prev := sc.get(event.Kv.Key, rev.Main-1); prev != nil && sc.spendOnValues(len(prev.Key)+len(prev.Value)) {
			event = &mvccpb.Event{Type: event.Type, Kv: event.Kv, PrevKv: prev}
			sc.budget -= len(prev.Key) + len(prev.Value)
		}
	}
	sc.events = append(sc.events, event)
	sc.budget -= len(data)
}

// eventParts holds an event and its key-value pair in one allocation.
type eventParts struct {
	event mvccpb.Event
	kv    mvccpb.KeyValue
}

func (r *readTxn) newEvent(rev index.Revision, tombstone bool, data []byte) *mvccpb.Event {
	p := &eventParts{}
	r.decode(&p.kv, rev, data)
	p.event.Kv = &p.kv
	if tombstone {
		p.event.Type = mvccpb.Event_DELETE
		p.kv.ModRevision = rev.Main
	}
	return &p.event
}
