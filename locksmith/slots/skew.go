package slots

import (
	"sync"
	"time"
)

// skewCorrector converts timestamps that other machines wrote to this machine's clock. A timestamp that appeared since the
// last read must lie between that read and now. Otherwise the clock of its writer is wrong, and the time of this read
// counts. At the first read only timestamps in the future are known to be wrong.
type skewCorrector struct {
	mu       sync.Mutex
	lastRead time.Time

	// These have the local times by the timestamps in the store.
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

// noteReturns remembers when the returns of a group were first seen, and changes nothing. New holders count from a later read.
func (w *skewCorrector) noteReturns(g *GroupView, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.convertReturns(g, now)
}

func (w *skewCorrector) convertReturns(g *GroupView, now time.Time) map[int]time.Time {
	returned, convert := map[int]time.Time{}, w.converter(&w.returns, now)
	for stage, at := range g.Standing.Returned {
		returned[stage] = convert(at)
	}
	w.lastRead = now
	return returned
}

// converter returns a function that converts timestamps. Afterwards local has only those that it has converted.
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
