package clientconn

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/coordd/coordd/coordd/certs/certtest"
	"github.com/coordd/coordd/coordd/internal/transport/tlsconfig"
)

// secured returns the configuration of a port with certificates, and of its client.
func secured(t *testing.T, protocols Protocols) (Protocols, *tls.Config) {
	t.Helper()
	dir := t.TempDir()
	ca := certtest.NewCA(t, dir, "ca")
	server, client := ca.Issue(t, dir, "server", "server", nil), ca.Issue(t, dir, "client", "someone", nil)
	source := func(p certtest.Pair) *tlsconfig.Source {
		s, err := tlsconfig.Open(tlsconfig.Config{
			CertFile: p.CertFile, KeyFile: p.KeyFile, TrustedCAFile: ca.File,
		}, tlsconfig.Options{Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	protocols.TLS = source(server).Server(protocols.NextProtos()...)
	return protocols, source(client).Client("127.0.0.1")
}

func TestOneSecurePortServesBoth(t *testing.T) {
	protocols, client := secured(t, Protocols{GRPC: true, HTTP: true})
	address := startSplitter(t, protocols, handshakeTimeout, maxPending)
	checkGRPC(t, address, credentials.NewTLS(client.Clone()))
	both, err := tls.Dial("tcp", address, withProtocols(client, []string{"http/1.1", "h2"}))
	if err != nil {
		t.Fatal(err)
	}
	defer both.Close()
	if got := both.ConnectionState().NegotiatedProtocol; got != "h2" { // a client that speaks both may want gRPC
		t.Errorf("a client with both protocols gets %q, want h2", got)
	}
	for name, protocols := range map[string][]string{"with only HTTP/1": {"http/1.1"}, "without ALPN": nil} {
		conn, err := tls.Dial("tcp", address, withProtocols(client, protocols))
		if err != nil {
			t.Fatalf("a client %s: %v", name, err)
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, "GET /path HTTP/1.1\r\nHost: x\r\n\r\n") // the test checks the other side
		response, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil || response.ProtoMajor != 1 || response.StatusCode != http.StatusOK {
			t.Errorf("a client %s got %v, %v; want an HTTP/1 response", name, response, err)
		}
	}
}

func withProtocols(c *tls.Config, protocols []string) *tls.Config {
	c = c.Clone()
	c.NextProtos = protocols
	return c
}

// TestOldGRPCClientsAreServed: before grpc-go 1.67, some clients did not use ALPN.
func TestOldGRPCClientsAreServed(t *testing.T) {
	protocols, client := secured(t, Protocols{GRPC: true, HTTP: true})
	address := startSplitter(t, protocols, handshakeTimeout, maxPending)
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return (&tls.Dialer{Config: client}).DialContext(ctx, "tcp", address)
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := grpc_health_v1.NewHealthClient(conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}); err != nil {
		t.Fatal(err)
	}
}

func TestOnePortWithAndWithoutTLS(t *testing.T) {
	protocols, client := secured(t, both)
	address := startSplitter(t, protocols, handshakeTimeout, maxPending)
	checkGRPC(t, address, credentials.NewTLS(client.Clone()))
	checkGRPC(t, address, insecure.NewCredentials())
	web := http.Client{Transport: &http.Transport{TLSClientConfig: client}}
	for _, scheme := range []string{"http://", "https://"} {
		response, err := web.Get(scheme + address)
		if err != nil || response.StatusCode != http.StatusOK {
			t.Errorf("GET over %s returned %v, %v; want 200", scheme, response, err)
			continue
		}
		response.Body.Close()
	}
}

// TestClientsCertificateIsReported: the gRPC server gets the certificate, because it identifies the
// user.
func TestClientsCertificateIsReported(t *testing.T) {
	for _, protocols := range []Protocols{{GRPC: true, HTTP: true}, {GRPC: true}} {
		protocols, client := secured(t, protocols)
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		s := NewMux(l, protocols, nil, slog.New(slog.DiscardHandler))
		var serving sync.WaitGroup
		serving.Go(func() { _ = s.Run() }) // the test checks the other side
		client.NextProtos = []string{"h2"}
		dialed, err := tls.Dial("tcp", l.Addr().String(), client)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := s.GRPC().Accept()
		if err != nil {
			t.Fatal(err)
		}
		state := conn.(interface{ ConnectionState() tls.ConnectionState }).ConnectionState()
		if len(state.VerifiedChains) != 1 || state.PeerCertificates[0].Subject.CommonName != "someone" {
			t.Errorf("the server got %+v, want the verified certificate with the name someone", state)
		}
		dialed.Close()
		conn.Close()
		s.Close()
		serving.Wait()
	}
}

func TestPortsOfOneProtocolRefuseTheOther(t *testing.T) {
	speakHTTP := func(address string) error {
		response, err := http.Get("http://" + address)
		if err == nil {
			response.Body.Close()
		}
		return err
	}
	speakGRPC := func(address string) error {
		conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = grpc_health_v1.NewHealthClient(conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{})
		return err
	}
	rpc := startSplitter(t, Protocols{Clear: true, GRPC: true}, handshakeTimeout, maxPending)
	if err := speakGRPC(rpc); err != nil {
		t.Errorf("gRPC on its own port: %v", err)
	}
	if speakHTTP(rpc) == nil {
		t.Error("the gRPC port answered an HTTP request")
	}
	web := startSplitter(t, Protocols{Clear: true, HTTP: true}, handshakeTimeout, maxPending)
	if err := speakHTTP(web); err != nil {
		t.Errorf("HTTP on its own port: %v", err)
	}
	if speakGRPC(web) == nil {
		t.Error("the HTTP port answered a gRPC call")
	}
}

// TestHTTPOnATLSPortGetsAHint: a user who typed http:// by mistake gets a helpful answer.
func TestHTTPOnATLSPortGetsAHint(t *testing.T) {
	protocols, _ := secured(t, Protocols{GRPC: true, HTTP: true})
	address := startSplitter(t, protocols, handshakeTimeout, maxPending)
	response, err := http.Get("http://" + address + "/health")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if body, _ := io.ReadAll(response.Body); response.StatusCode != http.StatusBadRequest || !strings.Contains(string(body), "https://") {
		t.Errorf("the server answered %s %q, want 400 and a hint to use https://", response.Status, body)
	}
}

// TestManyClientsConnectAtOnce checks that clients beyond the bound wait, as after the restart of a member.
func TestManyClientsConnectAtOnce(t *testing.T) {
	protocols, client := secured(t, Protocols{GRPC: true, HTTP: true})
	address := startSplitterIn(t, nil, protocols, func(s *Mux) { s.crowded, s.bound = time.Minute, 4 })
	client.NextProtos = protocols.NextProtos()
	var clients errgroup.Group
	for range 100 {
		clients.Go(func() error {
			conn, err := tls.Dial("tcp", address, client)
			if err != nil {
				return err
			}
			return conn.Close()
		})
	}
	if err := clients.Wait(); err != nil {
		t.Error(err)
	}
}

// TestHalfHandshakesEnd: a client that stops during the handshake is disconnected and does not
// block others.
func TestHalfHandshakesEnd(t *testing.T) {
	t.Parallel()
	protocols, client := secured(t, Protocols{GRPC: true, HTTP: true})
	const bound = 4
	address := startSplitter(t, protocols, 100*time.Millisecond, bound)
	hello := clientHello(t)
	for i := range 2 * bound {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := conn.Write(hello[:len(hello)*i/(2*bound)]); err != nil {
			t.Fatal(err)
		}
		defer func() {
			conn.SetReadDeadline(time.Now().Add(time.Minute))
			if _, err := io.ReadAll(conn); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("the server did not close a connection after %d of %d parts of a handshake", i, 2*bound)
			}
		}()
	}
	// The client retries until it is accepted, because a test machine can be slow.
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(client)))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := grpc_health_v1.NewHealthClient(conn).Check(t.Context(), &grpc_health_v1.HealthCheckRequest{}, grpc.WaitForReady(true)); err != nil {
		t.Fatal(err)
	}
}

