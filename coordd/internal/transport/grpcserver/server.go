// Package grpcserver serves gRPC over HTTP/2 (RFC 9113) for programs that answer many small
// requests. It differs from grpc-go's server in four ways:
//
//   - A request that need not wait is answered by the goroutine that reads its connection, and
//     responses that are ready together leave in one write: see [FastHandler].
//   - Streams of a connection that send the same event share a goroutine: see [Task].
//   - It counts the memory of partial requests and unread responses, and bounds it.
//   - Its services can be called in the same process: see [Server.InProcess].
//
// Services are registered with the code that protoc-gen-go-grpc generates. Requests may be compressed with gzip;
// responses are not. Other HTTP requests on the same connections go to [Config.HTTP].
package grpcserver

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
)

// Config configures a Server. Logger and the limits in bytes are required.
type Config struct {
	Unary    grpc.UnaryServerInterceptor          // nil: none
	Stream   grpc.StreamServerInterceptor         // nil: none
	Check    func(request []byte, into any) error // may refuse an encoded request before it is decoded; nil: none
	ClientID func(context.Context) string         // returns the name of the client that makes a call; nil: all have one
	HTTP     http.Handler                         // serves requests that are not gRPC calls; nil: refuse them. Set it before Serve
	Unknown  func(method string) error            // returns the error for a method that is not registered; nil: Unimplemented
	// Overloaded returns the error for a request that MaxPartialRequests has no room for. nil: ResourceExhausted.
	Overloaded func() error
	// IsStream reports whether the body of an HTTP request must not fail with ErrBodyRefused. nil: any may. Set it with HTTP.
	IsStream func(*http.Request) bool

	MaxRequestBytes    int    // limit for one message
	MaxHeaderBytes     uint32 // limit for the headers of one request
	MaxStreams         uint32 // per connection; 0: no limit
	MaxPartialRequests int    // limit in bytes for requests that are incomplete or not yet read by their handler, and for large headers
	MaxUnsent          int    // limit in bytes for responses that clients have not read

	PingInterval    time.Duration // a connection that is silent for this long is pinged; 0: never
	PingTimeout     time.Duration // limit for the answer to a ping
	MinPingInterval time.Duration // shortest time between a client's pings; more frequent pings disconnect the client

	Logger *slog.Logger
}

// Server serves gRPC. Its methods may be called concurrently.
type Server struct {
	Config
	Received, Sent atomic.Uint64 // bytes of messages so far

	services            []string
	methods             map[string]*method // by full name
	responses, requests *memoryBudget
	window              int                   // of a stream, in bytes
	disconnections      clientconn.LogLimiter // of the log

	mu        sync.Mutex // guards all below
	stopped   bool
	listeners []net.Listener
	conns     map[*conn]struct{}
	running   sync.WaitGroup // connections and calls in this process; grows only until stopped
}

// New returns a server without services. Register all services before Serve and InProcess.
func New(cfg Config) *Server {
	if cfg.Overloaded == nil {
		cfg.Overloaded = func() error { return status.Error(codes.ResourceExhausted, "grpc: no memory for the request") }
	}
	return &Server{
		Config:    cfg,
		methods:   map[string]*method{},
		responses: &memoryBudget{bound: cfg.MaxUnsent, clients: map[string]*clientUsage{}},
		requests:  &memoryBudget{bound: cfg.MaxPartialRequests},
		window:    streamWindow(cfg.MaxPartialRequests),
		conns:     map[*conn]struct{}{},
	}
}

// Unsent returns the memory of responses that clients have not read, in bytes. It excludes small responses.
func (s *Server) Unsent() int { return s.responses.size() }

// PartialRequestBytes returns the memory of incomplete and unread requests, in bytes.
func (s *Server) PartialRequestBytes() int { return s.requests.size() }

// Serve accepts connections until the listener fails or the server stops. It returns nil after Stop. With TLS, the
// listener must do the handshake.
func (s *Server) Serve(l net.Listener) error {
	s.mu.Lock()
	if s.stopped {
		s.mu.Unlock()
		l.Close()
		return grpc.ErrServerStopped
	}
	s.listeners = append(s.listeners, l)
	s.mu.Unlock()
	for {
		nc, err := l.Accept()
		if err != nil {
			s.mu.Lock()
			defer s.mu.Unlock()
			if s.stopped {
				return nil
			}
			return err
		}
		go s.serve(nc)
	}
}

func (s *Server) serve(nc net.Conn) {
	defer nc.Close()
	_ = nc.SetDeadline(time.Now().Add(beginTimeout)) // fails only if the connection has ended
	c := newConn(s, nc)
	if !s.begin(c) {
		return
	}
	defer s.end(c)
	if err := c.run(); err != nil && !errors.Is(err, net.ErrClosed) {
		s.Logger.Debug("gRPC connection ended", "client", nc.RemoteAddr().String(), "error", err)
	}
}

// begin counts a connection, or a call in this process if c is nil. It returns false after Stop.
func (s *Server) begin(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		return false
	}
	s.running.Add(1)
	if c != nil {
		s.conns[c] = struct{}{}
	}
	return true
}

func (s *Server) end(c *conn) {
	if c != nil {
		s.mu.Lock()
		delete(s.conns, c)
		s.mu.Unlock()
	}
	s.running.Done()
}

// Stop accepts no more connections and calls. It returns when all calls and their handlers have ended. When ctx ends,
// it closes the remaining connections.
func (s *Server) Stop(ctx context.Context) {
	s.mu.Lock()
	s.stopped = true
	for _, l := range s.listeners {
		l.Close()
	}
	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	for _, c := range conns {
		c.drain()
		defer context.AfterFunc(ctx, c.disconnect)()
	}
	s.running.Wait()
}
