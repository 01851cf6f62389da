package main

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/trial"
	"github.com/coordd/coordd/e2e/wire"
	"github.com/coordd/coordd/recipes"
)

// lockRigs returns the workloads of -locks: what is claimed of locks.
func lockRigs() []rig {
	var all []*workload
	add := func(name string, l library, contenders int, targets ...target) *workload {
		all = append(all, &workload{Name: name + ", " + l.name, measure: contest{l, contenders}.measure, targets: targets})
		return all[len(all)-1]
	}
	handoffs := func(contenders int) string { return fmt.Sprintf("lock handoffs, %d contenders", contenders) }
	for _, c := range []struct {
		n     int
		times float64 // as many handoffs as etcd's package on etcd, or more
	}{{2, 50}, {10, 10}, {1000, 5}} {
		etcds := add(handoffs(c.n), etcdLocks, c.n).Name
		add(handoffs(c.n), recipesLocks, c.n, atLeast(perSecond, c.times).of("etcd", etcds))
	}
	add(handoffs(10_000), recipesLocks, 10_000, atMost(cpuPerOp, 2).of("coordd", handoffs(10)+", "+recipesLocks.name)).etcd = never
	const single = "lock and unlock without contention"
	etcds := add(single, etcdLocks, 1).Name
	add(single, recipesLocks, 1, alone(commits, 2), atLeast(perSecond, 0.9).of("coordd", etcds), atMost(clientCPU, 1.4).of("coordd", etcds))
	return []rig{{members: 1, workloads: append(all,
		&workload{Name: "deletions of holders' keys", measure: deleteOwnKeys, etcd: once, coordd: once, targets: []target{alone(late, 10)}},
		&workload{Name: "expiries of 10,000 holders' leases together", measure: expireTogether, etcd: once, coordd: once, targets: []target{alone(took, 1)}},
	)}}
}

// deleteOwnKeys deletes the keys of holds one after the other, on a different connection than the
// holder's. It measures how long after the reply to the deletion the hold's context ends.
func deleteOwnKeys(t *trial.T, s *side) result {
	const trials = 500
	session := newSession(t, s.client(t))
	defer session.Close()
	mutex, other := recipes.NewMutex(session, "deleted", &recipes.MutexOptions{Prefix: "/bench/deletion"}), s.client(t)
	var lates []time.Duration
	for range trials {
		hold := trial.Must(mutex.Lock(t))
		over := make(chan time.Time, 1)
		context.AfterFunc(hold.Context(), func() { over <- time.Now() })
		trial.Must(other.Delete(t, hold.Key()))
		replied := time.Now()
		lates = append(lates, max(0, receive(t, over).Sub(replied)))
	}
	return result{late: result{}.latencies(lates)[p99]}
}

// expireTogether lets the leases of many lock holders expire together. It measures how long after that the last waiter
// holds its lock, and the longest put meanwhile.
func expireTogether(t *trial.T, s *side) result {
	const locks, ttlSeconds = 10_000, 20 // enough time to queue all waiters
	base := grant(t, s, locks, func() int64 { return ttlSeconds })
	attach(t, s, locks, base)
	var waiting errgroup.Group
	var session *recipes.Session
	client := s.client(t)
	for i := range locks {
		if i%aConnection == 0 { // waiters start in groups, because etcd refuses more than 5,000 concurrent writes
			awaitKeys(t, client, leasedPrefix, locks+i)
			session = newSession(t, s.client(t))
			defer session.Close()
		}
		mutex := recipes.NewMutex(session, fmt.Sprint(leasedPrefix, i), &recipes.MutexOptions{EtcdLayout: true})
		waiting.Go(func() error {
			_, err := mutex.Lock(t)
			return err
		})
	}
	awaitKeys(t, client, leasedPrefix, 2*locks)
	var due time.Time // when the store may end the last lease
	renewals := times(locks, func(i int) *wire.Request {
		if i == locks-1 {
			due = time.Now().Add(ttlSeconds * time.Second)
		}
		return renewal(base + int64(i))
	})
	renewals.stream, renewals.check = true, renewedFor(ttlSeconds)
	renewals.exhaust(t, s)
	t.Pause((ttlSeconds - 1) * time.Second)
	var late time.Duration
	puts := paced(1, 5*time.Millisecond, putOf(1)).driveWhile(t, s, func() {
		t.Check(waiting.Wait())
		late = max(0, time.Since(due))
	})
	return result{longest: puts[longest], took: late.Seconds()}
}
