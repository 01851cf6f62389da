package httpapi

import (
	"crypto/tls"
	"errors"
	"net"
	"syscall"
)

// preface begins every HTTP/2 connection (RFC 9113, section 3.4). gRPC clients
// send it at once; no HTTP/1 request begins with it.
const preface = "PRI * HTTP/2.0\r\n"

// tlsHandshakeRecord is the first byte of a TLS connection (RFC 8446, section 5.1).
const tlsHandshakeRecord = 0x16

// peekPreface reads until it knows whether the connection begins with the preface. The returned
// connection delivers the read bytes again.
func peekPreface(conn net.Conn) (peeked net.Conn, isHTTP2 bool, err error) {
	var seen []byte
	buffer := make([]byte, len(preface))
	for len(seen) < len(preface) && string(seen) == preface[:len(seen)] {
		n, err := conn.Read(buffer[len(seen):])
		seen = buffer[:len(seen)+n]
		if err != nil && n == 0 {
			return nil, false, err
		}
	}
	return unread(conn, seen), string(seen) == preface, nil
}

// peekTLS reads the first byte, which shows whether the connection begins with a TLS handshake.
func peekTLS(conn net.Conn) (peeked net.Conn, isTLS bool, err error) {
	first := make([]byte, 1)
	if _, err := conn.Read(first); err != nil {
		return nil, false, err
	}
	return unread(conn, first), first[0] == tlsHandshakeRecord, nil
}

func looksLikeHTTP(record [5]byte) bool {
	switch string(record[:]) {
	case "GET /", "HEAD ", "POST ", "PUT /", "OPTIO", "DELET", "PRI *":
		return true
	}
	return false
}

// unread returns a connection that first delivers the bytes in seen.
func unread(conn net.Conn, seen []byte) net.Conn {
	p := peekedConn{Conn: conn, seen: seen}
	if secured, ok := conn.(*tls.Conn); ok {
		return &peekedTLSConn{p, secured}
	}
	return &p
}

type peekedConn struct {
	net.Conn
	seen []byte // not delivered again yet; owned by the only reader
}

func (c *peekedConn) Read(p []byte) (int, error) {
	if len(c.seen) > 0 {
		n := copy(p, c.seen)
		if c.seen = c.seen[n:]; len(c.seen) == 0 {
			c.seen = nil
		}
		return n, nil
	}
	return c.Conn.Read(p)
}

// SyscallConn returns the socket after the first bytes were delivered again.
func (c *peekedConn) SyscallConn() (syscall.RawConn, error) {
	socket, ok := c.Conn.(syscall.Conn)
	if !ok || len(c.seen) > 0 {
		return nil, errors.ErrUnsupported
	}
	return socket.SyscallConn()
}

// peekedTLSConn is a peekedConn that still has the result of the TLS handshake.
type peekedTLSConn struct {
	peekedConn
	secured *tls.Conn
}

func (c *peekedTLSConn) ConnectionState() tls.ConnectionState { return c.secured.ConnectionState() }

// NetConn returns the underlying connection.
func (c *peekedConn) NetConn() net.Conn { return c.Conn }
