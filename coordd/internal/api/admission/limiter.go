package admission

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// standingDelay tells a standing queue from a short burst, for example behind a slow disk sync. If the queue
	// persists, even the fastest call of an interval takes longer than a call alone by at least this.
	standingDelay = 100 * time.Millisecond
	// maxQueueDelay is the longest wait in a standing queue. Calls whose deadline is less than twice this away meet a
	// shorter queue: see acquire.
	maxQueueDelay = time.Second
	// measureInterval is the length of one measurement.
	measureInterval = 500 * time.Millisecond
	// fewInFlight calls or fewer do not slow each other down.
	fewInFlight = 16
	// minLimit is the lowest limit. It must let enough calls in to detect that the queue is gone. Also, a disk
	// with slow syncs completes many calls per sync.
	minLimit = 256
	// maxLimit bounds the memory of calls in flight: with it, a member stayed below 400 MiB in
	// make overload.
	maxLimit = 8192
)

// limiter bounds the calls in flight, so that admitted calls are answered in time. By Little's law, a queue with a wait
// of maxQueueDelay has as many calls as are answered in that time. Each interval measures that rate. As in CoDel
// (Nichols and Jacobson, 2012), only a standing queue is a problem, not a long one: a queue is standing if even the
// fastest call of an interval had to wait. The limiter refuses no client that has less than half of an equal share of
// the permits, even if others have all the rest. Its methods may be called concurrently.
type limiter struct {
	limit    atomic.Int64 // mu guards writes, also those of inFlight
	inFlight atomic.Int64
	refused  atomic.Uint64
	delay    atomic.Int64 // latency of the fastest call in the last interval with answers, in nanoseconds

	mu          sync.Mutex       // guards all below
	clients     map[string]int64 // calls in flight by client, without unknown clients
	begin       time.Time        // start of the current interval
	served      int              // calls answered in this interval
	minLatency  time.Duration    // latency of the fastest of them
	maxInFlight int64            // most calls in flight at a time in this interval
	baseLatency time.Duration    // latency without a queue, such as the round trip to distant members; at most maxQueueDelay
}

// acquire admits a call of a client, or refuses it. An admitted call must be released. left is
// the positive time until the call's deadline. acquire refuses calls that would queue for over half of it.
func (g *limiter) acquire(now time.Time, left time.Duration, clientID string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.admits(left, clientID) {
		g.refused.Add(1)
		g.adjust(now) // while no call is answered, only this adjusts the limit
		return false
	}
	g.maxInFlight = max(g.maxInFlight, g.inFlight.Add(1))
	if clientID != "" {
		g.clients[clientID]++
	}
	return true
}

// admits makes the decision for acquire. The caller holds mu.
func (g *limiter) admits(left time.Duration, clientID string) bool {
	inFlight, limit := g.inFlight.Load(), g.limit.Load()
	if left < 2*maxQueueDelay {
		short := int64(float64(limit) * float64(left) / float64(2*maxQueueDelay))
		return inFlight < min(limit, max(short, 1)) // an empty limiter has no queue
	}
	if inFlight < limit {
		return true
	}
	has, clients := g.clients[clientID], len(g.clients)
	if has == 0 {
		clients++
	}
	return clientID != "" && has < limit/int64(2*clients) && inFlight < maxLimit*3/2
}

// release removes a call of a client after it took the given time. Calls whose client has gone were not answered and are
// not measured.
func (g *limiter) release(now time.Time, clientID string, took time.Duration, answered bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inFlight.Add(-1)
	if g.clients[clientID]--; g.clients[clientID] <= 0 {
		delete(g.clients, clientID)
	}
	if answered {
		if g.served++; g.served == 1 || took < g.minLatency {
			g.minLatency = took
		}
	}
	g.adjust(now)
}

// adjust sets the limit at the end of an interval. The caller holds mu.
func (g *limiter) adjust(now time.Time) {
	passed := now.Sub(g.begin)
	if passed < measureInterval {
		return
	}
	if g.served > 0 {
		g.delay.Store(int64(g.minLatency))
		if g.minLatency < g.baseLatency || g.maxInFlight <= fewInFlight {
			g.baseLatency = min(g.minLatency, maxQueueDelay)
		}
	}
	limit := g.limit.Load()
	if g.served > 0 && g.minLatency <= g.baseLatency+standingDelay {
		limit += limit / 2
	} else {
		limit = int64(float64(g.served) * float64(g.baseLatency+maxQueueDelay) / float64(passed))
	}
	g.limit.Store(min(max(limit, minLimit), maxLimit))
	g.begin, g.served, g.maxInFlight = now, 0, g.inFlight.Load()
}

func newLimiter(now time.Time) *limiter {
	g := &limiter{begin: now, baseLatency: maxQueueDelay, clients: map[string]int64{}}
	g.limit.Store(maxLimit)
	return g
}

func (g *limiter) stats() Stats {
	return Stats{InFlight: g.inFlight.Load(), Limit: g.limit.Load(), Refused: g.refused.Load(), MinLatency: time.Duration(g.delay.Load())}
}
