package main

import (
	"errors"
	"maps"
	"net"
	"net/rpc"
	"path"
	"sync"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/recipes/fence"
)

// counters is a resource outside the store, with a number for each lock and slot. It checks fencing tokens, and records
// every access, so the outcome is known even if the worker is killed. It is safe for concurrent use.
type counters struct {
	mu       sync.Mutex
	byName   map[string]*counter
	accesses map[string][]operation[counterAccess]
}

type counter struct {
	guard *fence.Guard
	value int64
}

// CounterRequest reads or writes the counter of a token.
type CounterRequest struct {
	Token string
	Write int64 // the new value; 0: only read
}

// CounterReply is the answer to a CounterRequest.
type CounterReply struct {
	Value   int64
	Refused bool // the token is stale
}

func newCounters() *counters {
	return &counters{byName: map[string]*counter{}, accesses: map[string][]operation[counterAccess]{}}
}

// serveCounters serves new counters until the end of the experiment. No network fault affects a Unix socket, so a worker
// that has lost the store still reaches them.
func serveCounters(t *experiment.T, socket string) *counters {
	c := newCounters()
	service := rpc.NewServer()
	t.Check(service.RegisterName("Counters", c))
	listener := must.Get(net.Listen("unix", socket))
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go service.ServeConn(conn) // until the worker ends
		}
	}()
	return c
}

// Access answers a request of a worker.
func (c *counters) Access(request CounterRequest, reply *CounterReply) error {
	token, err := fence.Parse(request.Token)
	if err != nil {
		return err
	}
	f := token.Fields()
	name := path.Join("counter", f.Resource, f.Slot)
	call := now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byName[name] == nil {
		c.byName[name] = &counter{guard: fence.NewGuard(f.Resource, f.Slot)}
	}
	counter := c.byName[name]
	err = counter.guard.Do(token, func() error {
		if request.Write != 0 {
			counter.value = request.Write
		}
		reply.Value = counter.value
		return nil
	})
	reply.Refused = errors.Is(err, fence.ErrStale)
	if err != nil && !reply.Refused {
		return err
	}
	access := counterAccess{Token: f.Revision, Shared: f.Mode == fence.Shared, Write: request.Write != 0, Refused: reply.Refused, Value: reply.Value}
	c.accesses[name] = append(c.accesses[name], operation[counterAccess]{call, now(), access})
	return nil
}

// histories returns the accesses to each counter until now.
func (c *counters) histories() map[string][]operation[counterAccess] {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.accesses)
}
