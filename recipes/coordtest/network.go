package coordtest

import (
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"
)

// network is all connections between clients and the server, in memory. It buffers written data without a limit until
// it is read; HTTP/2's flow control limits what gRPC writes ahead. Readers wait for changed, which is a durable block
// in a bubble of testing/synctest.
type network struct {
	mu       sync.Mutex
	changed  *sync.Cond
	closed   bool
	paused   bool
	incoming []*conn // dialled, not yet accepted
}

func newNetwork() *network {
	n := &network{}
	n.changed = sync.NewCond(&n.mu)
	return n
}

// set changes something that readers wait for, and wakes them.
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

// Accept, Close and Addr implement net.Listener for the server.
func (n *network) Accept() (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for !n.closed && len(n.incoming) == 0 {
		n.changed.Wait()
	}
	if n.closed {
		return nil, net.ErrClosed
	}
	c := n.incoming[0]
	n.incoming = n.incoming[1:]
	return c, nil
}

func (n *network) Close() error {
	n.set(func() { n.closed = true })
	return nil
}

func (n *network) Addr() net.Addr { return addr{} }

// link is all connections of one client to the server.
type link struct {
	*network

	// Guarded by network.mu.
	partitioned bool
	conns       []*conn // the client's ends that are open
	drops       drops
}

func (l *link) dial() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, &net.OpError{Op: "dial", Net: "coordtest", Addr: addr{}, Err: net.ErrClosed}
	}
	up, down := &stream{}, &stream{}
	client, server := &conn{link: l, in: down, out: up}, &conn{link: l, in: up, out: down}
	l.conns = append(l.conns, client)
	l.incoming = append(l.incoming, server)
	l.changed.Broadcast()
	return client, nil
}

// breakAll breaks every connection and drops the data in flight. It returns when the client has closed its ends. Otherwise
// its next request could take a broken one, and never reach the server.
func (l *link) breakAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	broken := l.conns
	for _, c := range broken {
		c.in.reset, c.out.reset = true, true
	}
	l.conns = nil
	l.changed.Broadcast()
	for slices.ContainsFunc(broken, func(c *conn) bool { return !c.in.gone }) {
		l.changed.Wait()
	}
}

// stream is one direction of a connection. Guarded by network.mu.
type stream struct {
	data  []byte // written, not yet read
	ended bool   // the writer has closed
	gone  bool   // the reader has closed
	reset bool   // the connection broke: both ends see it at once, even in a partition or a pause
}

// conn is one end of a connection.
type conn struct {
	*link
	in, out *stream

	// Guarded by network.mu.
	readDeadline time.Time
	timer        *time.Timer // wakes readers at readDeadline; nil when there is none
}

// Read waits for data, the end of the stream or the deadline. Data and end do not arrive during a pause or a partition.
func (c *conn) Read(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		switch passes := !c.paused && !c.partitioned; {
		case c.in.gone:
			return 0, net.ErrClosed
		case c.in.reset:
			return 0, io.ErrUnexpectedEOF
		case !c.readDeadline.IsZero() && !time.Now().Before(c.readDeadline):
			return 0, os.ErrDeadlineExceeded
		case passes && len(c.in.data) > 0:
			n := copy(p, c.in.data)
			if c.in.data = c.in.data[n:]; len(c.in.data) == 0 {
				c.in.data = nil
			}
			return n, nil
		case passes && c.in.ended:
			return 0, io.EOF
		}
		c.changed.Wait()
	}
}

// Write never blocks.
func (c *conn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.out.ended:
		return 0, net.ErrClosed
	case c.out.reset || c.out.gone && !c.paused && !c.partitioned:
		return 0, io.ErrClosedPipe
	}
	c.out.data = append(c.out.data, p...)
	c.changed.Broadcast()
	return len(p), nil
}

// Close closes this end. The other end sees that once data can pass.
func (c *conn) Close() error {
	c.set(func() {
		c.in.gone, c.out.ended = true, true
		c.stopTimer()
		c.conns = slices.DeleteFunc(c.conns, func(other *conn) bool { return other == c })
	})
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.set(func() {
		c.stopTimer()
		c.readDeadline = t
		if !t.IsZero() {
			c.timer = time.AfterFunc(time.Until(t), func() { c.set(func() {}) })
		}
	})
	return nil
}

func (c *conn) stopTimer() {
	if c.timer != nil {
		c.timer.Stop()
		c.timer = nil
	}
}

// SetWriteDeadline does nothing, because writes never block.
func (c *conn) SetWriteDeadline(time.Time) error { return nil }

// SetDeadline is SetReadDeadline.
func (c *conn) SetDeadline(t time.Time) error { return c.SetReadDeadline(t) }

func (c *conn) LocalAddr() net.Addr { return addr{} }

func (c *conn) RemoteAddr() net.Addr { return addr{} }

type addr struct{}

func (addr) Network() string { return "coordtest" }

func (addr) String() string { return "coordtest" }
