package seeded

import (
	"context"
	"time"
)

// degradation says how degraded a cluster is.
type fault string

const (
	oneLagging fault = "one-lagging" // for the whole run
	oneIll     fault = "one-ill"     // at a time, in any way
	manyIll    fault = "many-ill"    // each member has faults of its own
)

// longestLag is that of oneLagging. It is too short for sessions to move their watches away from the member.
const longestLag = 500 * time.Millisecond

// isAvailable reports whether programs must keep their leases and finish their calls.
func (w *world) isAvailable() bool { return w.illness != manyIll }

// beginFaults begins new faults until ctx ends.
func (w *world) beginFaults(ctx context.Context) {
	d := w.dice("faults")
	switch w.illness {
	case oneLagging:
		pick(d, w.members...).become(lagging, longestLag-d.upTo(longestLag/2))
	case oneIll:
		w.spawn(&w.tasks, func() { w.injectFaults(ctx, d, time.Second, w.members...) })
	case manyIll: // with shorter pauses there would rarely be a quorum
		for _, m := range w.members {
			w.spawn(&w.tasks, func() { w.injectFaults(ctx, w.dice(m.String()), 12*time.Second, m) })
		}
	}
}

// injectFaults makes one of the members degraded after the other, until ctx ends.
func (w *world) injectFaults(ctx context.Context, d random, pause time.Duration, members ...*member) {
	for w.sleep(ctx, d.upTo(pause)) {
		m := pick(d, members...)
		switch d.IntN(8) {
		case 0:
			w.logf("%s loses its connections", m)
			m.dropConnections()
		case 1:
			w.logf("compaction at %d", w.store.Revision)
			w.store.compacted = w.store.Revision
		default:
			m.suffer(d, pick(d, lagging, lagging, stalled, stalled, frozen, frozen, cutOff, killed))
		}
	}
}

// suffer makes the member degraded for a while. Some illnesses outlast every bound of the checkers.
func (m *member) suffer(d random, h health) {
	length := d.upTo(pick(d, 3*time.Second, 10*time.Second, 20*time.Second))
	if m.isAvailable() && d.oneIn(3) {
		length += callBound
	}
	m.become(h, d.upTo(pick(d, 300*time.Millisecond, time.Second, 3*time.Second)))
	m.sleep(m.ctx, length)
	if h != lagging { // it serves before it has caught up
		m.become(stalled, m.lag)
		m.sleep(m.ctx, d.upTo(500*time.Millisecond))
	}
	m.become(healthy, d.upTo(healthyLag))
	if m.isAvailable() { // two elections in a row are two faults at once
		m.await(m.ctx, m.reachesLeader)
		m.sleep(m.ctx, electionTimeout)
	}
	if m.isAvailable() && h == killed { // for clients it is down until their backoff ends
		m.sleep(m.ctx, length+2*time.Second)
	}
}
