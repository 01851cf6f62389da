package agent

import (
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/coordtest"
)

// costs are those of a fleet in a rollout.
type costs struct {
	idle    cost // of one machine in one minute, with its share of the monitor and the notifier
	join    cost // of one machine from the start of the rollout until it is in the queue, above its idle cost
	turn    cost // of all machines and of 'rollout wait' for each reboot, above their idle cost
	console cost // of an open console for each reboot
}

const fullPeriod = 6 * time.Minute // a multiple of all intervals

// measure lets the crowd idle for a period, starts a rollout, and watches its reboots for another one. Machines that only wait
// count together, so that the jitter of their timers cancels out. What they save makes up for no other machine's cost.
func (c *crowd) measure(period time.Duration) (found costs) {
	n, wait := float64(len(c.machines)), &meter{}
	idle := make([]cost, len(c.machines)) // of a minute
	aboveIdle := func(do func()) (sum cost) {
		began := time.Now()
		do()
		minutes := time.Since(began).Minutes()
		var waiting, waitingIfIdle cost
		for i, m := range c.machines {
			if spent, ifIdle := m.take(), idle[i].times(minutes); spent.kB > 2*ifIdle.kB {
				sum = sum.plus(spent.above(ifIdle))
			} else {
				waiting, waitingIfIdle = waiting.plus(spent), waitingIfIdle.plus(ifIdle)
			}
		}
		return sum.plus(waiting.above(waitingIfIdle)).plus(wait.take())
	}
	aboveIdle(func() { time.Sleep(time.Minute) }) // the last machine has just booted
	c.tell("counting the idle cost for %v", period)
	time.Sleep(period)
	for i, m := range c.machines {
		idle[i] = m.take().times(1 / period.Minutes())
		found.idle = found.idle.plus(idle[i].times(1 / n))
	}
	c.tell("an idle minute costs %v; starting the rollout", found.idle)
	beginning := aboveIdle(func() {
		c.follow(c.startRollout(), wait)
		c.awaitQueue()
		time.Sleep(time.Minute + downtime/2) // until each machine has compared its new status
	})
	early := c.reboots()
	c.console.take()
	c.tell("counting the cost of reboots for %v", period)
	found.turn = aboveIdle(func() { time.Sleep(period) })
	reboots := float64(c.reboots() - early)
	if reboots == 0 {
		c.Fatal("no machine has rebooted")
	}
	found.turn, found.console = found.turn.times(1/reboots), c.console.take().times(1/reboots)
	found.join = beginning.above(found.turn.times(float64(early - crowdZones))).times(1 / n) // one in each zone is not back
	return found
}

// inCrowd runs a test with n idle machines, in simulated time.
func inCrowd(t *testing.T, n int, test func(*crowd, *coordtest.Server)) {
	webhook := startWebhook(t)
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		c := &crowd{TB: t, webhook: webhook, reportTime: 500 * time.Millisecond, configure: func(int) clientv3.Config { return server.NewLine().Config() }}
		c.start(n)
		test(c, server)
	})
}

// TestCrowd takes a long queue through a pause, an outage, and the reboot of its monitor.
func TestCrowd(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	const n = 24
	inCrowd(t, n, func(c *crowd, server *coordtest.Server) {
		r := c.startRollout()
		c.awaitQueue()
		testenv.Must(c, c.group.Pause(c.Context(), slots.Pause{By: "ann", Since: time.Now()}))
		time.Sleep(time.Second)
		before := c.reboots()
		time.Sleep(3 * time.Minute)
		if c.reboots() != before {
			c.Errorf("%d machines have rebooted in a pause", c.reboots()-before)
		}
		server.Pause()
		time.Sleep(2 * time.Minute)
		server.Resume()
		c.await("been resumed", func() bool { return c.group.Resume(c.Context(), "ann", time.Now()) == nil })
		c.await("rebooted", func() bool {
			marks, err := c.operator.Get(c.Context(), slots.DefaultPrefix+"/missing/", clientv3.WithPrefix())
			testenv.Must(c, err)
			if down := c.count(Gone); marks.Count > 0 || down > crowdZones {
				c.Fatalf("%d machines are down, and these are missing: %v", down, marks.Kvs)
			}
			r, err = rollout.NewStore(c.operator, slots.DefaultPrefix).Find(c.Context(), r.ID)
			testenv.Must(c, err)
			return r.Pending == 0
		})
		if c.reboots() != n {
			c.Errorf("%d machines have rebooted %d times", n, c.reboots())
		}
	})
}

// TestEndOfAHoldNeedsNoPoll: an operator who ends a hold sees the machine go at its next step.
func TestEndOfAHoldNeedsNoPoll(t *testing.T) {
	t.Parallel()
	inCrowd(t, 1, func(c *crowd, _ *coordtest.Server) {
		now := time.Now()
		hold := slots.MachineHold{ID: recordOf(0).ID, By: "ann", Reason: "a repair", Since: now, Until: now.Add(time.Hour)}
		testenv.Must(c, c.group.PutOnHold(c.Context(), hold))
		c.startRollout()
		time.Sleep(2*fullPoll + time.Second)
		_, _, err := c.group.ChangeTerms(c.Context(), func(_ *slots.Policy, s *slots.Schedule) { *s = slots.Schedule{} })
		testenv.Must(c, err)
		before := c.reboots()
		time.Sleep(6 * time.Second)
		if before != 0 || c.reboots() != 1 {
			c.Errorf("the machine has rebooted %d times on hold, and %d times in all", before, c.reboots())
		}
	})
}
