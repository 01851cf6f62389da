package main

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/internal/wire"
)

// warmUp is how long a load runs before the measurement.
const warmUp = 200 * time.Millisecond

// load is a closed loop: each client has one request in flight, and sends the next one after the
// response. Clients share connections.
type load struct {
	clients, connections int
	every                time.Duration // minimum time between a client's requests; needs one connection each
	operation
}

func loop(clients, connections int, op operation) load { return load{clients, connections, 0, op} }

// paced returns a load whose clients send at a fixed rate while the server keeps up.
func paced(clients int, every time.Duration, op operation) load {
	return load{clients, clients, every, op}
}

// client is one of the clients that share a connection.
type client struct {
	call     wire.Call
	request  *wire.Request
	key      []byte // of the request
	revision int64  // of its last write

	latencies []time.Duration // of the counted requests
}

// running is a load in progress.
type running struct {
	load
	all           []client
	group         errgroup.Group
	insists       bool // repeat requests that the server refused without executing them
	counting, end atomic.Bool
	failures      atomic.Int64 // of the counted requests
}

// start connects to the members in turn and starts the clients. With all, they count every
// request from the start; without, counting begins later.
func (l load) start(t *experiment.T, s *system, all bool) *running {
	r := &running{load: l, all: make([]client, l.clients), insists: all}
	r.counting.Store(all)
	conns := make([]*wire.Conn, l.connections)
	for i := range conns {
		conns[i] = s.dial(t, i)
	}
	for i, conn := range conns {
		r.group.Go(func() error { return r.run(conn, i*l.clients/l.connections, (i+1)*l.clients/l.connections) })
	}
	return r
}

// run runs the clients from first to before end on a connection, until they have nothing left to do.
func (r *running) run(conn *wire.Conn, first, end int) error {
	defer conn.Close()
	working := 0
	for i := first; i < end; i++ {
		r.all[i].call = wire.Call{Number: i, Stream: r.stream}
		if r.ask(conn, &r.all[i]) {
			working++
		}
	}
	for working > 0 {
		call, err := conn.Next()
		if err != nil {
			return err
		}
		c := &r.all[call.Number]
		if r.insists && call.Ended && call.Status == codes.ResourceExhausted {
			conn.Send(call, c.request, c.key)
			continue
		}
		if err := r.answered(c); err != nil {
			return fmt.Errorf("%w: %.200x", err, call.Message)
		}
		if !r.ask(conn, c) {
			working--
		}
	}
	return nil
}

// ask sends a client's next request if there is one.
func (r *running) ask(conn *wire.Conn, c *client) (sent bool) {
	if r.every > 0 {
		time.Sleep(r.every - time.Since(c.call.Begun))
	}
	c.request = r.request(c.call.Number)
	if c.request == nil || r.end.Load() {
		return false
	}
	if r.keys > 0 {
		c.key = keyAt(rand.IntN(r.keys))
	}
	c.call.Begun = time.Now()
	conn.Send(&c.call, c.request, c.key)
	return true
}

// answered counts and checks a response.
func (r *running) answered(c *client) error {
	good := !c.call.Ended || c.call.Status == codes.OK && !r.stream
	if r.counting.Load() {
		c.latencies = append(c.latencies, time.Since(c.call.Begun))
		if !good {
			r.failures.Add(1)
		}
	}
	if !good || r.check == nil {
		return nil
	}
	return r.check(c, c.call.Message)
}

// drive runs the load for the system's duration and measures it.
func (l load) drive(t *experiment.T, s *system) result {
	return l.driveWhile(t, s, func() { t.Sleep(s.duration) })
}

// driveWhile is like drive, but measures for as long as other runs.
func (l load) driveWhile(t *experiment.T, s *system, other func()) result {
	r := l.start(t, s, false)
	t.Sleep(warmUp)
	begin := s.usage(t)
	r.counting.Store(true)
	other()
	r.counting.Store(false)
	end := s.usage(t)
	r.end.Store(true)
	t.Check(r.group.Wait())
	return r.result(t, begin, end)
}

// exhaust runs the load until its clients have nothing left to do.
func (l load) exhaust(t *experiment.T, s *system) result {
	begin := s.usage(t)
	r := l.start(t, s, true)
	t.Check(r.group.Wait())
	found := r.result(t, begin, s.usage(t))
	if found[failed] > 0 {
		t.Fatalf("%.2g %% of the requests failed", found[failed])
	}
	return found
}

// result summarizes the requests counted between two moments.
func (r *running) result(t *experiment.T, begin, end usage) result {
	var all []time.Duration
	failures := int(r.failures.Load())
	for _, c := range r.all {
		all = append(all, c.latencies...)
	}
	if len(all) == 0 { // no request was answered: use the whole time as the only latency
		all = append(all, end.at.Sub(begin.at))
	}
	if len(all) == failures {
		t.Fatalf("all %d requests within %s failed", failures, end.at.Sub(begin.at))
	}
	found := end.since(begin, (len(all)-failures)*max(1, r.counts))
	found[failed] = 100 * float64(failures) / float64(len(all))
	return found.latencies(all)
}

// fill writes every key once, with many keys per transaction.
func fill(t *experiment.T, s *system, keys int) {
	if keys > 0 {
		each(keys, func(k int) *pb.RequestOp { return putOp(keyAt(k), value, 0) }).exhaust(t, s)
	}
}

// each is a load that performs op once for each number below n.
func each(n int, op func(int) *pb.RequestOp) load {
	const perTxn = 100 // one message fits into HTTP/2's initial window
	l := times((n+perTxn-1)/perTxn, func(i int) *wire.Request {
		txn := new(pb.TxnRequest)
		for k := i * perTxn; k < min((i+1)*perTxn, n); k++ {
			txn.Success = append(txn.Success, op(k))
		}
		return wire.NewRequest(pb.KV_Txn_FullMethodName, txn, nil)
	})
	l.counts, l.check = perTxn, rises
	return l
}

// times is a load of n requests.
func times(n int, request func(i int) *wire.Request) load {
	var next atomic.Int64
	return loop(100, 100, operation{request: func(int) *wire.Request {
		if i := int(next.Add(1)) - 1; i < n {
			return request(i)
		}
		return nil
	}})
}
