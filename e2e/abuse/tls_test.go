//go:build long

package abuse

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/certs/certtest"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"golang.org/x/net/http2"
)

// besiegeTLS starts a member that requires client certificates of a CA on both ports.
func besiegeTLS(t *testing.T) (s *siege, ca *certtest.CA, dir string) {
	t.Helper()
	dir = t.TempDir()
	ca = certtest.NewCA(t, dir, "ca")
	p := ca.Issue(t, dir, "member", "member", nil)
	s = besiegeSpec(t, cluster.Spec{Size: 1, ClientScheme: "https", PeerScheme: "https", Flags: []string{
		"--cert-file", p.CertFile, "--key-file", p.KeyFile, "--trusted-ca-file", ca.File, "--client-cert-auth",
		"--peer-cert-file", p.CertFile, "--peer-key-file", p.KeyFile, "--peer-trusted-ca-file", ca.File,
		"--peer-client-cert-auth", "--peer-cert-allowed-cn", "member",
	}}, showing(t, ca, p))
	return s, ca, dir
}

// showing returns a client configuration with a certificate.
func showing(t *testing.T, ca *certtest.CA, p certtest.Pair) *tls.Config {
	t.Helper()
	config := trusting(t, ca)
	pair, err := tls.LoadX509KeyPair(p.CertFile, p.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	config.Certificates = []tls.Certificate{pair}
	return config
}

func trusting(t *testing.T, ca *certtest.CA) *tls.Config {
	t.Helper()
	pem, err := os.ReadFile(ca.File)
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost", NextProtos: []string{"h2"}}
	config.RootCAs.AppendCertsFromPEM(pem)
	return config
}

// helloOf returns the first message of a TLS handshake.
func helloOf(t *testing.T) []byte {
	t.Helper()
	client, server := net.Pipe()
	defer server.Close()
	go func() {
		_ = tls.Client(client, &tls.Config{ServerName: "localhost"}).Handshake() // fails when the other end closes
	}()
	header := make([]byte, 5)
	if _, err := io.ReadFull(server, header); err != nil {
		t.Fatal(err)
	}
	body := make([]byte, int(header[3])<<8|int(header[4]))
	if _, err := io.ReadFull(server, body); err != nil {
		t.Fatal(err)
	}
	return append(header, body...)
}

// TestHandshakes checks that invalid and incomplete handshakes cost little, and that their connections are closed.
func TestHandshakes(t *testing.T) {
	s, _, _ := besiegeTLS(t)
	hello := string(helloOf(t))
	for _, at := range []string{s.address(), hostOf(s.member.PeerURL)} {
		for name, bytes := range map[string]string{
			"a preface in the clear":   http2.ClientPreface,
			"a request in the clear":   "GET /health HTTP/1.1\r\nHost: x\r\n\r\n",
			"noise":                    strings.Repeat("\xde\xad\xbe\xef", 16<<10),
			"a record of 64 KiB":       "\x16\x03\x01\xff\xff" + strings.Repeat("\x01", 1<<16),
			"a hello of 16 MiB":        "\x16\x03\x01\x40\x00\x01\xff\xff\xff\x03\x03" + strings.Repeat("\x00", 1<<14-7),
			"empty records":            strings.Repeat("\x16\x03\x01\x00\x00", 10_000),
			"alerts":                   strings.Repeat("\x15\x03\x03\x00\x02\x01\x00", 10_000),
			"SSL 2":                    "\x80\x2e\x01\x00\x02" + strings.Repeat("\x00", 41),
			"data before the keys":     hello + strings.Repeat("\x17\x03\x03\x00\x01x", 10_000),
			"a change of cipher twice": hello + strings.Repeat("\x14\x03\x03\x00\x01\x01", 10_000),
			"the hello twice":          hello + hello,
		} {
			conn := dial(t, at)
			conn.SetDeadline(time.Now().Add(waitTimeout))
			sendUnchecked(conn, bytes)
			conn.(*net.TCPConn).CloseWrite()
			if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s on %s: the member does not close the connection", name, at)
			}
			conn.Close()
		}
		for name, begin := range map[string]string{"nothing": "", "half a hello": hello[:len(hello)/2], "a hello": hello} {
			t.Run(name, func(t *testing.T) {
				n := strength(500, 5000)
				s.endure(t, int64(n)*64<<10, func(t *testing.T) func() {
					var conns []net.Conn
					for range n {
						conn := dial(t, at)
						sendUnchecked(conn, begin)
						conns = append(conns, conn)
					}
					return closeAll(conns)
				})
			})
		}
	}
}

