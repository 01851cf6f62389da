package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
)

// watcher watches a range of keys on one machine after another, and continues where it stopped. It
// must see each event once and in order.
type watcher struct {
	world   *world
	options kvcore.WatchOptions
	next    int64 // the first revision that it has not seen
}

// newWatcher starts a watcher.
func newWatcher(w *world) {
	r := w.stream(fmt.Sprint("watcher", len(w.watchers)))
	one := &watcher{world: w, next: 1 + r.Int64N(20)}
	one.options = oneOf(r,
		kvcore.WatchOptions{Key: []byte{0}, RangeEnd: []byte{0}},
		kvcore.WatchOptions{Key: []byte("k00")},
		kvcore.WatchOptions{Key: []byte("k01"), RangeEnd: []byte("k09")},
		kvcore.WatchOptions{Key: []byte{0}, RangeEnd: []byte{0}, NoPut: true})
	pace := between(r, time.Millisecond, 2*time.Second)
	pause := func() time.Duration {
		if w.healed { // the watcher must reach the end soon
			return between(r, 0, min(pace, 20*time.Millisecond))
		}
		return between(r, 0, pace)
	}
	w.watchers = append(w.watchers, one)
	w.spawn(func(p *process) {
		for {
			p.sleep(pause())
			if up := running(w.hosts()); len(up) > 0 {
				one.follow(p, oneOf(r, up...), pause)
			}
		}
	})
}

// follow watches on one machine until its process ends or a number of steps has passed.
func (c *watcher) follow(p *process, m *machine, pause func() time.Duration) {
	process, store := m.process, m.store
	options := c.options
	options.StartRevision = c.next
	ready := true // read the cursor once before the first notification
	cursor := store.Watch(options, func() { ready = true })
	defer cursor.Close()
	for range 200 {
		p.sleep(pause())
		if m.process != process || m.node == nil || store.Removed(m.id) { // a removed member rejects clients
			return
		}
		if m.hung {
			continue
		}
		if !ready {
			c.see(m, nil, cursor.Revision())
			continue
		}
		ready = false
		events, more, err := cursor.Next(1000 + 10*m.world.config.valueBytes)
		ready = ready || more
		if errors.Is(err, kvcore.ErrCompacted) {
			c.lose(cursor.CompactRevision())
			return
		}
		c.world.require(err == nil, "watch from %d on member %d: %v", c.next, m.id, err)
		c.see(m, events, cursor.Revision())
	}
}

// see compares a cursor's events, up to its revision, with the model.
func (c *watcher) see(m *machine, got []*mvccpb.Event, progress int64) {
	want := c.world.oracle.model.Events(c.options, c.next, progress)
	c.world.note("watched", m.id, uint64(c.next), uint64(progress), uint64(len(got)))
	c.world.require(slices.EqualFunc(got, want, func(a, b *mvccpb.Event) bool { return proto.Equal(a, b) }),
		"watch on member %d from revision %d to %d shows %d events\n%v\nand not %d\n%v", m.id, c.next, progress, len(got), got, len(want), want)
	c.next = max(c.next, progress+1)
}

// lose handles a compaction of events that the watcher has not seen.
func (c *watcher) lose(compact int64) {
	limit := c.world.oracle.model.Compact
	c.world.require(c.next < compact && compact <= limit,
		"a watch at revision %d is told that it is compacted up to %d; the model is, up to %d", c.next, compact, limit)
	c.next = compact
}
