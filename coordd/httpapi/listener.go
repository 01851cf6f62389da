package httpapi

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/coordd/coordd/coordd/clientconn"
)

const (
	// handshakeTimeout is the maximum time for a client's TLS handshake and first bytes.
	handshakeTimeout = 10 * time.Second
	// crowdedTimeout is that time for the oldest connection while new ones wait.
	crowdedTimeout = time.Second
	// maxUndecided bounds the connections whose protocol is not known yet. Further clients wait in
	// the kernel's backlog, for example while a whole fleet reconnects.
	maxUndecided = 1024
	// acceptRetryInterval is the pause after a temporary error, such as a lack of file descriptors.
	acceptRetryInterval = 50 * time.Millisecond
)

// Accepts tells which connections a Splitter accepts.
type Accepts struct {
	Clear bool        // connections without TLS
	TLS   *tls.Config // for connections with TLS; nil: reject them. Its NextProtos must be Protocols(GRPC, HTTP)
	GRPC  bool        // HTTP/2
	HTTP  bool        // anything else
}

// Protocols returns the application protocols to offer in TLS handshakes. HTTP/2 is first: clients that speak both may
// want gRPC. The gRPC server passes other requests on HTTP/2 to the HTTP handler.
func Protocols(grpc, http bool) []string {
	if !grpc {
		return []string{"http/1.1"}
	}
	if !http {
		return []string{"h2"}
	}
	return []string{"h2", "http/1.1"}
}

// Splitter makes two listeners from one: HTTP/2 connections go to GRPC, all others to HTTP. For TLS
// connections it does the handshake and uses the negotiated protocol. If the client negotiates
// none, its first bytes decide.
type Splitter struct {
	listener   net.Listener
	accepts    Accepts
	places     *clientconn.Places
	grpc, http chan net.Conn
	timeout    time.Duration // handshakeTimeout
	crowded    time.Duration // crowdedTimeout
	bound      int           // maxUndecided
	rejected   rejections

	open  context.Context // ends with Close
	close func() error

	mu        sync.Mutex
	changed   sync.Cond   // a connection left undecided
	undecided []undecided // oldest first
}

// undecided is a connection whose protocol is not known yet.
type undecided struct {
	net.Conn
	since time.Time
}

// NewSplitter takes ownership of the listener. Run serves it, Close ends it. Each connection uses
// one of places until it is closed; nil means no limit.
func NewSplitter(l net.Listener, accepts Accepts, places *clientconn.Places, log *slog.Logger) *Splitter {
	s := &Splitter{
		listener: l,
		accepts:  accepts,
		places:   places,
		timeout:  handshakeTimeout,
		crowded:  crowdedTimeout,
		bound:    maxUndecided,
		rejected: rejections{log: log.With("listener", l.Addr().String())},
		grpc:     make(chan net.Conn),
		http:     make(chan net.Conn),
	}
	s.changed.L = &s.mu
	open, cancel := context.WithCancel(context.Background())
	s.open, s.close = open, sync.OnceValue(func() error {
		cancel()
		return l.Close()
	})
	return s
}

// GRPC returns the listener of HTTP/2 connections. Closing it closes the Splitter.
func (s *Splitter) GRPC() net.Listener { return branch{s, s.grpc} }

// HTTP returns the listener of all other connections. Closing it closes the Splitter.
func (s *Splitter) HTTP() net.Listener { return branch{s, s.http} }

// Run accepts connections. It returns nil after Close, or the listener's error. At the end it
// closes the connections whose protocol is not known yet.
func (s *Splitter) Run() error {
	var routing sync.WaitGroup
	defer routing.Wait()
	defer s.Close()
	// The limit protects the log: without a free file descriptor, the process could not continue to write it.
	// Waiting clients stay in the kernel's backlog.
	for s.places.Take(s.open.Done(), s.rejected.full) {
		conn, err := s.listener.Accept()
		if err != nil {
			s.places.Free()
			if s.open.Err() != nil {
				break
			}
			if failure, ok := errors.AsType[temporary](err); !ok || !failure.Temporary() {
				return err
			}
			time.Sleep(acceptRetryInterval)
			continue
		}
		seated, ok := s.places.Seat(conn)
		if !ok {
			s.rejected.report(seated.RemoteAddr(), errManyFromAddress)
			seated.Close()
			continue
		}
		s.track(seated)
		routing.Go(func() { s.route(seated) })
	}
	return nil
}

