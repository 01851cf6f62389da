// Package proxy forwards TCP connections on loopback and injects network faults: silence in one
// direction or both, delay, and resets. It needs no privileges and works for every protocol
// over TCP.
package proxy

import (
	"errors"
	"fmt"
	"io"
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
	tasks    sync.WaitGroup // accept, and two pumps and a tap for each connection
	carried  atomic.Int64

	mu      sync.Mutex
	changed *sync.Cond // uses mu; signals new faults
	closed  bool
	faults  Faults
	callers map[int]Faults // instead of faults, by the ID of the process that dialed
	conns   map[*conn]struct{}
	tap     func(io.Reader) // nil: none
}

// conn is a connection from a caller and the one to the target.
type conn struct {
	down, up net.Conn
	said     atomic.Int64   // forwarded bytes from the caller
	caller   func() int     // ID of the process that dialed; 0: it has ended
	tap      *io.PipeWriter // gets the forwarded bytes from the caller; may be nil
}

func (c *conn) close() {
	c.down.Close()
	c.up.Close()
	if c.tap != nil {
		c.tap.Close()
	}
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

// Tap calls read for each new connection, with the bytes from the caller. The target gets them only when read has asked
// for more, or has returned.
func (p *Proxy) Tap(read func(io.Reader)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tap = read
}

// Set sets the faults of all present and future connections.
func (p *Proxy) Set(f Faults) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.faults = f
	p.changed.Broadcast()
}

// SetFor sets the faults of the connections that a process dials, until Heal.
func (p *Proxy) SetFor(pid int, f Faults) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.callers[pid] = f
	p.changed.Broadcast()
}

// Heal ends all faults.
func (p *Proxy) Heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.faults = Faults{}
	clear(p.callers)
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
	if read := p.tap; read != nil {
		var tapped *io.PipeReader
		tapped, c.tap = io.Pipe()
		p.tasks.Go(func() {
			defer tapped.Close()
			read(tapped)
		})
	}
	p.tasks.Go(func() { p.pump(c, c.up, c.down) })
	p.tasks.Go(func() { p.pump(c, c.down, c.up) })
}

// pump forwards one direction until the connection ends.
func (p *Proxy) pump(c *conn, to, from net.Conn) {
	defer p.forget(c)
	requests, buf := to == c.up, make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		time.Sleep(p.admit(c, requests))
		if requests && c.tap != nil {
			c.tap.Write(buf[:n]) // fails if the tap has ended
			c.tap.Write(nil)     // returns when the tap reads again
		}
		n, err = to.Write(buf[:n])
		p.carried.Add(int64(n))
		if requests {
			c.said.Add(int64(n))
		}
		if err != nil {
			return
		}
	}
}

// admit waits while the mode of a direction is Hold, and returns its delay.
func (p *Proxy) admit(c *conn, requests bool) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	for ; !p.closed; p.changed.Wait() {
		if f := p.faultsOf(c); requests && f.Requests == Pass || !requests && f.Replies == Pass {
			return f.Delay
		}
	}
	return 0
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
