//go:build !race

package agent

import (
	"flag"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/coordtest"
)

var largeFleet = flag.Int("machines", 72, "the size of the larger fleet in TestCostIsFlat")

// TestCostIsFlat counts requests and bytes in a small fleet and in a larger one.
func TestCostIsFlat(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	var small, large costs
	inCrowd(t, 36, func(c *crowd, _ *coordtest.Server) { small = c.measure(fullPeriod) })
	inCrowd(t, *largeFleet, func(c *crowd, _ *coordtest.Server) { large = c.measure(fullPeriod) })
	t.Logf("an idle minute: %v\njoining the queue: %v\na turn: %v", large.idle, large.join, large.turn)
	for _, test := range []struct {
		what       string
		got, limit cost
	}{
		{"an idle minute", large.idle, cost{requests: 10, kB: 3}},
		{"joining the queue", large.join, cost{requests: 50, kB: 70, writes: 10}},
		{"a turn", large.turn, cost{requests: 120, kB: 150, writes: 25}},
		// When the monitor or the notifier happens to reboot, its successor lists the fleet: about 10 kB for each turn here.
		{"a turn in the larger fleet", large.turn, small.turn.times(1.25).plus(cost{kB: 30})},
	} {
		if test.got.above(test.limit) != (cost{}) {
			t.Errorf("%s costs %v, want at most %v", test.what, test.got, test.limit)
		}
	}
}

// TestLargeRolloutHasNoBurst counts the machines that write right after a change of their rollout.
func TestLargeRolloutHasNoBurst(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	const n, front = 160, 100
	inCrowd(t, n, func(c *crowd, _ *coordtest.Server) {
		writersAfter := func(change func()) (writers int) {
			for _, m := range c.machines {
				m.take()
			}
			change()
			time.Sleep(50 * time.Millisecond) // later, the monitor calls further machines, a few in each round
			for _, m := range c.machines {
				writers += int(number(m.take().writes > 0))
			}
			c.Logf("%d machines write", writers)
			return writers
		}
		var r *rollout.Rollout
		if got := writersAfter(func() { r = c.startRollout() }); got < front || got > front+20 {
			c.Errorf("%d machines write at the start, want the first %d", got, front)
		}
		if idle := c.count(Idle); idle != n-crowdZones {
			c.Errorf("%d machines are idle, want all but the canaries", idle)
		}
		c.awaitQueue()
		got := writersAfter(func() {
			_, err := rollout.NewStore(c.operator, slots.DefaultPrefix).Pause(c.Context(), r.ID, rollout.Decision{At: time.Now()})
			testenv.Must(c, err)
		})
		if got < front-20 || got > front+20 {
			c.Errorf("%d machines write at the pause, want about %d", got, front)
		}
		before := c.reboots()
		time.Sleep(fullPoll + 5*time.Second)
		if c.reboots() != before || c.count(Queued) > 0 {
			c.Errorf("in a minute of the pause, %d machines have rebooted, and %d are still queued", c.reboots()-before, c.count(Queued))
		}
	})
}