// clientHello returns the first message of a TLS client.
func clientHello(t testing.TB) []byte {
	t.Helper()
	near, far := net.Pipe()
	defer far.Close()
	go func() {
		defer near.Close()
		_ = tls.Client(near, &tls.Config{ServerName: "localhost", RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}).Handshake() // the test checks the other side
	}()
	buffer := make([]byte, 16<<10)
	n, err := far.Read(buffer) // a pipe delivers each write at once
	if err != nil {
		t.Fatal(err)
	}
	return buffer[:n]
}

// FuzzBytesOnThePort sends bytes to a port that accepts all protocols. For any bytes, the
// connection ends and the port continues to serve.
func FuzzBytesOnThePort(f *testing.F) {
	for _, seed := range []string{
		"", "\x16", "\x16\x03\x01\x02\x00\x01", preface, preface + "\r\nSM\r\n\r\n", preface + "\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00",
		"GET / HTTP/1.1\r\nHost: x\r\n\r\n", "PRI * HTTP/2.0\r\n\r\nXX", "\x00\xff\xfe", "PRI",
	} {
		f.Add([]byte(seed))
	}
	f.Add(clientHello(f))
	dir := f.TempDir()
	pair := certtest.NewCA(f, dir, "ca").Issue(f, dir, "server", "server", nil)
	source, err := tlsconfig.Open(tlsconfig.Config{CertFile: pair.CertFile, KeyFile: pair.KeyFile}, tlsconfig.Options{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		f.Fatal(err)
	}
	protocols := both
	protocols.TLS = source.Server(protocols.NextProtos()...)
	f.Fuzz(func(t *testing.T, data []byte) {
		near, far := net.Pipe()
		ended := make(chan struct{})
		go func() { // read and ignore answers
			_, _ = io.Copy(io.Discard, near) // the test checks the other side
			close(ended)
		}()
		go func() {
			_, _ = near.Write(data) // the test checks the other side
			near.Close()
		}()
		s := NewMux(unreached{}, protocols, nil, slog.New(slog.DiscardHandler))
		conn, isHTTP2, err := s.detectProtocol(far)
		if err == nil {
			first := make([]byte, len(preface))
			n, _ := io.ReadFull(conn, first)
			if isHTTP2 != (string(first[:n]) == preface) {
				t.Errorf("decide returned HTTP/2: %t for a connection that begins with %q", isHTTP2, first[:n])
			}
		}
		far.Close()
		<-ended
	})
}

// unreached is a listener without connections.
type unreached struct{ net.Listener }

func (unreached) Addr() net.Addr { return &net.TCPAddr{} }
