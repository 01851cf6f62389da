package main

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/trial"
	"github.com/coordd/coordd/e2e/wire"
	"github.com/coordd/coordd/recipes"
)

// lockRigs returns the workloads of -locks: what is claimed of locks.
func lockRigs() []rig {
	var handoffs []workload
	for _, n := range []struct {
		contenders int
		times      float64 // as many handoffs as etcd's package on etcd, or more
	}{{2, 50}, {10, 10}, {1000, 5}} {
		for _, l := range []library{etcdLocks, recipesLocks} {
			handoffs = append(handoffs, workload{name: handoffName(n.contenders, l), measure: contest{l, n.contenders}.measure})
		}
		recipes := &handoffs[len(handoffs)-1]
		recipes.targets = []target{atLeast(perSecond, n.times).of("etcd", handoffName(n.contenders, etcdLocks))}
	}
	return []rig{{members: 1, workloads: append(handoffs,
		workload{name: handoffName(10_000, recipesLocks), measure: contest{recipesLocks, 10_000}.measure, etcd: never, targets: []target{
			atMost(cpuPerOp, 2).of("coordd", handoffName(10, recipesLocks)),
		}},
		workload{name: uncontendedName(etcdLocks), measure: uncontended(etcdLocks)},
		workload{name: uncontendedName(recipesLocks), measure: uncontended(recipesLocks), targets: []target{
			alone(commits, 2),
			atLeast(perSecond, 0.9).of("coordd", uncontendedName(etcdLocks)),
			atMost(clientCPU, 1.4).of("coordd", uncontendedName(etcdLocks)),
		}},
		workload{name: "deletions of holders' keys", measure: deleteOwnKeys, etcd: once, coordd: once, targets: []target{alone(late, 10)}},
		workload{name: "expiries of 10,000 holders' leases together", measure: expireTogether, etcd: once, coordd: once, targets: []target{alone(took, 1)}},
	)}}
}

func handoffName(contenders int, l library) string {
	return fmt.Sprintf("lock handoffs, %d contenders, %s", contenders, l.name)
}

func uncontendedName(l library) string { return "lock and unlock without contention, " + l.name }

// uncontended locks and unlocks with a single contender, and counts the commits for that.
func uncontended(l library) measure {
	return func(t *trial.T, s *side, d time.Duration) result {
		client := s.client(t)
		c, err := l.enter(t, client)
		t.Check(err)
		defer c.leave()
		before, begin, pairs := revision(t, client), s.usage(t), 0
		for ; time.Since(begin.at) < d; pairs++ {
			t.Check(c.pass(t))
		}
		r := s.usage(t).since(begin, pairs)
		r[commits] = float64(revision(t, client)-before) / float64(pairs)
		return r
	}
}

// deleteOwnKeys deletes the keys of holds one after the other, on a different connection than the
// holder's. It measures how long after the deletion the hold's context ends, and how long after the
// reply to the deletion.
func deleteOwnKeys(t *trial.T, s *side, _ time.Duration) result {
	const trials = 500
	mutex, other := recipes.NewMutex(newSession(t, s), "deleted", &recipes.MutexOptions{Prefix: "/bench/deletion"}), s.client(t)
	var ends, lates []time.Duration
	for range trials {
		hold, err := mutex.Lock(t)
		t.Check(err)
		over, begin := make(chan time.Duration, 1), time.Now()
		context.AfterFunc(hold.Context(), func() { over <- time.Since(begin) })
		_, err = other.Delete(t, hold.Key())
		roundTrip := time.Since(begin)
		t.Check(err)
		select {
		case ended := <-over:
			ends, lates = append(ends, ended), append(lates, max(0, ended-roundTrip))
		case <-t.Done():
			t.Check(t.Err())
		}
	}
	r := result{}
	r.latencies(lates)
	r[late] = r[p99]
	r.latencies(ends)
	return r
}

// revision returns the store's current revision.
func revision(t *trial.T, client *clientv3.Client) int64 {
	got, err := client.Get(t, "bench/revision")
	t.Check(err)
	return got.Header.Revision
}

// newSession returns a session on a connection of its own, which ends with the trial.
func newSession(t *trial.T, s *side) *recipes.Session {
	session, err := recipes.NewSession(t, s.client(t), &recipes.SessionOptions{TTLSeconds: longTTLSeconds})
	t.Check(err)
	t.Cleanup(func() { session.Close() })
	return session
}

// expireTogether lets the leases of many lock holders expire together. It measures how long after that the last waiter
// holds its lock, and the longest put meanwhile.
func expireTogether(t *trial.T, s *side, _ time.Duration) result {
	const locks, ttlSeconds = 10_000, 20 // enough time to queue all waiters
	base := grant(t, s, locks, func() int64 { return ttlSeconds })
	attach(t, s, locks, base)
	var waiting errgroup.Group
	var session *recipes.Session
	client := s.client(t)
	for i := range locks {
		if i%aConnection == 0 { // waiters start in groups, because etcd refuses more than 5,000 concurrent writes
			awaitKeys(t, client, leasedPrefix, locks+i)
			session = newSession(t, s)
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