type temporary interface {
	error
	Temporary() bool
}

// Close ends Run and both listeners. Accepted connections stay open.
func (s *Splitter) Close() error { return s.close() }

// route detects the protocol of a connection and passes it to the right listener.
func (s *Splitter) route(raw *clientconn.Conn) {
	keep := context.AfterFunc(s.open, func() { raw.Close() })
	conn, isHTTP2, err := s.decide(raw)
	keep()
	s.untrack(raw)
	if err == nil {
		err = raw.SetDeadline(time.Time{})
	}
	if err != nil {
		s.rejected.report(raw.RemoteAddr(), err)
		raw.Close()
		return
	}
	to := s.http
	if isHTTP2 {
		to = s.grpc
		_ = clientconn.BoundUnacked(raw, unackedTimeout) // fails only if the connection has ended
	}
	select {
	case to <- conn:
	case <-s.open.Done():
		raw.Close()
	}
}

// track adds a connection to undecided. If there are too many, it shortens the time of the oldest one and waits.
func (s *Splitter) track(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.undecided) >= s.bound {
		oldest := s.undecided[0]
		_ = oldest.SetDeadline(oldest.since.Add(s.crowded)) // fails only if the connection has ended
		s.changed.Wait()
	}
	now := time.Now()
	_ = conn.SetDeadline(now.Add(s.timeout)) // fails only if the connection has ended
	s.undecided = append(s.undecided, undecided{conn, now})
}

func (s *Splitter) untrack(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.undecided = slices.DeleteFunc(s.undecided, func(u undecided) bool { return u.Conn == conn })
	s.changed.Signal()
}

// decide does the TLS handshake if necessary, and reports whether the connection uses HTTP/2.
func (s *Splitter) decide(raw net.Conn) (conn net.Conn, isHTTP2 bool, err error) {
	conn, secured := raw, s.accepts.TLS != nil
	if secured && s.accepts.Clear {
		if conn, secured, err = peekTLS(raw); err != nil {
			return nil, false, err
		}
	}
	if secured {
		conn, isHTTP2, err = s.handshake(conn)
	} else if !s.accepts.HTTP || s.accepts.GRPC { // an HTTP server accepts any first bytes
		conn, isHTTP2, err = peekPreface(conn)
	}
	switch {
	case err != nil:
		return nil, false, err
	case isHTTP2 && !s.accepts.GRPC:
		return nil, false, errGRPC
	case !isHTTP2 && !s.accepts.HTTP:
		return nil, false, errHTTP
	}
	return conn, isHTTP2, nil
}

var (
	errGRPC = errors.New("gRPC is not served here")
	errHTTP = errors.New("only gRPC is served here")

	errManyFromAddress = errors.New("too many connections from this address; see --max-connections-per-address")
)

func (s *Splitter) handshake(raw net.Conn) (conn net.Conn, isHTTP2 bool, err error) {
	secured := tls.Server(raw, s.accepts.TLS)
	if err := secured.Handshake(); err != nil {
		var header tls.RecordHeaderError
		if errors.As(err, &header) && header.Conn != nil && looksLikeHTTP(header.RecordHeader) {
			io.WriteString(header.Conn, "HTTP/1.0 400 Bad Request\r\nConnection: close\r\n\r\nThis port speaks TLS: use https://\n")
		}
		return nil, false, err
	}
	protocol := secured.ConnectionState().NegotiatedProtocol
	if protocol == "" && s.accepts.GRPC {
		return peekPreface(secured) // an old client that does not negotiate a protocol
	}
	return secured, protocol == "h2", nil
}

type branch struct {
	*Splitter
	conns chan net.Conn
}

func (b branch) Accept() (net.Conn, error) {
	select {
	case conn := <-b.conns:
		return conn, nil
	case <-b.open.Done():
		return nil, net.ErrClosed
	}
}

func (b branch) Addr() net.Addr { return b.listener.Addr() }
