package admission

import (
	"fmt"
	"testing"
	"time"
)

// queueModel simulates calls behind a limiter. It answers them in order, at a fixed rate. Each call takes at least way.
type queueModel struct {
	way    time.Duration
	gate   *limiter
	now    time.Time
	since  []time.Time
	refuse int
}

func newQueueModel() *queueModel {
	now := time.Unix(1_000_000, 0)
	return &queueModel{gate: newLimiter(now), now: now}
}

// run simulates the time d with the given arrivals and answers per second. Each arriving call has a deadline after
// left. run returns the longest time that a call took.
func (l *queueModel) run(arrivals, answers int, left, d time.Duration) (longest time.Duration) {
	const step = time.Millisecond
	come, went := 0.0, 0.0
	for end := l.now.Add(d); l.now.Before(end); l.now = l.now.Add(step) {
		for come += float64(arrivals) * step.Seconds(); come >= 1; come-- {
			if l.gate.acquire(l.now, left, "") {
				l.since = append(l.since, l.now)
			} else {
				l.refuse++
			}
		}
		for went += float64(answers) * step.Seconds(); went >= 1; went-- {
			if len(l.since) == 0 || l.now.Sub(l.since[0]) < l.way {
				continue
			}
			took := l.now.Sub(l.since[0])
			l.since = l.since[1:]
			l.gate.release(l.now, "", took, true)
			longest = max(longest, took)
		}
	}
	return longest
}

func TestLimiterAdmitsAllWithoutAQueue(t *testing.T) {
	l := newQueueModel()
	l.run(1000, 1000, time.Minute, 10*time.Second)
	l.run(1000, 0, time.Minute, 400*time.Millisecond) // a slow sync
	l.run(1000, 2000, time.Minute, 10*time.Second)
	l.run(maxLimit*900, 0, time.Minute, time.Millisecond) // many at once, as when all clients reconnect
	l.run(0, 20_000, time.Minute, time.Second)
	if l.refuse != 0 {
		t.Errorf("the limiter refused %d calls, want 0", l.refuse)
	}
}

// TestDistantMembersAreNoQueue checks that the limiter does not mistake the round trip to distant members for a queue.
func TestDistantMembersAreNoQueue(t *testing.T) {
	l := newQueueModel()
	l.way = 300 * time.Millisecond
	l.run(100, 10_000, time.Minute, 10*time.Second)
	l.run(5_000_000, 10_000, time.Minute, time.Millisecond) // many at once
	l.run(100, 10_000, time.Minute, 10*time.Second)
	if l.refuse != 0 {
		t.Errorf("the limiter refused %d calls, want 0", l.refuse)
	}
	l.run(10_000, 1000, time.Minute, 20*time.Second)
	if longest := l.run(10_000, 1000, time.Minute, 20*time.Second); longest > l.way+3*maxQueueDelay/2 {
		t.Errorf("with ten times as many calls as answers, a call took %s", longest)
	}
}

// TestStallWithFewCallsIsForgotten checks that one stall with few calls does not allow a standing queue later.
func TestStallWithFewCallsIsForgotten(t *testing.T) {
	l := newQueueModel()
	l.run(1, 0, time.Minute, 10*time.Second)
	l.run(0, 1000, time.Minute, time.Second)
	l.run(10_000, 1000, time.Minute, 20*time.Second)
	if longest := l.run(10_000, 1000, time.Minute, 20*time.Second); longest > 3*maxQueueDelay/2 {
		t.Errorf("a call took %s after the stall", longest)
	}
}

func TestStandingQueueIsKeptShort(t *testing.T) {
	for _, answers := range []int{200, 1000, 5000} {
		l := newQueueModel()
		l.run(10*answers, answers, time.Minute, 20*time.Second) // until the calls admitted at first have ended
		if longest := l.run(10*answers, answers, time.Minute, 20*time.Second); longest > 3*maxQueueDelay/2 {
			t.Errorf("with %d answers a second and ten times as many calls, a call took %s", answers, longest)
		}
	}
}

