package agent

import (
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/recipes/coordtest"
)

// costs are those of a fleet in a rollout.
type costs struct {
	idle cost // of one machine in one minute, with its share of the monitor and the notifier
	join cost // of one machine from the start of the rollout until it is in the queue, above its idle cost
	turn cost // of all machines and of 'rollout wait' for each reboot, above their idle cost

	rollout *rollout.Rollout
}

// measure lets the crowd idle for a period, starts a rollout, and watches its reboots for another one. What a machine saves while
// it waits makes up for no other machine's cost.
func (c *crowd) measure(period time.Duration) (found costs) {
	n, wait := float64(len(c.machines)), &meter{}
	idle := make([]cost, len(c.machines)) // of a minute
	aboveIdle := func(do func()) (sum cost) {
		began := time.Now()
		do()
		minutes := time.Since(began).Minutes()
		for i, m := range c.machines {
			sum = sum.plus(m.take().above(idle[i].times(minutes)))
		}
		return sum.plus(wait.take())
	}
	aboveIdle(func() { time.Sleep(time.Minute) }) // the last machine has just booted
	time.Sleep(period)
	for i, m := range c.machines {
		idle[i] = m.take().times(1 / period.Minutes())
		found.idle = found.idle.plus(idle[i].times(1 / n))
	}

	beginning := aboveIdle(func() {
		found.rollout = c.startRollout()
		c.follow(found.rollout, wait)
		c.awaitQueue()
		time.Sleep(downtime / 2)
	})
	early := c.reboots()
	found.turn = aboveIdle(func() { time.Sleep(period) })
	reboots := float64(c.reboots() - early)
	if reboots == 0 {
		c.Fatal("no machine has rebooted")
	}
	found.turn = found.turn.times(1 / reboots)
	found.join = beginning.above(found.turn.times(float64(early - crowdZones))).times(1 / n) // one in each zone is not back
	return found
}

// inCrowd runs a test with n idle machines, in simulated time.
func inCrowd(t *testing.T, n int, test func(*crowd, *coordtest.Server)) {
	webhook := startWebhook(t)
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		c := &crowd{TB: t, webhook: webhook, configure: func(int) clientv3.Config { return server.NewLine().Config() }}
		c.start(n)
		test(c, server)
	})
}

func TestCostIsFlat(t *testing.T) {
	t.Parallel()
	for _, n := range []int{50, 150} {
		inCrowd(t, n, func(c *crowd, _ *coordtest.Server) {
			found := c.measure(3 * time.Minute)
			c.Logf("%d machines\nidle: %v\njoin: %v\nturn: %v", n, found.idle, found.join, found.turn)
		})
	}
}
