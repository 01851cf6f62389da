package slots

import (
	"sync"
	"time"
)

// witness converts dates that other machines wrote to this machine's clock. A date that
// appeared since the last look must lie between that look and now. Otherwise the clock of its
// writer is wrong, and the time of this look counts. At the first look only dates in the future
// are known to be wrong.
type witness struct {
	mu     sync.Mutex
	looked time.Time               // the last look
	own    map[time.Time]time.Time // by the date in the store
}

// look converts the dates of a group that decide on grants. It changes those of the holders in
// place, and returns those of the returns, because the standing may be written back.
func (w *witness) look(g *GroupView, now time.Time) (returned map[int]time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	own := map[time.Time]time.Time{}
	convert := func(said time.Time) time.Time {
		at, known := w.own[said.UTC()]
		if !known {
			if at = said; at.Before(w.looked) || at.After(now) {
				at = now
			}
		}
		own[said.UTC()] = at
		return at
	}
	returned = map[int]time.Time{}
	for stage, at := range g.Standing.Returned {
		returned[stage] = convert(at)
	}
	for i := range g.Holders {
		g.Holders[i].PhaseSince = convert(g.Holders[i].PhaseSince)
	}
	w.own, w.looked = own, now
	return returned
}
