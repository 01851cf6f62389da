package clientconn

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"math"
	"net"
	"os"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	// handshakeTimeout is the maximum time for a client's TLS handshake and first bytes.
	handshakeTimeout = 10 * time.Second
	// crowdedTimeout is that time for the oldest connection while new ones wait.
	crowdedTimeout = time.Second
	// maxPending bounds the connections whose protocol is not known yet. Further clients wait in
	// the kernel's backlog, for example while a whole fleet reconnects.
	maxPending = 1024
	// Above burstPending such connections, a pause within these bounds follows each new one.
	burstPending              = 32
	burstPause, maxBurstPause = 100 * time.Microsecond, 50 * time.Millisecond
	// acceptRetryInterval is the delay after a temporary error, such as a lack of file descriptors.
	acceptRetryInterval = 50 * time.Millisecond
	// rejectionInterval is the minimum time between log lines about rejected connections, because anyone
	// who can reach the port can cause any number of them.
	rejectionInterval = time.Second
	// UnackedTimeout is the value for BoundUnacked that gRPC uses for its own TCP connections.
	UnackedTimeout = 20 * time.Second

	// preface begins every HTTP/2 connection (RFC 9113, section 3.4), and no HTTP/1 request.
	preface = "PRI * HTTP/2.0\r\n"
	// tlsRecord begins every TLS connection (RFC 8446, section 5.1).
	tlsRecord = "\x16"
)

var (
	errHTTP            = errors.New("only gRPC is served here")
	errManyFromAddress = errors.New("too many connections from this address; see --max-connections-per-address")
)

// Protocols tells which connections a Mux accepts.
type Protocols struct {
	Clear bool        // connections without TLS
	TLS   *tls.Config // for connections with TLS; nil: reject them. It must offer the result of the method NextProtos
	GRPC  bool        // HTTP/2
	HTTP  bool        // anything else
	Plain *PlainHosts // gets the connections without TLS; may be nil
}

// NextProtos returns the application protocols to offer in TLS handshakes. HTTP/2 is first: clients that speak both may
// want gRPC. The gRPC server passes other requests on HTTP/2 to the HTTP handler.
func (a Protocols) NextProtos() (all []string) {
	if a.GRPC {
		all = append(all, "h2")
	}
	if a.HTTP {
		all = append(all, "http/1.1")
	}
	return all
}

// Mux makes two listeners from one, so that net/http is not in the path of gRPC: HTTP/2 connections go to GRPC,
// all others to HTTP. For TLS connections it does the handshake and uses the negotiated protocol. If the client
// negotiates none, its first bytes decide.
type Mux struct {
	listener   net.Listener
	protocols  Protocols
	limiter    *ConnLimiter
	grpc, http chan net.Conn
	timeout    time.Duration // handshakeTimeout
	crowded    time.Duration // crowdedTimeout
	bound      int           // maxPending
	log        *slog.Logger
	rejections LogLimiter

	open   context.Context // ends with Close
	cancel context.CancelFunc

	mu      sync.Mutex
	changed sync.Cond     // a connection left pending
	pending []pendingConn // oldest first
}

// pendingConn is a connection whose protocol is not known yet.
type pendingConn struct {
	net.Conn
	since time.Time
}

// NewMux takes ownership of the listener. Run serves it, Close ends it. Each connection uses
// a slot of limiter until it is closed; nil means no limit.
func NewMux(l net.Listener, protocols Protocols, limiter *ConnLimiter, log *slog.Logger) *Mux {
	s := &Mux{
		listener: l, protocols: protocols, limiter: cmp.Or(limiter, NewConnLimiter(math.MaxInt32, 0)),
		grpc: make(chan net.Conn), http: make(chan net.Conn), log: log.With("listener", l.Addr().String()),
		timeout: handshakeTimeout, crowded: crowdedTimeout, bound: maxPending,
	}
	s.changed.L = &s.mu
	s.open, s.cancel = context.WithCancel(context.Background())
	return s
}

// GRPC returns the listener of HTTP/2 connections. Closing it closes the Mux.
func (s *Mux) GRPC() net.Listener { return muxListener{s, s.grpc} }

// HTTP returns the listener of all other connections. Closing it closes the Mux.
func (s *Mux) HTTP() net.Listener { return muxListener{s, s.http} }

type muxListener struct {
	*Mux
	conns chan net.Conn
}

func (b muxListener) Addr() net.Addr { return b.listener.Addr() }

func (b muxListener) Accept() (net.Conn, error) {
	select {
	case conn := <-b.conns:
		return conn, nil
	case <-b.open.Done():
		return nil, net.ErrClosed
	}
}

// Close ends Run and both listeners. Accepted connections stay open. It may be called again.
func (s *Mux) Close() error {
	s.cancel()
	s.listener.Close() // fails if it is closed already
	return nil
}

