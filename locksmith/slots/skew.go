package slots

import (
	"sync"
	"time"
)

// skewCorrector converts timestamps that other machines wrote to this machine's clock, so that a wrong clock elsewhere does not
// shorten or prolong a wait, such as the soak. A timestamp that has appeared since the last read must lie between that read and
// now. If it does not, the clock of its writer is wrong, and the time of this read replaces it. At the first read, only timestamps
// in the future are known to be wrong.
type skewCorrector struct {
	mu       sync.Mutex
	lastRead time.Time

	// These map each stored timestamp to its local time, so that later reads convert it in the same way. returns is for the returns
	// in the standing, and holders for the times in the slots.
	returns, holders map[time.Time]time.Time
}

// correct converts the timestamps of a group that decide on grants, in place. The view must not be written back afterwards.
func (w *skewCorrector) correct(g *GroupView, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	convert := w.converter(&w.holders, now)
	for i := range g.Holders {
		g.Holders[i].PhaseSince = convert(g.Holders[i].PhaseSince)
		if undone := &g.Holders[i].Undone; !undone.IsZero() {
			*undone = convert(*undone)
		}
	}
	g.Standing.Returned = w.convertReturns(g, now)
}

// noteReturns remembers when the returns of a group were first seen, and does not change g. It ignores the holders, whose new
// timestamps are left to the next call of correct.
func (w *skewCorrector) noteReturns(g *GroupView, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.convertReturns(g, now)
}

// convertReturns returns the group's last return of each stage in local time, and makes now the time of the last read.
func (w *skewCorrector) convertReturns(g *GroupView, now time.Time) map[int]time.Time {
	returned, convert := map[int]time.Time{}, w.converter(&w.returns, now)
	for stage, at := range g.Standing.Returned {
		returned[stage] = convert(at)
	}
	w.lastRead = now
	return returned
}

// converter returns a function that converts the timestamps of one read. local is one of the two maps. It is rebuilt from the
// timestamps that the function is given, so that those which have left the store are dropped.
func (w *skewCorrector) converter(local *map[time.Time]time.Time, now time.Time) func(time.Time) time.Time {
	before := *local
	*local = map[time.Time]time.Time{}
	return func(written time.Time) time.Time {
		at, known := before[written.UTC()]
		if !known {
			at = written
			if at.Before(w.lastRead) || at.After(now) {
				at = now
			}
		}
		(*local)[written.UTC()] = at
		return at
	}
}
