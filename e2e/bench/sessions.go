package main

import (
	"fmt"
	"strconv"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes"
)

// sessionSetups returns the workloads of -sessions. Each measurement has a new cluster of three members with TLS and users.
func sessionSetups(shrink int) []setup {
	fresh := func(m measure) measure { return setup{members: 3, secure: true}.fresh(m) }
	some, many := 10_000/shrink, 100_000/shrink
	noneLost := alone(leasesLost, 0)

	return []setup{{workloads: []*workload{
		{Name: "sessions: 10,000 in bursts", measure: fresh(steadySessions(some, inBursts)), targets: []target{atMost(cpuPerOp, 0.35), noneLost}},
		{Name: "sessions: 10,000 evenly spread", measure: fresh(steadySessions(some, evenly)), targets: []target{noneLost}},
		{Name: "sessions: 100,000 in bursts, with faults", measure: fresh(troubledSessions(many, inBursts)), etcd: once, coordd: once, targets: []target{noneLost}},
		{Name: "sessions: 100,000 evenly spread, with faults", measure: fresh(troubledSessions(many, evenly)), etcd: once, coordd: once, targets: []target{noneLost}},
		{Name: "sessions: the most that are kept", measure: fresh(mostSessions(shrink)), etcd: once, coordd: once},
		{Name: "sessions: open and close, 300 clients", measure: fresh(calls{300, 30, openingSessions}.drive)},

		{Name: "sessions of etcd's Go client: 10,000", measure: fresh(goSessions(some, keepAliveOfEtcd)), etcd: once, coordd: once},
		{Name: "sessions of recipes: 10,000", measure: fresh(goSessions(some, keepAliveOfRecipes)), etcd: once, coordd: once},
		{Name: "sessions of Python: 320", measure: fresh(scriptSessions(pythonWorker)), etcd: never, coordd: once},
		{Name: "sessions of Node: 320", measure: fresh(scriptSessions(nodeWorker)), etcd: never, coordd: once},
	}}}
}

// steadySessions measures the renewals of n sessions, and then their expiry.
func steadySessions(n int, r rhythm) measure {
	return func(t *experiment.T, s *system) result {
		c, client := newCrowd(t, s, r), s.client(t)
		if c.growTo(t, n); c.opened < n {
			t.Fatalf("only %d of %d sessions were opened", c.opened, n)
		}
		return c.finish(t, client, n, c.measureRenewals(t))
	}
}

// troubledSessions is steadySessions with two faults after the measurement of the renewals: the leader is killed, and
// later the clients pause for 3 s. That makes the renewals of many sessions late by more than half their TTL.
func troubledSessions(n int, r rhythm) measure {
	return func(t *experiment.T, s *system) result {
		c := newCrowd(t, s, r)
		leader, client := s.leader(t), s.only(s.followers(t)[0]).client(t)
		c.growTo(t, n)
		if c.opened < n { // the faults would show nothing more
			t.Sleep(2 * sessionTTL)
			return c.finish(t, client, n, result{})
		}

		// With this wait, the leader also takes a sample of all locks for its metrics.
		t.Sleep(4 * sessionTTL)
		found := c.measureRenewals(t)

		leader.Signal(syscall.SIGKILL)
		t.Sleep(3 * sessionTTL / 2)
		s.revive(t, leader)

		c.pause(t, 3*time.Second)
		t.Sleep(3 * sessionTTL / 2)
		return c.finish(t, client, n, found)
	}
}

// measureRenewals measures whole periods of renewals, after one in which the store may still be busy with the grants.
func (c *crowd) measureRenewals(t *experiment.T) result {
	t.Sleep(renewalPeriod)
	begin, before := c.system.usage(t), c.renewals.Load()
	t.Sleep(max(c.system.duration.Round(renewalPeriod), renewalPeriod))
	return c.system.usage(t).since(begin, int(max(c.renewals.Load()-before, 1)))
}

