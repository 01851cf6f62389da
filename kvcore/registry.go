package kvcore

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// registry finds the cursors that match a changed key.
type registry struct {
	count atomic.Int64 // number of cursors, read without mu

	mu      sync.Mutex
	keys    map[string][]*Cursor // the cursors of single keys
	ranges  *interval[*Cursor]
	lastID  uint64
	lagging []*Cursor // all that are not caught up, and some that were not a moment ago
}

func (g *registry) add(c *Cursor) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.count.Add(1)
	if c.end != "" {
		g.lastID++
		c.id = g.lastID
		g.ranges = g.ranges.with(c.key, c.end, c.id, c)
		return
	}
	c.id = uint64(len(g.keys[c.key]))
	g.keys[c.key] = append(g.keys[c.key], c)
}

// startInPast notes that a new cursor has events from its start on.
func (g *registry) startInPast(c *Cursor) {
	g.mu.Lock()
	defer g.mu.Unlock()
	c.wake.Store(c.start) // the writer may have set a later revision
	g.lag(c, c.start)
}

func (g *registry) remove(c *Cursor) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.count.Add(-1)
	if c.end != "" {
		g.ranges = g.ranges.without(c.key, c.id)
		return
	}
	same := g.keys[c.key]
	last := len(same) - 1
	same[c.id], same[last].id = same[last], c.id
	if g.keys[c.key] = slices.Delete(same, last, last+1); last == 0 {
		delete(g.keys, c.key)
	}
}

// wake marks the cursors that match entries from first on. It returns the caught-up ones.
func (g *registry) wake(t *tail, first uint64) (woken []*Cursor) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i := first; i < t.next; i++ {
		e := t.at(i)
		mark := func(c *Cursor) {
			if c.wants(e.tombstone) && c.mark(e.rev.Main) {
				g.lag(c, e.rev.Main)
				woken = append(woken, c)
			}
		}
		for _, c := range g.keys[string(e.key)] {
			mark(c)
		}
		g.ranges.stab(e.key, mark)
	}
	return woken
}

// wakeAll marks every cursor to check all revisions from rev on. It returns the caught-up ones.
func (g *registry) wakeAll(rev int64) (woken []*Cursor) {
	g.mu.Lock()
	defer g.mu.Unlock()
	all := slices.Concat(slices.Collect(maps.Values(g.keys))...)
	g.ranges.each(func(c *Cursor) { all = append(all, c) })
	for _, c := range all {
		g.lag(c, max(rev, c.start))
	}
	return slices.DeleteFunc(all, func(c *Cursor) bool { return !c.mark(max(rev, c.start)) })
}

// notify tells cursors about the entries from first on. Publish the entries first: then a
// cursor that has just found nothing new is still notified.
func (s *Store) notify(t *tail, first uint64) {
	if first == t.next {
		return
	}
	var woken []*Cursor
	if s.watchers.count.Load() > 0 {
		woken = s.watchers.wake(t, first)
	}
	s.notified.Store(t.at(t.next - 1).rev.Main)
	for _, c := range woken {
		c.ready()
	}
}
