package admission

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// standingDelay tells a standing queue from a short burst, for example behind a slow disk sync. If the queue
	// persists, even the quickest call of an interval takes longer than a call alone by at least this.
	standingDelay = 100 * time.Millisecond
	// longestQueue is the longest wait in a standing queue. Calls whose deadline is less than twice this away meet a
	// shorter queue: see enter.
	longestQueue = time.Second
	// gateInterval is the length of one measurement.
	gateInterval = 500 * time.Millisecond
	// fewUnderWay calls or fewer do not slow each other down.
	fewUnderWay = 16
	// leastUnderWay is the lowest limit. It must let enough calls in to detect that the queue is gone. Also, a disk
	// with slow syncs completes many calls per sync.
	leastUnderWay = 256
	// mostUnderWay bounds the memory of calls under way: with it, a member stayed below 400 MiB in
	// make overload.
	mostUnderWay = 8192
)

// gate bounds the calls under way, so that admitted calls are answered in time. By Little's law, a queue with a wait
// of longestQueue has as many calls as are answered in that time. Each interval measures that rate. As in CoDel
// (Nichols and Jacobson, 2012), only a standing queue is a problem, not a long one: a queue is standing if even the
// quickest call of an interval had to wait. The gate refuses no client that has less than half of an equal share of
// the places, even if others have all the rest. Its methods may be called concurrently.
type gate struct {
	limit    atomic.Int64 // mu guards writes, also those of underWay
	underWay atomic.Int64
	refused  atomic.Uint64
	delay    atomic.Int64 // latency of the quickest call in the last interval with answers, in nanoseconds

	mu      sync.Mutex       // guards all below
	clients map[string]int64 // calls under way by client, without unknown clients
	begin   time.Time        // start of the current interval
	served  int              // calls answered in this interval
	least   time.Duration    // latency of the quickest of them
	most    int64            // most calls under way at a time in this interval
	alone   time.Duration    // latency without a queue, such as the round trip to distant members; at most longestQueue
}

// enter admits a call of a client, or refuses it. An admitted call must leave. left is
// the positive time until the call's deadline. enter refuses calls that would queue for over half of it.
func (g *gate) enter(now time.Time, left time.Duration, whose string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.admits(left, whose) {
		g.refused.Add(1)
		g.adjust(now) // while no call is answered, only this adjusts the limit
		return false
	}
	g.most = max(g.most, g.underWay.Add(1))
	if whose != "" {
		g.clients[whose]++
	}
	return true
}

// admits makes the decision for enter. The caller holds mu.
func (g *gate) admits(left time.Duration, whose string) bool {
	underWay, limit := g.underWay.Load(), g.limit.Load()
	if left < 2*longestQueue {
		short := int64(float64(limit) * float64(left) / float64(2*longestQueue))
		return underWay < min(limit, max(short, 1)) // an empty gate has no queue
	}
	if underWay < limit {
		return true
	}
	has, sharers := g.clients[whose], len(g.clients)
	if has == 0 {
		sharers++
	}
	return whose != "" && has < limit/int64(2*sharers) && underWay < mostUnderWay*3/2
}

// leave removes a call of a client after it took the given time. Calls whose client has gone were not answered and are
// not measured.
func (g *gate) leave(now time.Time, whose string, took time.Duration, answered bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.underWay.Add(-1)
	if g.clients[whose]--; g.clients[whose] <= 0 {
		delete(g.clients, whose)
	}
	if answered {
		if g.served++; g.served == 1 || took < g.least {
			g.least = took
		}
	}
	g.adjust(now)
}

// adjust sets the limit at the end of an interval. The caller holds mu.
func (g *gate) adjust(now time.Time) {
	passed := now.Sub(g.begin)
	if passed < gateInterval {
		return
	}
	if g.served > 0 {
		g.delay.Store(int64(g.least))
		if g.least < g.alone || g.most <= fewUnderWay {
			g.alone = min(g.least, longestQueue)
		}
	}
	limit := g.limit.Load()
	if g.served > 0 && g.least <= g.alone+standingDelay {
		limit += limit / 2
	} else {
		limit = int64(float64(g.served) * float64(g.alone+longestQueue) / float64(passed))
	}
	g.limit.Store(min(max(limit, leastUnderWay), mostUnderWay))
	g.begin, g.served, g.most = now, 0, g.underWay.Load()
}

func newGate(now time.Time) *gate {
	g := &gate{begin: now, alone: longestQueue, clients: map[string]int64{}}
	g.limit.Store(mostUnderWay)
	return g
}

func (g *gate) stats() Stats {
	return Stats{InFlight: g.underWay.Load(), Limit: g.limit.Load(), Refused: g.refused.Load(), MinLatency: time.Duration(g.delay.Load())}
}
