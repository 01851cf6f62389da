package play

import (
	"errors"
	"fmt"
	"io"
	"runtime"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/coordd/coordd/cmd/local/proxy"
)

// fault is a fault in one direction of the connection between two members.
type fault string

const (
	intact fault = ""
	slow   fault = "slow"
	cut    fault = "cut"
)

// slowLink is the delay that a slow link adds to each message.
const slowLink = 300 * time.Millisecond

// faults maps each fault to the settings of a proxy. A member sends its messages only on connections that it has opened
// itself. So one direction between two members consists of the requests of one caller.
var faults = map[fault]proxy.Faults{
	intact: {},
	slow:   {Delay: slowLink},
	cut:    {Requests: proxy.Hold},
}

// pair is one direction between two members, by their names.
type pair struct{ from, to string }

// open accepts connections to a member, and records the Raft messages on them.
func (p *Playground) open(n *node) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil {
		return errEnds
	}
	if n.front, err = proxy.StartAt(host(n.PeerURL), host(n.PeerListen)); err != nil {
		return err
	}
	n.front.Tap(func(conn io.Reader) { tap(conn, func(m *raftpb.Message) { p.traffic.note(n.Name, m) }) })
	return nil
}

// ended records the end of a member's process. The proxy must refuse connections like an ended process, so that the
// other members notice at once.
func (p *Playground) ended(n *node) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n.front.Close()
	n.front, n.view.Process, n.view.PID = nil, stopped, 0
}

// setLink changes the fault of one direction.
func (p *Playground) setLink(direction pair, f fault) error {
	if _, ok := faults[f]; !ok {
		return fmt.Errorf("a link can be %q or %q, not %q", slow, cut, f)
	}
	if runtime.GOOS != "linux" {
		return errors.New("only on Linux can the playground tell who has opened a connection, and so cut a link")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.faults[direction] = f
	p.applyFaults()
	return nil
}

// healLinks removes all faults.
func (p *Playground) healLinks() {
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.faults)
	p.applyFaults()
}

// directions calls do for each direction between two members with processes. The caller holds mu.
func (p *Playground) directions(do func(direction pair, caller int, to *proxy.Proxy)) {
	for _, from := range p.nodes {
		for _, to := range p.nodes {
			if from != to && from.view.PID != 0 && to.front != nil {
				do(pair{from.Name, to.Name}, from.view.PID, to.front)
			}
		}
	}
}

// applyFaults sets the faults of all connections. The caller holds mu.
func (p *Playground) applyFaults() {
	p.directions(func(direction pair, caller int, to *proxy.Proxy) { to.SetFor(caller, faults[p.faults[direction]]) })
}