// missing returns how many of n sessions were lost or never opened.
func (c *crowd) missing(t *experiment.T, client *clientv3.Client, n int) int {
	return max(c.answeredLost(), n-countKeys(t, client, leasedPrefix))
}

// finish ends the renewals, and adds to a result how many of n sessions are missing. If none is, it also adds how long
// the last lock outlives the TTL that follows the end of the renewals.
func (c *crowd) finish(t *experiment.T, client *clientv3.Client, n int, r result) result {
	gap := c.longestGap()
	c.stop()
	due := time.Now().Add(sessionTTL)
	if r[leasesLost] = float64(c.missing(t, client, n)); r[leasesLost] > 0 {
		return r
	}

	for countKeys(t, client, leasedPrefix) > 0 {
		t.Sleep(20 * time.Millisecond)
	}
	r[renewalGap], r[expiryDelay] = gap.Seconds(), max(time.Since(due), 0).Seconds()
	return r
}

// mostSessions raises the number of sessions in steps. A number is kept if, up to two TTLs after its last session was
// opened, no session was lost or went without a confirmation for a whole TTL.
func mostSessions(shrink int) measure {
	return func(t *experiment.T, s *system) result {
		c, kept := newCrowd(t, s, inBursts), 0
		for _, n := range []int{12_500, 25_000, 50_000, 100_000, 200_000, 300_000, 400_000} {
			n /= shrink
			if c.growTo(t, n); c.opened < n {
				break
			}
			if t.Sleep(2 * sessionTTL); c.answeredLost() > 0 || c.longestGap() >= sessionTTL {
				break
			}
			kept = n
		}
		return result{sessionsKept: float64(kept)}
	}
}

// openingSessions grants a lease and revokes it.
func openingSessions(t *experiment.T, client *clientv3.Client) func(int) {
	return func(int) { must.Get(client.Revoke(t, must.Get(client.Grant(t, sessionTTLSeconds)).ID)) }
}

// librarySessions measures the CPU time that n idle sessions add to that of the members. open opens them.
func librarySessions(t *experiment.T, s *system, n int, open func()) result {
	idle := s.cpuDuring(t, sessionTTL)
	open()
	t.Sleep(renewalPeriod)
	busy := s.cpuDuring(t, 2*sessionTTL)

	perSecond := (busy.Seconds()/2 - idle.Seconds()) / sessionTTL.Seconds()
	leases := len(must.Get(s.admin(t).Leases(t)).Leases)
	if leases > n {
		t.Fatalf("%d sessions have %d leases", n, leases)
	}
	return result{sessionCPU: perSecond * 1e6 / float64(n), leasesLost: float64(n - leases)}
}

// goSessions measures n sessions on 30 connections. keepAlive opens one, and renews it until the experiment ends.
func goSessions(n int, keepAlive func(*experiment.T, *clientv3.Client)) measure {
	return func(t *experiment.T, s *system) result {
		clients := s.clients(t, crowdStreams)
		return librarySessions(t, s, n, func() {
			t.Each(n, func(i int) { keepAlive(t, clients[i%len(clients)]) })
		})
	}
}

func keepAliveOfEtcd(t *experiment.T, client *clientv3.Client) {
	must.Get(client.KeepAlive(t, must.Get(client.Grant(t, sessionTTLSeconds)).ID))
}

func keepAliveOfRecipes(t *experiment.T, client *clientv3.Client) {
	must.Get(recipes.NewSession(t, client, &recipes.SessionOptions{TTLSeconds: sessionTTLSeconds}))
}

// scriptSessions measures processes that each hold as many locks as get a session of their own.
func scriptSessions(start worker) measure {
	const processes, locks = 20, 16
	return func(t *experiment.T, s *system) result {
		return librarySessions(t, s, processes*locks, func() {
			for i := range processes {
				start(t, s, fmt.Sprint(lockName, i), strconv.Itoa(locks))
			}
		})
	}
}
