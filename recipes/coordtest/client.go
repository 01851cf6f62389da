package coordtest

import (
	"context"
	"net"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// endpoint is the server's URL; nothing listens there.
const endpoint = "http://coordtest:2379"

// Line is the connection between one program and the server. Faults on it affect no other program. Its methods may be
// called concurrently.
type Line struct{ link *link }

// NewLine returns a line for a program that makes its own client from Config.
func (s *Server) NewLine() *Line { return &Line{&link{network: s.network}} }

// Config returns a configuration for clientv3.New. A program may change everything except its endpoints and dial
// options.
func (l *Line) Config() clientv3.Config {
	return clientv3.Config{
		Endpoints: []string{endpoint},
		Logger:    zap.NewNop(),
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return l.link.dial() }),
			grpc.WithChainUnaryInterceptor(l.link.loseReply),
		},
	}
}

// Client is an etcd client of the server, with its line.
type Client struct {
	*clientv3.Client
	*Line
}

// NewClient returns a client that is closed when tb ends.
func (s *Server) NewClient(tb testing.TB) *Client {
	tb.Helper()
	line := s.NewLine()
	c, err := clientv3.New(line.Config())
	if err != nil {
		tb.Fatalf("coordtest: client: %v", err)
	}
	tb.Cleanup(func() { c.Close() })
	return &Client{Client: c, Line: line}
}

// Listen returns an endpoint on loopback, for a program that accepts only the store's address. Use it outside of
// bubbles, because a socket keeps their clock from moving. Faults cannot be simulated on its connections.
func (s *Server) Listen(tb testing.TB) (endpoint string) {
	tb.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatalf("coordtest: listen: %v", err)
	}
	s.member.ServeOn(l)
	return "http://" + l.Addr().String()
}

// Partition cuts the line: nothing passes in either direction, new connections included, and neither end is notified.
// Calls wait until their contexts end.
func (l *Line) Partition() { l.link.set(func() { l.link.partitioned = true }) }

// Heal ends Partition and DropReplies. Data sent during a partition arrives now, as with TCP, unless Break dropped it.
func (l *Line) Heal() {
	l.link.set(func() { l.link.partitioned, l.link.drops = false, drops{} })
}

// Break breaks the line's connections, also during a partition: data in flight is lost, both ends see the break at
// once, and the client reconnects.
func (l *Line) Break() { l.link.breakAll() }

// DropReplies lets the server execute the client's next n unary requests, or all until Heal if n is negative, but loses
// their answers; how says in which way. The caller cannot know whether a request was executed. When the connection
// breaks, etcd's client repeats requests that only read, and each repetition counts again. Streams, which carry watches
// and keepalives, do not count; they break with the connection.
func (l *Line) DropReplies(n int, how Loss) {
	l.link.set(func() { l.link.drops = drops{left: n, how: how} })
}
