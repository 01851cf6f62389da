package main

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/wire"
	"github.com/coordd/coordd/e2e/must"
)

// watchers is a set of streams with several watches each.
type watchers struct {
	done chan error // gets nil when nothing is missing anymore, and the error of each connection

	mu        sync.Mutex // guards the fields below
	missing   int        // confirmations of watches, or events
	sent      time.Time  // time of the last put
	latencies []time.Duration
}

// newWatchers returns watchers that wait for missing confirmations or events. So many goroutines may report an error.
func newWatchers(receivers, missing int) *watchers {
	return &watchers{done: make(chan error, receivers+1), missing: missing, sent: time.Now()}
}

// follow adds a watch of etcd's client, and returns when it is confirmed. The watch ends with the experiment.
func (w *watchers) follow(t *experiment.T, client *clientv3.Client, key string, options ...clientv3.OpOption) {
	responses := client.Watch(t, key, append(options, clientv3.WithCreatedNotify())...)
	t.Check(expect(receive(t, responses).Created, "the confirmation of a watch"))
	go func() {
		var last clientv3.WatchResponse
		for last = range responses {
			w.take(false, len(last.Events))
		}
		w.done <- fmt.Errorf("a watch ended: %v", last.Err())
	}()
}

// watch opens the streams, watches the keys that keyOf returns, and waits until all are confirmed. The watches end with
// the experiment.
func watch(t *experiment.T, s *system, streams, perStream, perConn int, keyOf func(i int) []byte) *watchers {
	w := newWatchers(streams, streams*perStream)
	for first := 0; first < streams; first += perConn {
		conn := s.dial(t, first/perConn)
		for i := first; i < min(first+perConn, streams); i++ {
			call := &wire.Call{Stream: true}
			for j := range perStream {
				create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: keyOf(i*perStream + j)}}
				conn.Send(call, wire.NewRequest(pb.Watch_Watch_FullMethodName, &pb.WatchRequest{RequestUnion: create}, nil), nil)
			}
		}
		go func() { w.done <- w.receive(conn) }()
	}
	t.Check(<-w.done)
	return w
}

// receive counts what the streams of a connection receive.
func (w *watchers) receive(conn *wire.Conn) error {
	for {
		call, err := conn.Next()
		if err != nil {
			return err
		}
		if call.Ended {
			return fmt.Errorf("a watch ended: %s", call.Status)
		}
		w.take(readWatch(call.Message))
	}
}

// take counts received events, or a created watch.
func (w *watchers) take(created bool, events int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	latency := time.Since(w.sent)
	for range events {
		w.latencies = append(w.latencies, latency)
	}
	if created {
		events++
	}
	if w.missing -= events; events > 0 && w.missing == 0 {
		w.done <- nil
	}
}

// readWatch reports whether a WatchResponse confirms a watch, and counts its events.
func readWatch(message []byte) (created bool, events int) {
	const createdField, eventsField = 3, 11
	for number := range fields(message) {
		switch number {
		case createdField:
			created = true
		case eventsField:
			events++
		}
	}
	return created, events
}

// events is a key with many watches, on streams with several watches each.
type events struct {
	streams, perStream int
	puts               *system // nil: the servers of the watches
}

// measure watches with the lean client.
func (e events) measure(t *experiment.T, s *system) result {
	const perConn = 10
	key := newWatchedKey()
	return e.deliver(t, s, key, watch(t, s, e.streams, e.perStream, perConn, func(int) []byte { return []byte(key) }))
}

// withEtcdClient watches with etcd's client, which has one stream on a connection.
func (e events) withEtcdClient(t *experiment.T, s *system) result {
	key, w := newWatchedKey(), newWatchers(e.streams*e.perStream, 0)
	for _, client := range s.clients(t, e.streams) {
		for range e.perStream {
			w.follow(t, client, key)
		}
	}
	return e.deliver(t, s, key, w)
}

// newWatchedKey returns a key for one measurement: a server that lags may still send events of the one before.
func newWatchedKey() string { return fmt.Sprintf("bench/w/%08x", rand.Uint32()) }

// deliver puts the key again each time all watches have received the event.
func (e events) deliver(t *experiment.T, s *system, key string, w *watchers) result {
	client := cmp.Or(e.puts, s).client(t)
	rounds := func(d time.Duration) {
		for begin := time.Now(); time.Since(begin) < d; {
			w.mu.Lock()
			w.missing, w.sent = e.streams*e.perStream, time.Now()
			w.mu.Unlock()
			must.Get(client.Put(t, key, string(value)))
			t.Check(<-w.done)
		}
	}
	rounds(warmUp)
	w.latencies = nil
	begin := s.usage(t)
	rounds(s.duration)
	return s.usage(t).since(begin, len(w.latencies)).latencies(w.latencies)
}

// besideWatches measures puts while other keys are watched.
func besideWatches(puts load, watches int) measure {
	return func(t *experiment.T, s *system) result {
		const perStream, perConn = 100, 10
		watch(t, s, watches/perStream, perStream, perConn, func(i int) []byte { return fmt.Appendf(nil, "bench/w/%06d", i) })
		return puts.drive(t, s)
	}
}

// idleWatches measures what a new member needs for connections with watches, all of different keys, that receive nothing.
func idleWatches(connections, perConn int) measure {
	return fresh(1, func(t *experiment.T, s *system) result {
		before := s.resident(t)
		watch(t, s, connections, perConn, 1, keyAt)
		s.rest(t)
		return result{resident: s.resident(t) - before}
	})
}
