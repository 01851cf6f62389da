package main

import "time"

// production returns the workloads on clusters as operators run them. Those with etcd's client show what a program gets.
// Those with the lean client of package wire, which leaves the CPUs to the servers, show their capacity.
func production(shrink int) setup {
	keys := 100_000 / shrink
	return setup{members: 3, keys: keys, secure: true, workloads: []*workload{
		{Name: headlinePuts, measure: calls{300, 30, putting(keys, valueBytes)}.drive, targets: []target{atMost(cpuPerOp, 0.22), atLeast(perSecond, 3)}},
		{Name: "production: get, 300 clients", measure: calls{300, 30, getting(keys)}.drive, targets: []target{atMost(cpuPerOp, 0.11), atLeast(perSecond, 4)}},
		{Name: "production: put, 1 client", measure: calls{1, 1, putting(keys, valueBytes)}.drive, targets: []target{atLeast(perSecond, 1.8), atMost(p99, 0.8)}},
		{Name: "production: event, 1,000 watches", measure: events{100, 10, nil}.withEtcdClient},
		{Name: "production: lease keepalive, 300 clients", measure: calls{300, 30, renewing}.drive},
		{Name: "production: lock handoffs with NoEtcdKey, 10 contenders", measure: ownLocks(10)},

		{Name: "capacity: put, 300 clients", measure: loop(300, 30, putOf(keys)).drive, targets: []target{atMost(cpuPerOp, 0.25), atLeast(perSecond, 3)}},
		{Name: "capacity: get, 300 clients", measure: loop(300, 30, rangeOf(keys, false)).drive, targets: []target{atMost(cpuPerOp, 0.13), atLeast(perSecond, 4)}},
		{Name: "capacity: put, 1 client", measure: loop(1, 1, putOf(keys)).drive, targets: []target{atMost(p50, 0.7)}},
		{Name: "capacity: event, 1,000 watches", measure: events{1000, 1, nil}.measure, targets: []target{atMost(cpuPerOp, 0.4)}},
		{Name: "capacity: lease keepalive, 300 clients", measure: keepAlive(300, 30), targets: []target{atMost(cpuPerOp, 0.5)}},
	}}
}

// equalWorkSetup returns workloads in which the faster system does no more than the other one.
func equalWorkSetup(shrink int) setup {
	keys := 300_000 / shrink
	puts := paced(50, 100*time.Millisecond, putOf(keys))
	lists := paced(6, 480*time.Millisecond, listOf(keys, 10_000/shrink)) // out of step with the puts
	return setup{members: 3, keys: keys, secure: true, workloads: []*workload{
		{Name: "equal work: snapshot of an idle member", measure: whileIdle(snapshot), targets: []target{atMost(took, 1)}},
		{Name: "equal work: defragmentation of an idle member", measure: whileIdle(defragment), targets: []target{atMost(took, 1)}},
		{Name: "equal work: 500 puts a second beside lists", measure: besideLists(puts, lists), targets: []target{atMost(p99, 1)}},
	}}
}

// observerSetup returns the workload of idle observers. etcd has none.
func observerSetup(shrink int) setup {
	return setup{members: 3, keys: 100, secure: true, workloads: []*workload{
		{Name: "300 idle observers", measure: idleObservers(max(300/shrink, 1)), etcd: never, coordd: once, targets: []target{alone(segments, 6), alone(membersCPU, 0.1)}},
	}}
}

// plainSetups returns the workloads without TLS and users, with the lean client.
func plainSetups(shrink int) []setup {
	million := 1_000_000 / shrink
	puts, few := loop(1000, 100, putOf(million)), loop(8, 4, putOf(million))
	lists := loop(8, 8, listOf(million, 10_000/min(shrink, 10)))
	one := []*workload{
		{Name: "put, 1,000 clients", measure: puts.drive, zookeeper: setData, targets: []target{atLeast(perSecond, 3), atMost(cpuPerOp, 0.25)}},
		{Name: "put, 1 client", measure: loop(1, 1, putOf(million)).drive, targets: []target{atMost(p50, 0.7)}},
		{Name: "put, 1,000 clients, beside 10,000 watches", measure: besideWatches(puts, 10_000), targets: []target{atLeast(perSecond, 2.5)}},
		{Name: "range of one key, linearizable, 1,000 clients", measure: loop(1000, 100, rangeOf(million, false)).drive, targets: []target{atLeast(perSecond, 2.5), atMost(cpuPerOp, 0.2)}},
		{Name: "range of one key, serializable, 1,000 clients", measure: loop(1000, 100, rangeOf(million, true)).drive, zookeeper: getData, targets: []target{atLeast(perSecond, 2.5), atMost(cpuPerOp, 0.25)}},
		// Lists slow down with each key that the rows above overwrite: its value then lies apart from its neighbors in the file.
		{Name: "keys in lists of 10,000, 8 clients", measure: lists.drive, targets: []target{atLeast(perSecond, 2.5), atMost(cpuPerOp, 0.4)}},
		{Name: "transaction: compare and put, 100 clients", measure: loop(100, 100, compareAndPutOf(million)).drive, targets: []target{atLeast(perSecond, 2.5)}},
		{Name: "event, 1,000 streams × 1 watch", measure: events{1000, 1, nil}.measure, targets: []target{atMost(cpuPerOp, 0.4), atMost(p99, 0.5)}},
		{Name: "event, 100 streams × 100 watches", measure: events{100, 100, nil}.measure, targets: []target{atMost(cpuPerOp, 0.4)}},
		{Name: "lease keepalive, 100 clients", measure: keepAlive(100, 100), targets: []target{atMost(cpuPerOp, 0.5)}},
		{Name: "100,000 leases expire together", measure: massExpiry(100_000/shrink, few), etcd: never, coordd: once, targets: []target{alone(took, 2), alone(slower, 2)}},
	}
	large := []*workload{
		{Name: "count of 2,000,000 keys", measure: loop(1, 1, countOf(2*million)).drive, targets: []target{atLeast(perSecond, 100)}},
		{Name: "restart with 2,000,000 keys after kill -9", measure: restart, targets: []target{atMost(took, 0.25), atMost(peakMemory, 0.5)}},
		{Name: "put beside a snapshot stream of 2,000,000 keys", measure: beside(few, snapshot), etcd: once, targets: []target{alone(slower, 1.5)}},
		{Name: "put beside a compaction of 2,000,000 keys", measure: beside(few, compact), etcd: once, targets: []target{alone(slower, 1.5)}},
		{Name: "put beside a defragmentation of 2,000,000 keys", measure: beside(few, defragment), etcd: once, targets: []target{alone(slower, 1.5)}},
	}
	return []setup{
		{members: 1, keys: million, workloads: one},
		{members: 3, keys: million, workloads: []*workload{
			{Name: "put, 1,000 clients, 3 members", measure: puts.drive, targets: []target{atLeast(perSecond, 1.8), atMost(cpuPerOp, 0.33)}},
		}},
		{members: 1, keys: 2 * million, workloads: large},
		{workloads: []*workload{
			{Name: "10,000 connections with an idle watch each", measure: idleWatches(10_000/shrink, 1), etcd: once, coordd: once, targets: []target{atMost(resident, 0.5)}},
			{Name: "a follower missed 1 % of 500 MB", measure: behind(1_700_000/shrink, false), etcd: never, coordd: once, targets: []target{alone(received, 2)}},
		}},
	}
}
