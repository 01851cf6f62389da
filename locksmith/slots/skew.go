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
	local    map[time.Time]time.Time // by the timestamp in the store
}

// correct converts the timestamps of a group that decide on grants. It changes those of the holders in
// place, and returns those of the returns, because the standing may be written back.
func (w *skewCorrector) correct(g *GroupView, now time.Time) (returned map[int]time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	own := map[time.Time]time.Time{}
	convert := func(written time.Time) time.Time {
		at, known := w.local[written.UTC()]
		if !known {
			at = written
			if at.Before(w.lastRead) || at.After(now) {
				at = now
			}
		}
		own[written.UTC()] = at
		return at
	}
	returned = map[int]time.Time{}
	for stage, at := range g.Standing.Returned {
		returned[stage] = convert(at)
	}
	for i := range g.Holders {
		g.Holders[i].PhaseSince = convert(g.Holders[i].PhaseSince)
		if undone := &g.Holders[i].Undone; !undone.IsZero() {
			*undone = convert(*undone)
		}
	}
	w.local, w.lastRead = own, now
	return returned
}
