package raftnode

import (
	"sync/atomic"
	"time"
)

// maxLag is how long a committed entry may stay unapplied before the member is behind. On a slow
// disk the applier may wait this long for a flush. An entry of maximum size takes a tenth of this
// time.
const maxLag = time.Second

// Lag describes how far the applier is behind the commit index.
type Lag struct {
	Behind bool          // an entry has been committed but unapplied for more than a second
	Lost   time.Duration // total time that this member was behind, without the current period
}

// lag measures how long committed entries wait for the applier: at every tick, and when a member
// that was behind may have caught up.
type lag struct {
	samples []sample  // of unapplied entries, oldest first; owned by loop
	since   time.Time // start of the current period behind, or end of the last one; owned by loop
	behind  atomic.Bool
	lost    atomic.Int64 // nanoseconds
}

// sample is the commit index at a time.
type sample struct {
	at        time.Time
	committed uint64
}

func (l *lag) note(now time.Time, committed, applied uint64) {
	for len(l.samples) > 0 && l.samples[0].committed <= applied {
		l.samples = l.samples[1:]
	}
	behind := len(l.samples) > 0 && now.Sub(l.samples[0].at) > maxLag
	switch was := l.behind.Load(); {
	case behind && !was:
		if at := l.samples[0].at; at.After(l.since) { // count no time twice
			l.since = at
		}
	case was && !behind: // update lost before behind becomes false
		l.lost.Add(int64(now.Sub(l.since)))
		l.since = now
	}
	l.behind.Store(behind)
	if !behind && committed > applied { // while behind, the existing samples are enough
		l.samples = append(l.samples, sample{now, committed})
	}
}

func (n *Node) noteLag(now time.Time) {
	n.lag.note(now, n.status.Load().Committed, n.applied.Load())
}

// Lag returns the member's current lag. While a member is behind, it should get no new work.
func (n *Node) Lag() Lag {
	return Lag{Behind: n.lag.behind.Load(), Lost: time.Duration(n.lag.lost.Load())}
}
