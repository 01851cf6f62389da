package main

import (
	"slices"
	"time"

	"github.com/coordd/coordd/e2e/internal/experiment"
)

// fanOutSetups returns the workloads of -fanout. Each starts its own servers.
func fanOutSetups(shrink int) []setup {
	many := 10_000 / shrink
	return []setup{{workloads: []*workload{
		{Name: "puts at the members, 100,000 watches at 2 proxies", measure: fresh(1, putsBesideFronts(many)), targets: []target{alone(membersRatio, 1.1)}},
		{Name: "linearizable reads at a proxy; before: at a follower", measure: fresh(3, readsAtFront(many)), targets: []target{alone(membersRatio, 0.1)}},
		{Name: "put to event at a proxy", measure: fresh(3, eventsAtFront), targets: []target{alone(laterByFronts, 2)}},
		{Name: "events of one key, 10,000 watches at 1 proxy", measure: fresh(1, eventRate(many)), targets: []target{atLeast(perSecond, 5)}},
		{Name: "1,000,000 idle watches on 10,000 connections", measure: watchCosts(many), targets: []target{atMost(resident, 0.5)}},
		{Name: "an observer missed 1 % of 500 MB", measure: behind(1_700_000/shrink, true), etcd: never, targets: []target{alone(received, 2)}},
	}}}
}

// putsBesideFronts compares the members' work for a put with and without watches of the keys on the servers in front.
func putsBesideFronts(connections int) measure {
	return func(t *experiment.T, s *system) result {
		const perStream = 10
		fronts, keys := s.fronts(t, 2), connections*perStream
		fill(t, s, keys)
		// In a closed loop, batches would grow while the watchers use the CPU.
		puts := paced(100, 50*time.Millisecond, putOf(keys))
		s.duration *= 2
		before := puts.drive(t, s)
		watch(t, fronts, connections, perStream, 1, keyAt)
		s.only(slices.Concat(s.Members, fronts.Members)...).rest(t)
		return result{membersRatio: puts.drive(t, s)[cpuPerOp] / before[cpuPerOp]}
	}
}

// readsAtFront compares the members' work for a linearizable read at a server in front with one at a follower.
func readsAtFront(keys int) measure {
	return func(t *experiment.T, s *system) result {
		front := s.fronts(t, 1)
		fill(t, s, keys)
		// perRead returns the CPU time of the members, in µs, without what they use when idle.
		perRead := func(at *system) float64 {
			idle, busy := s.cpuDuring(t, s.duration), time.Duration(0)
			r := loop(1000, 100, rangeOf(keys, false)).driveWhile(t, at, func() { busy = s.cpuDuring(t, s.duration) })
			return (busy - idle).Seconds() * 1e6 / (r[perSecond] * s.duration.Seconds())
		}
		before := perRead(s.only(s.followers(t)[0]))
		return result{membersRatio: perRead(front) / before}
	}
}

// eventsAtFront compares when an event arrives at a follower and at a server in front, with one put at a time.
func eventsAtFront(t *experiment.T, s *system) result {
	front, follower, one := s.fronts(t, 1), s.only(s.followers(t)[0]), measure(events{1, 1, s}.measure)
	var directly, later []float64
	for range 5 { // other work on the machine affects both
		directly = append(directly, one.apart(t, follower)[p99])
		later = append(later, one.apart(t, front)[p99])
	}
	return result{laterByFronts: median(later) - median(directly)}
}

// eventRate counts the events that one server in front sends. All watches are of one key, which is put again when all
// have its event: etcd's proxy cancels a watch that is 50 ms late.
func eventRate(watches int) measure {
	return func(t *experiment.T, s *system) result {
		const perStream = 100
		return events{max(watches/perStream, 1), perStream, nil}.measure(t, s.fronts(t, 1))
	}
}

// watchCosts measures many connections with 100 idle watches each, and the shares of a connection and of a watch.
func watchCosts(connections int) measure {
	return func(t *experiment.T, s *system) result {
		const perConn = 100
		alone, r := idleWatches(connections, 1).apart(t, s), idleWatches(connections, perConn).apart(t, s)
		r[connMemory] = alone[resident] * 1000 / float64(connections)
		r[watchMemory] = (r[resident] - alone[resident]) * 1e6 / float64(connections*(perConn-1))
		return r
	}
}
