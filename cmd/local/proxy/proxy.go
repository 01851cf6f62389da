// Package proxy forwards TCP connections on loopback and injects network faults: silence in one
// direction or both, lost replies, delay, and resets. It needs no privileges and works for every protocol
// over TCP.
package proxy

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Mode is what happens to the bytes of one direction.
type Mode int

const (
	// Pass forwards them.
	Pass Mode = iota
	// Hold delays them until the mode is Pass again.
	Hold
	// Drop loses them. A connection that has lost bytes is reset when the mode is Pass again.
	Drop
)

// Faults are the faults of a connection. The zero value has none.
type Faults struct {
	Requests Mode          // of the bytes from the side that dialed
	Replies  Mode          // of the bytes to it
	Delay    time.Duration // of each read, in both directions
}

// Proxy forwards the connections of one address to another. It is safe for concurrent use.
type Proxy struct {
	listener net.Listener
	target   string
	tasks    sync.WaitGroup // accept, and two pumps for each connection
	carried  atomic.Int64

	mu      sync.Mutex
	changed *sync.Cond // uses mu; signals new faults
	closed  bool
	faults  Faults
	callers map[int]Faults // instead of faults, by the ID of the process that dialed
	conns   map[*conn]struct{}
	tap     func() func([]byte) // nil: none
}

// conn is a connection from a caller and the one to the target.
type conn struct {
	down, up net.Conn
	said     atomic.Int64 // forwarded bytes from the caller
	caller   func() int   // ID of the process that dialed; 0: it has ended
	tap      func([]byte) // gets the forwarded bytes from the caller; may be nil
	lost     bool         // bytes were dropped; guarded by Proxy.mu
}

func (c *conn) close() {
	c.down.Close()
	c.up.Close()
}

// Start listens on a free port of loopback and forwards to target, a host and port. The target may start
// to listen later.
func Start(target string) (*Proxy, error) { return StartAt("127.0.0.1:0", target) }

// StartAt is like Start, but listens at the given address.
func StartAt(address, target string) (*Proxy, error) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("proxy: %w", err)
	}
	p := &Proxy{listener: l, target: target, callers: map[int]Faults{}, conns: map[*conn]struct{}{}}
	p.changed = sync.NewCond(&p.mu)
	p.tasks.Go(p.accept)
	return p, nil
}

// Address returns the host and port to dial.
func (p *Proxy) Address() string { return p.listener.Addr().String() }

// Carried returns the number of forwarded bytes, in both directions.
func (p *Proxy) Carried() int64 { return p.carried.Load() }

// Said returns the number of forwarded bytes from a process, on its open connections.
func (p *Proxy) Said(pid int) (bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		if c.caller() == pid {
			bytes += c.said.Load()
		}
	}
	return bytes
}

// Tap calls open for each new connection. The function that it returns gets the bytes from the caller, in order, just before
// the target does. It must not keep them.
func (p *Proxy) Tap(open func() func([]byte)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tap = open
}

// Set sets the faults of all present and future connections.
func (p *Proxy) Set(f Faults) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.faults = f
	p.changeLocked()
}

// SetFor sets the faults of the connections that a process dials, until Heal.
func (p *Proxy) SetFor(pid int, f Faults) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.callers[pid] = f
	p.changeLocked()
}

// Heal ends all faults.
func (p *Proxy) Heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.faults = Faults{}
	clear(p.callers)
	p.changeLocked()
}

// changeLocked wakes the pumps, and closes connections that have lost bytes and would pass more.
func (p *Proxy) changeLocked() {
	for c := range p.conns {
		if f := p.faultsOf(c); c.lost && f.Requests != Drop && f.Replies != Drop {
			c.close()
		}
	}
	p.changed.Broadcast()
}

// Reset closes every connection. Callers can dial again.
func (p *Proxy) Reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		c.close()
	}
}

// Close closes every connection and ends the proxy.
func (p *Proxy) Close() {
	p.mu.Lock()
	p.closed = true
	p.listener.Close()
	for c := range p.conns {
		c.close()
	}
	p.changed.Broadcast()
	p.mu.Unlock()
	p.tasks.Wait()
}

func (p *Proxy) accept() {
	for {
		down, err := p.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue
		}
		up, err := net.Dial("tcp", p.target)
		if err != nil {
			down.Close()
			continue
		}
		p.add(&conn{down: down, up: up, caller: sync.OnceValue(func() int { return ownerOf(down.RemoteAddr()) })})
	}
}

func (p *Proxy) add(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		c.close()
		return
	}
	p.conns[c] = struct{}{}
	if p.tap != nil {
		c.tap = p.tap()
	}
	p.tasks.Go(func() { p.pump(c, c.up, c.down, func(f Faults) Mode { return f.Requests }) })
	p.tasks.Go(func() { p.pump(c, c.down, c.up, func(f Faults) Mode { return f.Replies }) })
}

// pump forwards one direction until the connection ends.
func (p *Proxy) pump(c *conn, to, from net.Conn, direction func(Faults) Mode) {
	defer p.forget(c)
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			deliver, delay := p.admit(c, direction)
			if deliver {
				time.Sleep(delay)
				if to == c.up && c.tap != nil {
					c.tap(buf[:n])
				}
				written, werr := to.Write(buf[:n])
				p.carried.Add(int64(written))
				if to == c.up {
					c.said.Add(int64(written))
				}
				err = errors.Join(err, werr)
			}
		}
		if err != nil {
			return
		}
	}
}

// admit reports whether to deliver bytes. It waits while the mode is Hold.
func (p *Proxy) admit(c *conn, direction func(Faults) Mode) (deliver bool, delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for !p.closed {
		f := p.faultsOf(c)
		switch direction(f) {
		case Pass:
			return !c.lost, f.Delay
		case Drop:
			c.lost = true
			return false, 0
		}
		p.changed.Wait()
	}
	return false, 0
}

func (p *Proxy) faultsOf(c *conn) Faults {
	if len(p.callers) > 0 {
		if f, ok := p.callers[c.caller()]; ok {
			return f
		}
	}
	return p.faults
}

func (p *Proxy) forget(c *conn) {
	c.close()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
}
