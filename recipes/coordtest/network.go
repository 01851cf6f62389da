package coordtest

import (
	"bytes"
	"context"
	"net"
	"sync"
)

// network is the server's listener. Its connections are made of net.Pipe, so a goroutine that waits for one is durably
// blocked in a bubble of testing/synctest.
type network struct {
	incoming chan net.Conn // the server's ends of new connections
	ctx      context.Context
	close    context.CancelFunc // ends ctx

	mu      sync.Mutex // also guards the lines
	changed *sync.Cond
	paused  bool
}

func newNetwork() *network {
	n := &network{incoming: make(chan net.Conn)}
	n.ctx, n.close = context.WithCancel(context.Background()) //nolint:gosec // the owner of the network calls close
	n.changed = sync.NewCond(&n.mu)
	return n
}

// set changes something that data in flight may wait for.
func (n *network) set(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
	n.changed.Broadcast()
}

func (n *network) isPaused() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.paused
}

// Accept, Close and Addr implement net.Listener.
func (n *network) Accept() (net.Conn, error) {
	select {
	case c := <-n.incoming:
		return c, nil
	case <-n.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (n *network) Close() error {
	n.set(n.close)
	return nil
}

func (n *network) Addr() net.Addr { return &net.UnixAddr{Name: "coordtest"} }

// conn is the client's end of a connection. Two relays between near and far join it to the server's end:
//
//	client ═ near ⇄ far ═ server
type conn struct {
	net.Conn
	near, far net.Conn
	ctx       context.Context // ends with Close
	close     context.CancelFunc
}

func (c *conn) Close() error {
	defer c.close()
	return c.Conn.Close()
}

func (l *Line) dial(context.Context, string) (net.Conn, error) {
	client, near := net.Pipe()
	far, server := net.Pipe()
	select {
	case l.network.incoming <- server:
	case <-l.network.ctx.Done():
		return nil, net.ErrClosed
	}
	c := &conn{Conn: client, near: near, far: far}
	c.ctx, c.close = context.WithCancel(context.Background())
	l.network.set(func() { l.conns = append(l.conns, c) })
	go l.relay(far, near)
	go l.relay(near, far)
	return c, nil
}

// maxInFlight is how many writes a connection buffers in each direction. Then the writer blocks, as with TCP.
const maxInFlight = 4096

// relay passes on the data of one direction, and then its end.
func (l *Line) relay(to, from net.Conn) {
	inFlight := make(chan []byte, maxInFlight)
	go func() {
		defer close(inFlight)
		buffer := make([]byte, 32<<10)
		for n, err := from.Read(buffer); err == nil; n, err = from.Read(buffer) {
			inFlight <- bytes.Clone(buffer[:n])
		}
	}()
	for data := range inFlight {
		l.awaitPassage()
		_, _ = to.Write(data) // fails if the reader is gone or the connection is broken: then the data is lost
	}
	l.awaitPassage()
	to.Close()
}

// awaitPassage returns when there is neither a pause nor a partition, or the server has stopped.
func (l *Line) awaitPassage() {
	n := l.network
	n.mu.Lock()
	defer n.mu.Unlock()
	for (n.paused || l.partitioned) && n.ctx.Err() == nil {
		n.changed.Wait()
	}
}
