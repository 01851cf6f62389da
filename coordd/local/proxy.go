package local

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
)

// Direction is a set of the directions of a connection.
type Direction int

// The directions.
const (
	Requests Direction = 1 << iota // the bytes from the side that dialed
	Replies                        // the bytes to it
)

// Forward copies the requests of one connection to the target, until they end or ctx does.
type Forward func(ctx context.Context, target io.Writer, caller net.Conn)

// Proxy forwards the TCP connections of one address to another, and injects network faults: silence in one
// direction or both, and resets. It needs no privileges. It is safe for concurrent use.
type Proxy struct {
	listener *net.TCPListener
	target   string
	forward  Forward
	cancel   context.CancelFunc // ends all connections, also later ones
	tasks    sync.WaitGroup     // accept, and two for each connection
	carried  atomic.Int64
	closing  sync.Once // a second Close of the listener would return before the first has freed the port

	mu      sync.Mutex
	changed *sync.Cond // uses mu; signals that held has changed or a connection has ended
	held    Direction
	ends    map[net.Conn]context.CancelFunc // of the open connections
}

// StartProxy listens on a free port of loopback and forwards to target, a host and port. The target may start
// to listen later.
func StartProxy(target string) (*Proxy, error) {
	return StartProxyAt("127.0.0.1:0", target, func(_ context.Context, target io.Writer, caller net.Conn) { _, _ = io.Copy(target, caller) }) // an error ends the connection like its end
}

// StartProxyAt is like StartProxy, but listens at the given address, and calls forward for each connection.
func StartProxyAt(address, target string, forward Forward) (*Proxy, error) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("proxy: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &Proxy{listener: l.(*net.TCPListener), target: target, forward: forward, cancel: cancel, ends: map[net.Conn]context.CancelFunc{}}
	p.changed = sync.NewCond(&p.mu)
	p.tasks.Go(func() { p.accept(ctx) })
	return p, nil
}

// Address returns the host and port to dial.
func (p *Proxy) Address() string { return p.listener.Addr().String() }

// Carried returns the number of forwarded bytes, in both directions.
func (p *Proxy) Carried() int64 { return p.carried.Load() }

// Hold delays the bytes of exactly these directions until the next call, on all present and future connections.
func (p *Proxy) Hold(d Direction) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = d
	p.changed.Broadcast()
}

// Heal holds no direction.
func (p *Proxy) Heal() { p.Hold(0) }

// Reset closes every connection. Callers can dial again.
func (p *Proxy) Reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, end := range p.ends {
		end()
	}
}

// Close closes every connection and ends the proxy. It may be called again. When any call returns, the port is free.
func (p *Proxy) Close() {
	p.closing.Do(p.stopListening)
	p.cancel()
	p.tasks.Wait()
}

// stopListening frees the port. A child process that is just starting has a copy of the socket, which would go on
// listening after a mere close. On Linux, shutdown stops all copies.
func (p *Proxy) stopListening() {
	if socket, err := p.listener.SyscallConn(); err == nil {
		_ = socket.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RD) }) // other systems refuse
	}
	_ = p.listener.Close() // it was open, and has nothing to flush
}

func (p *Proxy) accept(ctx context.Context) {
	for {
		caller, err := p.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err == nil {
			p.tasks.Go(func() { p.serve(ctx, caller) })
		}
	}
}

// serve forwards a connection until one of its directions ends.
func (p *Proxy) serve(ctx context.Context, caller net.Conn) {
	target, err := net.Dial("tcp", p.target)
	if err != nil {
		caller.Close()
		return
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	p.mu.Lock()
	p.ends[caller] = end
	p.mu.Unlock()
	context.AfterFunc(ctx, func() {
		caller.Close()
		target.Close()
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.ends, caller)
		p.changed.Broadcast()
	})
	p.tasks.Go(func() {
		defer end()
		_, _ = io.Copy(&gate{p, ctx, Replies, caller}, target) // an error ends the connection like its end
	})
	p.forward(ctx, &gate{p, ctx, Requests, target}, caller)
}

// gate writes one direction of a connection. It waits while that direction is held.
type gate struct {
	*Proxy
	ctx       context.Context // of the connection
	direction Direction
	to        net.Conn
}

func (g *gate) Write(b []byte) (int, error) {
	g.mu.Lock()
	for g.held&g.direction != 0 && g.ctx.Err() == nil {
		g.changed.Wait()
	}
	g.mu.Unlock()
	if err := g.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := g.to.Write(b)
	g.carried.Add(int64(n))
	return n, err
}
