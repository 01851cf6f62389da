package coordtest

import (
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
type Line struct {
	network *network

	// Guarded by network.mu.
	partitioned bool
	conns       []*conn // since the last Break
	drops       int     // how many of the next answers are lost; below 0: all
	loss        Loss
}

// NewLine returns a line for a program that makes its own client from Config.
func (s *Server) NewLine() *Line { return &Line{network: s.network} }

// Config returns a configuration for clientv3.New. A program may change everything except its endpoints and dial
// options.
func (l *Line) Config() clientv3.Config {
	return clientv3.Config{
		Endpoints:   []string{endpoint},
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(l.dial), grpc.WithChainUnaryInterceptor(l.loseReply)},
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
func (l *Line) Partition() { l.network.set(func() { l.partitioned = true }) }

// Heal ends Partition and DropReplies. Data sent during a partition arrives now, as with TCP, unless Break dropped it.
func (l *Line) Heal() { l.network.set(func() { l.partitioned, l.drops = false, 0 }) }

// Break breaks the line's connections, also during a partition: data in flight is lost, both ends see the break at
// once, and the client reconnects.
func (l *Line) Break() {
	var broken []*conn
	l.network.set(func() { broken, l.conns = l.conns, nil })
	for _, c := range broken {
		c.far.Close()
		c.near.Close()
		<-c.ctx.Done() // until the client has closed it, its next request could take this one and never reach the server
	}
}
