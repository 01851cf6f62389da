package grpcserver

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/recipes/retry"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
)

// TestGracefulStop checks that a stopping server completes the calls in flight, and those that a client starts before
// it receives the GOAWAY.
func TestGracefulStop(t *testing.T) {
	began, release := make(chan struct{}), make(chan struct{})
	s, address := listen(t, testConfig(), scripted{unary: func(context.Context, *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
		began <- struct{}{}
		<-release
		return &grpc_testing.SimpleResponse{Payload: payload(1_000_000)}, nil
	}})
	w := dial(t, address)
	first := w.unary(1, &grpc_testing.SimpleRequest{})
	<-began
	stopped := make(chan struct{})
	go func() {
		s.Stop(t.Context())
		close(stopped)
	}()
	// The client has not read GOAWAY yet and starts another call.
	for s.isRunning() {
		time.Sleep(time.Millisecond)
	}
	second := w.unary(3, &grpc_testing.SimpleRequest{})
	<-began
	w.await("GOAWAY", func() bool { return w.away != nil })
	if w.away.LastStreamID != 1<<31-1 {
		t.Errorf("the first GOAWAY has the last stream %d, want 2^31-1", w.away.LastStreamID)
	}
	w.await("the last GOAWAY", func() bool { return w.away.LastStreamID == 3 }) // read answers the ping
	close(release)
	for _, a := range []*answer{first, second} {
		if got := w.finish(a); got.status() != "0" || len(got.data) < 1_000_000 {
			t.Errorf("a call ended with status %q after %d bytes, want its whole response", got.status(), len(got.data))
		}
	}
	w.conn.Close()
	<-stopped
	if conn, err := net.Dial("tcp", address); err == nil {
		conn.Close()
		t.Error("a stopped server accepted a connection")
	}
}

// isRunning returns false when Stop has started.
func (s *Server) isRunning() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.stopped
}

// TestStopLosesNoCall checks that grpc-go's client loses no call when a server stops and another one takes over.
func TestStopLosesNoCall(t *testing.T) {
	var current atomic.Pointer[string]
	start := func() *Server {
		s, address := listen(t, testConfig(), echo{})
		current.Store(&address)
		return s
	}
	s := start()
	c := client(t, "passthrough:server", grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
		return net.Dial("tcp", *current.Load())
	}))
	over, call := make(chan struct{}), make(chan struct{})
	for range 8 {
		go func() {
			for range call {
				if _, err := c.UnaryCall(within(t), &grpc_testing.SimpleRequest{ResponseSize: 20_000}, grpc.WaitForReady(true)); err != nil {
					t.Error(err)
				}
			}
			over <- struct{}{}
		}()
	}
	for range 5 {
		for range 100 {
			call <- struct{}{}
		}
		old := s
		s = start()
		old.Stop(t.Context())
	}
	close(call)
	for range 8 {
		<-over
	}
}

// TestStopEnds checks that Stop closes the remaining connections when its context ends, and waits for handlers.
func TestStopEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var returned atomic.Bool
		s, l := listenInMemory(t, testConfig(), scripted{duplex: func(s duplex) error {
			<-s.Context().Done()
			time.Sleep(time.Second)
			returned.Store(true)
			return nil
		}})
		stream, err := l.client(t).FullDuplexCall(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		began := time.Now()
		s.Stop(ctx)
		if took := time.Since(began); took < time.Hour || !returned.Load() {
			t.Errorf("Stop returned after %v; the handler has returned: %v", took, returned.Load())
		}
		if _, err := stream.Recv(); err == nil {
			t.Error("a stream is still open after Stop")
		}
		s.Stop(t.Context()) // a second call
	})
}

// TestClientThatDoesNotBegin checks that a client that sends nothing is disconnected.
func TestClientThatDoesNotBegin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, l := listenInMemory(t, testConfig(), echo{})
		conn, err := l.dial(t.Context(), "")
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		for err == nil {
			_, err = conn.Read(make([]byte, 100))
		}
		if took := time.Since(began); took != beginTimeout {
			t.Errorf("the server disconnected the client after %v, want beginTimeout", took)
		}
	})
}

// certificate returns a certificate for the name "test" and a pool that trusts it.
func certificate(t *testing.T) (tls.Certificate, *x509.CertPool) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"test"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AddCert(parsed)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, pool
}

// TestTLS checks calls with messages of all sizes over TLS, and that handlers get the connection's TLS state.
func TestTLS(t *testing.T) {
	own, pool := certificate(t)
	s := New(testConfig())
	grpc_testing.RegisterTestServiceServer(s, scripted{unary: func(ctx context.Context, r *grpc_testing.SimpleRequest) (*grpc_testing.SimpleResponse, error) {
		p, _ := peer.FromContext(ctx)
		info, ok := p.AuthInfo.(credentials.TLSInfo)
		if !ok || !info.State.HandshakeComplete {
			return nil, fmt.Errorf("the peer has no TLS state: %v", p)
		}
		return &grpc_testing.SimpleResponse{Payload: r.Payload}, nil
	}})
	address := serveSplit(t, s, clientconn.Protocols{GRPC: true, TLS: &tls.Config{Certificates: []tls.Certificate{own}, NextProtos: []string{"h2"}}})
	c := client(t, address, grpc.WithTransportCredentials(credentials.NewClientTLSFromCert(pool, "test")))
	for _, size := range []int{0, 100, 100_000, 1_000_000} {
		m, err := c.UnaryCall(within(t), &grpc_testing.SimpleRequest{Payload: payload(size)})
		if err != nil || !proto.Equal(m.GetPayload(), payload(size)) {
			t.Errorf("a message of %d bytes failed or was changed: %v", size, err)
		}
	}
}

// serveSplit serves behind a mux, as a member does, and returns the address.
func serveSplit(t *testing.T, s *Server, accepts clientconn.Protocols) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	mux := clientconn.NewMux(l, accepts, nil, s.Logger)
	go func() { _ = mux.Run() }() // it ends with the test
	go s.Serve(mux.GRPC())
	t.Cleanup(func() { s.Stop(canceled()) })
	return l.Addr().String()
}

// TestPeekedPreface checks that the server uses a socket directly even if the listener has read the preface.
func TestPeekedPreface(t *testing.T) {
	s := New(testConfig())
	grpc_testing.RegisterTestServiceServer(s, echo{})
	if _, err := client(t, serveSplit(t, s, clientconn.Protocols{GRPC: true, Clear: true})).EmptyCall(within(t), &grpc_testing.Empty{}); err != nil {
		t.Fatal(err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.mu.Lock()
		if c.raw == nil {
			t.Error("the server does not use the socket directly")
		}
		c.mu.Unlock()
	}
}

// TestResetAfterTheLastFrame ends connections as a gRPC client does that has unread data: the reset follows its GOAWAY at once.
// The server often gets both with one event, and has nothing to write that could fail.
func TestResetAfterTheLastFrame(t *testing.T) {
	s, address := listen(t, testConfig(), echo{})
	for range 100 {
		w := dial(t, address)
		w.finish(w.unary(1, &grpc_testing.SimpleRequest{}))
		if err := errors.Join(w.conn.(*net.TCPConn).SetLinger(0), w.WriteGoAway(0, http2.ErrCodeNo, nil), w.conn.Close()); err != nil {
			t.Fatal(err)
		}
	}
	open := 0
	if !retry.Until(within(t), 10*time.Millisecond, func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		open = len(s.conns)
		return open == 0
	}) {
		t.Errorf("the server keeps %d connections that their clients have reset", open)
	}
}