// Run accepts connections. It returns nil after Close, or the listener's error. At the end it
// closes the connections whose protocol is not known yet.
func (s *Mux) Run() error {
	var routing sync.WaitGroup
	defer routing.Wait()
	defer s.Close()
	for s.awaitSlot() {
		conn, err := s.listener.Accept()
		if err == nil {
			if assigned := s.assignSlot(conn); assigned != nil {
				s.track(assigned)
				routing.Go(func() { s.route(assigned) })
				s.yieldInBurst()
			}
			continue
		}
		<-s.limiter.taken
		if s.open.Err() != nil {
			break
		}
		if failure, ok := errors.AsType[*net.OpError](err); !ok || !failure.Temporary() {
			return err
		}
		time.Sleep(acceptRetryInterval)
	}
	return nil
}

// yieldInBurst lets the member's other work go first if many handshakes are in progress. A thousand of them take seconds of
// CPU time, and Raft's heartbeats would wait behind them. The busier the member is, the longer this takes.
func (s *Mux) yieldInBurst() {
	s.mu.Lock()
	isBurst := len(s.pending) > burstPending
	s.mu.Unlock()
	if isBurst {
		began := time.Now()
		time.Sleep(burstPause) // an idle thread polls the network
		runtime.Gosched()
		time.Sleep(min(time.Since(began), maxBurstPause))
	}
}

// reject closes a connection before it is served. Clients that disconnect or send nothing are logged only at debug
// level, because port scanners and probes do that.
func (s *Mux) reject(conn net.Conn, why error) {
	defer conn.Close()
	switch remote := conn.RemoteAddr().String(); {
	case errors.Is(why, net.ErrClosed): // the listener was closed
	case errors.Is(why, io.EOF) || errors.Is(why, os.ErrDeadlineExceeded) || errors.Is(why, syscall.ECONNRESET):
		s.log.Debug("a client connected without sending anything", "remote", remote, "error", why)
	default:
		if skipped, ok := s.rejections.Allow(time.Now(), rejectionInterval); ok {
			s.log.Warn("rejected connection", "remote", remote, "error", why, "not-logged", skipped)
		}
	}
}

// route detects the protocol of a connection and passes it to the right listener.
func (s *Mux) route(raw net.Conn) {
	keep := context.AfterFunc(s.open, func() { raw.Close() })
	conn, isHTTP2, err := s.detectProtocol(raw)
	keep()
	s.untrack(raw)
	if err == nil {
		err = raw.SetDeadline(time.Time{})
	}
	if err != nil {
		s.reject(raw, err)
		return
	}
	to := s.http
	if isHTTP2 {
		to = s.grpc
		BoundUnacked(raw, UnackedTimeout)
	}
	select {
	case to <- conn:
	case <-s.open.Done():
		raw.Close()
	}
}

// track adds a connection to pending. If there are too many, it shortens the time of the oldest one and waits.
func (s *Mux) track(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.pending) >= s.bound {
		oldest := s.pending[0]
		_ = oldest.SetDeadline(oldest.since.Add(s.crowded)) // fails only if the connection has ended
		s.changed.Wait()
	}
	now := time.Now()
	_ = conn.SetDeadline(now.Add(s.timeout)) // fails only if the connection has ended
	s.pending = append(s.pending, pendingConn{conn, now})
}

func (s *Mux) untrack(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = slices.DeleteFunc(s.pending, func(u pendingConn) bool { return u.Conn == conn })
	s.changed.Signal()
}

// detectProtocol does the TLS handshake if necessary, and reports whether the connection uses HTTP/2.
func (s *Mux) detectProtocol(raw net.Conn) (conn net.Conn, isHTTP2 bool, err error) {
	conn, secured := raw, s.protocols.TLS != nil
	if secured && s.protocols.Clear {
		if conn, secured, err = peek(raw, tlsRecord); err != nil {
			return nil, false, err
		}
	}
	if secured {
		conn, isHTTP2, err = s.handshake(conn)
	} else if s.protocols.GRPC { // an HTTP server accepts any first bytes
		conn, isHTTP2, err = peek(conn, preface)
	}
	if err == nil && !isHTTP2 && !s.protocols.HTTP {
		err = errHTTP
	}
	if err == nil && !secured {
		s.protocols.Plain.add(raw)
	}
	return conn, isHTTP2, err
}

func (s *Mux) handshake(raw net.Conn) (conn net.Conn, isHTTP2 bool, err error) {
	secured := tls.Server(raw, s.protocols.TLS)
	if err := secured.Handshake(); err != nil {
		header, ok := errors.AsType[tls.RecordHeaderError](err)
		requests := []string{"GET /", "HEAD ", "POST ", "PUT /", "OPTIO", "DELET", "PRI *"}
		if ok && header.Conn != nil && slices.Contains(requests, string(header.RecordHeader[:])) {
			_, _ = io.WriteString(header.Conn, "HTTP/1.0 400 Bad Request\r\nConnection: close\r\n\r\nThis port speaks TLS: use https://\n") // the connection is rejected anyway
		}
		return nil, false, err
	}
	protocol := secured.ConnectionState().NegotiatedProtocol
	if protocol == "" && s.protocols.GRPC {
		return peek(secured, preface) // an old client that does not negotiate a protocol
	}
	return secured, protocol == "h2", nil
}
