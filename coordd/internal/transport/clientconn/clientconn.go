// Package clientconn accepts the connections of clients, and bounds what clients can have and cause: connections, other
// items, and log lines.
package clientconn

import (
	"crypto/tls"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

// Address is the RemoteAddr of an accepted connection. gRPC passes it to the handlers of calls. Each connection has its
// own, so the pointer identifies the connection.
type Address struct {
	net.Addr
	HostID string // see the function; "" for local sockets
}

// ipv6Bits is the length of the network prefix: a host can choose the rest of its IPv6 address.
const ipv6Bits = 64

// HostID identifies the host with an IP address: by that address, or for IPv6 by its network. It returns "" for
// anything else.
func HostID(ip string) string {
	parsed, err := netip.ParseAddr(ip)
	if err != nil {
		return ""
	}
	parsed = parsed.Unmap()
	return netip.PrefixFrom(parsed, min(parsed.BitLen(), ipv6Bits)).Masked().String()
}

// peek reads until it knows whether a connection begins with prefix. The returned connection delivers the read bytes
// again.
func peek(conn net.Conn, prefix string) (_ net.Conn, begins bool, _ error) {
	seen := make([]byte, 0, len(prefix))
	for len(seen) < len(prefix) && string(seen) == prefix[:len(seen)] {
		n, err := conn.Read(seen[len(seen):len(prefix)])
		if err != nil && n == 0 {
			return nil, false, err
		}
		seen = seen[:len(seen)+n]
	}
	if secured, ok := conn.(*tls.Conn); ok {
		return &peekedTLS{peeked{conn, seen}, secured}, string(seen) == prefix, nil
	}
	return &peeked{conn, seen}, string(seen) == prefix, nil
}

type peeked struct {
	net.Conn
	seen []byte // not delivered again yet; owned by the only reader
}

func (c *peeked) NetConn() net.Conn { return c.Conn }

func (c *peeked) Read(p []byte) (int, error) {
	if len(c.seen) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.seen)
	c.seen = c.seen[n:]
	return n, nil
}

// peekedTLS still has the result of the TLS handshake.
type peekedTLS struct {
	peeked
	secured *tls.Conn
}

func (c *peekedTLS) ConnectionState() tls.ConnectionState { return c.secured.ConnectionState() }

// Socket returns the socket below the layers of TLS and of this package, or nil if there is none.
func Socket(conn net.Conn) (raw syscall.RawConn) {
	switch c := conn.(type) {
	case syscall.Conn:
		raw, _ = c.SyscallConn()
	case interface{ NetConn() net.Conn }:
		raw = Socket(c.NetConn())
	}
	return raw
}

// IsClosed reports whether this process has closed the socket below the same layers, or there is none.
func IsClosed(conn net.Conn) bool {
	raw := Socket(conn)
	return raw == nil || raw.Control(func(uintptr) {}) != nil
}

// TCP returns the TCP connection below the same layers.
func TCP(conn net.Conn) (*net.TCPConn, bool) {
	if layer, ok := conn.(interface{ NetConn() net.Conn }); ok {
		return TCP(layer.NetConn())
	}
	tcp, ok := conn.(*net.TCPConn)
	return tcp, ok
}

// LogLimiter limits log lines that clients can cause to one in an interval. Its methods may be called concurrently.
type LogLimiter struct {
	mu      sync.Mutex
	next    time.Time // earliest time of the next line
	skipped int       // since the last line
}

// Allow reports whether a line may be logged now, and how many were skipped since the last one.
func (s *LogLimiter) Allow(now time.Time, interval time.Duration) (skipped int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Before(s.next) {
		s.skipped++
		return 0, false
	}
	skipped, s.skipped, s.next = s.skipped, 0, now.Add(interval)
	return skipped, true
}