// TestForeignCertificates checks that both ports refuse clients without a valid certificate.
func TestForeignCertificates(t *testing.T) {
	s, ca, dir := besiegeTLS(t)
	other := certtest.NewCA(t, dir, "other")
	expired := ca.Issue(t, dir, "expired", "member", func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour)
	})
	serverOnly := ca.Issue(t, dir, "server-only", "member", func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} })
	clients, peers := s.address(), hostOf(s.member.PeerURL)
	for _, a := range []struct {
		name   string
		config *tls.Config
		served map[string]bool
	}{
		{"none", trusting(t, ca), nil},
		{"another CA's", showing(t, ca, other.Issue(t, dir, "foreign", "member", nil)), nil},
		{"expired", showing(t, ca, expired), nil},
		{"for servers only", showing(t, ca, serverOnly), nil},
		{"a client's", showing(t, ca, ca.Issue(t, dir, "client", "client", nil)), map[string]bool{clients: true}},
		{"a member's", s.tls, map[string]bool{clients: true, peers: true}},
	} {
		for _, at := range []string{clients, peers} {
			if err := greet(t, at, a.config); (err == nil) != a.served[at] {
				t.Errorf("certificate: %s, server %s: %v, want it accepted: %t", a.name, at, err, a.served[at])
			}
		}
		if err := askPeer(t, peers, a.config); (err == nil) != a.served[peers] {
			t.Errorf("certificate: %s, connection for messages: %v, want it accepted: %t", a.name, err, a.served[peers])
		}
	}
	config := showing(t, ca, other.Issue(t, dir, "foreign", "member", nil))
	s.endure(t, noise, func(t *testing.T) func() { // each costs the member a handshake
		for range strength(200, 5000) {
			if greet(t, peers, config) == nil {
				t.Fatal("the peer port accepts a certificate of another CA")
			}
		}
		return func() {}
	})
}

// askPeer opens a connection for messages between members, without a ticket. It returns nil if the peer port answers.
func askPeer(t *testing.T, at string, config *tls.Config) error {
	t.Helper()
	config = config.Clone()
	config.NextProtos = []string{"http/1.1"}
	client := http.Client{Transport: &http.Transport{TLSClientConfig: config}, Timeout: waitTimeout}
	response, err := client.Get("https://" + at)
	if err != nil {
		return err
	}
	response.Body.Close()
	if response.StatusCode != http.StatusNotFound {
		t.Errorf("a connection without a ticket gets the status %s", response.Status)
	}
	return nil
}

// greet returns nil if the server accepts the connection and speaks HTTP/2.
func greet(t *testing.T, at string, config *tls.Config) error {
	t.Helper()
	raw := dial(t, at)
	defer raw.Close()
	raw.SetDeadline(time.Now().Add(waitTimeout))
	conn := tls.Client(raw, config)
	if err := conn.Handshake(); err != nil {
		return err
	}
	framer := http2.NewFramer(conn, conn)
	sendUnchecked(conn, http2.ClientPreface)
	framer.WriteSettings()
	frame, err := framer.ReadFrame()
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("%s does not answer", at)
	}
	if err != nil {
		return fmt.Errorf("after the handshake: %w", err)
	}
	if frame.Header().Type != http2.FrameSettings {
		return fmt.Errorf("the first frame is %v, want SETTINGS", frame)
	}
	return nil
}