// TestShortDeadlinesMeetAShorterQueue checks that admitted calls with a deadline of half a second are answered before
// it.
func TestShortDeadlinesMeetAShorterQueue(t *testing.T) {
	const left = 500 * time.Millisecond
	l := newQueueModel()
	l.run(10_000, 1000, left, 20*time.Second)
	if longest := l.run(10_000, 1000, left, 20*time.Second); longest > left {
		t.Errorf("a call took %s, but its deadline was after %s", longest, left)
	}
}

func TestLimiterIsOpenAgainAfterAStall(t *testing.T) {
	l := newQueueModel()
	l.run(2000, 2000, time.Minute, 5*time.Second)
	l.run(2000, 0, time.Minute, 30*time.Second)
	if n := len(l.since); n > maxLimit {
		t.Errorf("the limiter admitted %d calls during a stall, want at most mostUnderWay", n)
	}
	for _, since := range l.since { // all clients have disconnected
		l.gate.release(l.now, "", l.now.Sub(since), false)
	}
	l.since = nil
	l.run(2000, 2000, time.Minute, 2*time.Second)
	l.refuse = 0
	if l.run(2000, 2000, time.Minute, 5*time.Second); l.refuse != 0 {
		t.Errorf("the limiter refused %d calls two seconds after the stall", l.refuse)
	}
}

// TestStallLowersTheLimit checks that the limit falls to the minimum while no call is answered and clients
// disconnect.
func TestStallLowersTheLimit(t *testing.T) {
	l := newQueueModel()
	for range 30 * 10 {
		l.run(10_000, 0, time.Minute, 100*time.Millisecond)
		if len(l.since) > 0 {
			for _, since := range l.since {
				l.gate.release(l.now, "", l.now.Sub(since), false)
			}
			l.since = nil
		}
	}
	if got := l.gate.limit.Load(); got != minLimit {
		t.Errorf("the limit is %d, want %d", got, minLimit)
	}
}

// TestEmptyLimiterAdmitsShortDeadlines checks that an empty limiter admits even calls with very short deadlines: if it
// refused them, a narrow gate could not widen again.
func TestEmptyLimiterAdmitsShortDeadlines(t *testing.T) {
	l := newQueueModel()
	l.gate.limit.Store(minLimit)
	if l.run(10, 1000, 5*time.Millisecond, 10*time.Second); l.refuse != 0 {
		t.Errorf("the limiter refused %d calls, want 0", l.refuse)
	}
}

// TestClientsShareTheLimiter checks that other clients find places even if one has taken all, also after the limit has
// fallen. Together they may take up to one and a half times maxLimit.
func TestClientsShareTheLimiter(t *testing.T) {
	now := time.Unix(1_000_000, 0)
	g := newLimiter(now)
	fill := func(client string) (entered int) {
		for g.acquire(now, time.Minute, client) {
			entered++
		}
		return entered
	}
	for _, c := range []struct {
		client string
		want   int
	}{
		{"first", maxLimit}, {"first", 0}, {"", 0},
		{"second", maxLimit / 4}, {"third", maxLimit / 6}, {"second", 0},
	} {
		if got := fill(c.client); got != c.want {
			t.Errorf("client %q got %d places, want %d", c.client, got, c.want)
		}
	}
	g.limit.Store(minLimit)
	if got, want := fill("late"), minLimit/8; got != want {
		t.Errorf("after the limit fell, a new client got %d places, want %d", got, want)
	}
	g.limit.Store(maxLimit)
	for i := range 2 * maxLimit {
		fill(fmt.Sprint(i))
	}
	if n := g.inFlight.Load(); n != maxLimit*3/2 {
		t.Errorf("%d calls are in flight, want %d", n, maxLimit*3/2)
	}
	for range maxLimit / 4 {
		g.release(now, "second", 0, false)
	}
	if _, ok := g.clients["second"]; ok {
		t.Error("the limiter still has an entry for a client without calls")
	}
}
