package main

import (
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
)

// calls is a load through etcd's own Go client, as programs use it. Each client is a goroutine with one call in flight.
// Clients share connections.
type calls struct {
	clients, connections int
	caller               caller
}

// caller prepares a client, and returns how it makes the i-th call of the load.
type caller func(t *experiment.T, client *clientv3.Client) (call func(i int))

// drive calls without pauses for the system's duration.
func (c calls) drive(t *experiment.T, s *system) result {
	return driveCalls(t, s, c.connect(t, s), s.duration)
}

func driveCalls(t *experiment.T, s *system, clients []func(i int), duration time.Duration) result {
	during := func(d time.Duration) result {
		end := time.Now().Add(d)
		return runCalls(t, s, clients, func(i int) bool { return i < len(clients) || time.Now().Before(end) })
	}
	during(warmUp)
	return during(duration)
}

// atRate makes n calls, so many in a second. A server that falls behind still gets all: the result shows the lower rate.
func (c calls) atRate(n int, rate float64) measure {
	return func(t *experiment.T, s *system) result { return runAtRate(t, s, c.connect(t, s), n, rate) }
}

func runAtRate(t *experiment.T, s *system, clients []func(i int), n int, rate float64) result {
	begin := time.Now()
	return runCalls(t, s, clients, func(i int) bool {
		if i >= n {
			return false
		}
		t.Sleep(time.Duration(float64(i)/rate*float64(time.Second)) - time.Since(begin))
		return true
	})
}

// connect connects to the members in turn, and returns the call of each client.
func (c calls) connect(t *experiment.T, s *system) (clients []func(i int)) {
	conns := s.clients(t, c.connections)
	for i := range c.clients {
		clients = append(clients, c.caller(t, conns[i%len(conns)]))
	}
	return clients
}

// runCalls lets the clients take the numbers of calls in turn. Each ends when await, which may wait, refuses its number.
func runCalls(t *experiment.T, s *system, clients []func(i int), await func(i int) bool) result {
	var taken atomic.Int64
	next := func() int { return int(taken.Add(1)) - 1 }
	var group errgroup.Group
	begin, latencies := s.usage(t), make([][]time.Duration, len(clients))
	for n, call := range clients {
		group.Go(func() error {
			return must.Catch(func() {
				for i := next(); await(i); i = next() {
					begun := time.Now()
					call(i)
					latencies[n] = append(latencies[n], time.Since(begun))
				}
			})
		})
	}
	t.Check(group.Wait())
	end, all := s.usage(t), slices.Concat(latencies...)
	return end.since(begin, len(all)).latencies(all)
}

// putting overwrites random ones of so many keys.
func putting(keys, size int) caller {
	value := string(randomBytes(size))
	return func(t *experiment.T, client *clientv3.Client) func(int) {
		return func(int) { must.Get(client.Put(t, string(keyAt(rand.IntN(keys))), value)) }
	}
}

// getting reads random ones of so many keys, linearizably.
func getting(keys int) caller {
	return func(t *experiment.T, client *clientv3.Client) func(int) {
		return func(int) {
			kvs := must.Get(client.Get(t, string(keyAt(rand.IntN(keys))))).Kvs
			t.Check(expect(len(kvs) == 1 && len(kvs[0].Value) == valueBytes, "the key with its value"))
		}
	}
}

// renewing renews a lease. The client opens a stream for each renewal.
func renewing(t *experiment.T, client *clientv3.Client) func(int) {
	lease := must.Get(client.Grant(t, longTTLSeconds)).ID
	return func(int) { must.Get(client.KeepAliveOnce(t, lease)) }
}
