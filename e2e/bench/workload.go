package main

import "syscall"

// production returns the workloads on clusters as operators run them.
func production(shrink int) setup {
	keys := 100_000 / shrink
	return setup{members: 3, keys: keys, secure: true, workloads: []*workload{
		{Name: "production: put, 300 clients", measure: loop(300, 30, putOf(keys)).drive, targets: []target{atMost(cpuPerOp, 0.25), atLeast(perSecond, 3)}},
		{Name: "production: linearizable range of one key, 300 clients", measure: loop(300, 30, rangeOf(keys, false)).drive, targets: []target{atMost(cpuPerOp, 0.13), atLeast(perSecond, 4)}},
		{Name: "production: put, 1 client", measure: loop(1, 1, putOf(keys)).drive, targets: []target{atMost(p50, 0.7)}},
		{Name: "production: event, 1,000 streams × 1 watch", measure: events{1000, 1, nil}.measure, targets: []target{atMost(cpuPerOp, 0.4)}},
		{Name: "production: lease keepalive, 300 clients", measure: keepAlive(300, 30), targets: []target{atMost(cpuPerOp, 0.5)}},
		{Name: "production: lock handoffs, 10 contenders", measure: ownLocks(10), targets: []target{atLeast(perSecond, 10)}},
	}}
}

// plainSetups returns the workloads without TLS and users.
func plainSetups(shrink int) []setup {
	million := 1_000_000 / shrink
	puts, few := loop(1000, 100, putOf(million)), loop(8, 4, putOf(million))
	lists := loop(8, 8, listOf(million, 10_000/min(shrink, 10)))
	one := []*workload{
		{Name: "put, 1,000 clients", measure: puts.drive, zookeeper: setData, targets: []target{atLeast(perSecond, 3), atMost(cpuPerOp, 0.25)}},
		{Name: "put, 1 client", measure: loop(1, 1, putOf(million)).drive, targets: []target{atMost(p50, 0.7)}},
		{Name: "range of one key, linearizable, 1,000 clients", measure: loop(1000, 100, rangeOf(million, false)).drive, targets: []target{atLeast(perSecond, 2.5), atMost(cpuPerOp, 0.2)}},
		{Name: "range of one key, serializable, 1,000 clients", measure: loop(1000, 100, rangeOf(million, true)).drive, zookeeper: getData, targets: []target{atLeast(perSecond, 2.5), atMost(cpuPerOp, 0.25)}},
		{Name: "keys in lists of 10,000, 8 clients", measure: lists.drive, targets: []target{atLeast(perSecond, 2.5), atMost(cpuPerOp, 0.4)}},
		{Name: "transaction: compare and put, 100 clients", measure: loop(100, 100, compareAndPutOf(million)).drive, targets: []target{atLeast(perSecond, 2.5)}},
		{Name: "event, 1,000 streams × 1 watch", measure: events{1000, 1, nil}.measure, targets: []target{atMost(cpuPerOp, 0.4), atMost(p99, 0.5)}},
		{Name: "event, 100 streams × 100 watches", measure: events{100, 100, nil}.measure, targets: []target{atMost(cpuPerOp, 0.4)}},
		{Name: "lease keepalive, 100 clients", measure: keepAlive(100, 100), targets: []target{atMost(cpuPerOp, 0.5)}},
		{Name: "100,000 leases expire together", measure: massExpiry(100_000/shrink, few), etcd: never, coordd: once, targets: []target{alone(took, 2)}},
	}
	large := []*workload{
		{Name: "memory with 2,000,000 keys", measure: memory, etcd: once, coordd: once, targets: []target{atMost(resident, 0.5)}},
		{Name: "count of 2,000,000 keys", measure: loop(1, 1, countOf(2*million)).drive, targets: []target{atLeast(perSecond, 100)}},
		{Name: "restart with 2,000,000 keys after kill -9", measure: restart, targets: []target{atMost(took, 0.25)}},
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
		{members: 3, keys: 1000, workloads: []*workload{
			{Name: "no writes after the leader was killed", measure: writeGap(syscall.SIGKILL), targets: []target{alone(took, 0.5)}},
			{Name: "no writes after the leader hung", measure: writeGap(syscall.SIGSTOP), targets: []target{alone(took, 1.2)}},
		}},
		{workloads: []*workload{
			{Name: "10,000 connections with an idle watch each", measure: idleWatches(10_000/shrink, 1), etcd: once, coordd: once, targets: []target{atMost(resident, 0.5)}},
			{Name: "a follower missed 1 % of 500 MB", measure: behind(1_700_000/shrink, false), etcd: never, coordd: once, targets: []target{alone(received, 2)}},
		}},
	}
}
