package grpcserver

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/interop/grpc_testing"
	clientkeepalive "google.golang.org/grpc/keepalive"
)

// pipes is a listener with connections in memory, so that synctest can control their time.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *pipes) Addr() net.Addr { return &net.UnixAddr{Name: "pipe"} }

func (p *pipes) dial(context.Context, string) (net.Conn, error) {
	client, server := net.Pipe()
	select {
	case p.conns <- server:
		return client, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

// listenInMemory serves until the test ends.
func listenInMemory(t *testing.T, cfg Config, service grpc_testing.TestServiceServer) (*Server, *pipes) {
	s, l := New(cfg), &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
	grpc_testing.RegisterTestServiceServer(s, service)
	go s.Serve(l)
	t.Cleanup(func() { s.Stop(canceled()) })
	return s, l
}

// canceled returns a context that has ended.
func canceled() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// wire connects and sends the preface and settings.
func (p *pipes) wire(t *testing.T) *wire {
	conn, err := p.dial(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	w := newWire(t, conn)
	_, _ = io.WriteString(conn, http2.ClientPreface) // the test checks what follows
	w.WriteSettings()
	return w
}

// client returns grpc-go's client.
func (p *pipes) client(t *testing.T, options ...grpc.DialOption) grpc_testing.TestServiceClient {
	return client(t, "passthrough:pipe", append([]grpc.DialOption{grpc.WithContextDialer(p.dial), grpc.WithIdleTimeout(0)}, options...)...)
}

// TestUnreadConnectionEnds checks that a connection ends when its client disconnects, even if the server is waiting
// for the client to read.
func TestUnreadConnectionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, l := listenInMemory(t, testConfig(), echo{})
		w := l.wire(t)
		go func() {
			for w.WriteSettings() == nil { // the server acknowledges each
			}
		}()
		synctest.Wait() // the server has stopped reading, because its client does not read
		w.conn.Close()
		s.Stop(t.Context())
	})
}

// TestSilentClientIsDisconnected checks that a client is disconnected if it does not answer pings, and only then.
func TestSilentClientIsDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.PingInterval, cfg.PingTimeout = time.Hour, time.Minute
		_, l := listenInMemory(t, cfg, echo{})
		silent := l.wire(t)
		s, err := l.client(t).FullDuplexCall(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		_, _ = io.Copy(io.Discard, silent.conn) // the test checks what follows
		if took := time.Since(began); took != time.Hour+time.Minute {
			t.Errorf("the server disconnected a silent client after %v", took)
		}
		time.Sleep(10 * time.Hour)
		if err := s.Send(&grpc_testing.StreamingOutputCallRequest{}); err != nil {
			t.Errorf("a client that answers pings lost its stream: %v", err)
		}
		if _, err := s.Recv(); err != nil {
			t.Errorf("a client that answers pings lost its stream: %v", err)
		}
	})
}

// TestTooManyPings checks that a client that pings too often gets the reason in GOAWAY.
func TestTooManyPings(t *testing.T) {
	_, address := listen(t, testConfig(), echo{})
	w := dial(t, address)
	for range maxPingStrikes + 2 {
		w.WritePing(false, [8]byte{1})
	}
	if got := w.untilClosed(); got != http2.ErrCodeEnhanceYourCalm || w.reason != "too_many_pings" {
		t.Errorf("GOAWAY with %v and %q, want ENHANCE_YOUR_CALM and too_many_pings", got, w.reason)
	}
}

// TestClientLearnsToPingLess checks that grpc-go's client reacts to too_many_pings: it pings less often after each
// reconnect, until it keeps its connection.
func TestClientLearnsToPingLess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := testConfig()
		cfg.MinPingInterval = time.Minute
		_, l := listenInMemory(t, cfg, echo{})
		dials := 0
		c := l.client(t, grpc.WithKeepaliveParams(clientkeepalive.ClientParameters{Time: 10 * time.Second, PermitWithoutStream: true}),
			grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
				dials++
				return l.dial(ctx, address)
			}))
		for range 100 {
			if _, err := c.EmptyCall(t.Context(), &grpc_testing.Empty{}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(24 * time.Hour)
		}
		if dials < 2 || dials > 15 {
			t.Errorf("the client connected %d times, want 2 to 15", dials)
		}
	})
}
