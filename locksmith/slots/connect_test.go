package slots

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/certs/certtest"
	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
)

// secured is a port that only does TLS handshakes. It demands a client
// certificate from ca.
func secured(t *testing.T, own certtest.Pair, authority string) (endpoint string) {
	t.Helper()
	certificate, err := tls.LoadX509KeyPair(own.CertFile, own.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	pem, err := os.ReadFile(authority)
	if err != nil {
		t.Fatal(err)
	}
	clients := x509.NewCertPool()
	clients.AppendCertsFromPEM(pem)
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		Certificates: []tls.Certificate{certificate}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: clients, NextProtos: []string{"h2"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = conn.Read(make([]byte, 1)) // does the TLS handshake first
				<-t.Context().Done()              // closed earlier, the client might not read the last TLS alert
				conn.Close()
			}()
		}
	}()
	return "https://" + listener.Addr().String()
}

// TestWhyThereIsNoConnection: the error about an unreachable store names the
// cause.
func TestWhyThereIsNoConnection(t *testing.T) {
	dir := t.TempDir()
	ours, foreign := certtest.NewCA(t, dir, "ours"), certtest.NewCA(t, dir, "foreign")
	good, strange := ours.Issue(t, dir, "good", "good", nil), foreign.Issue(t, dir, "strange", "strange", nil)
	expired := ours.Issue(t, dir, "expired", "expired", func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	other := ours.Issue(t, dir, "other", "other", func(c *x509.Certificate) { c.IPAddresses, c.DNSNames = nil, []string{"store.example.com"} })
	unused, err := local.TakePorts(1)
	testenv.Must(t, err)
	authority := dir + "/ours.pem"
	for name, c := range map[string]struct {
		endpoint string
		client   certtest.Pair
		want     string
	}{
		"the store's authority is unknown":         {secured(t, strange, authority), good, "x509: certificate signed by unknown authority"},
		"the store's certificate has expired":      {secured(t, expired, authority), good, "x509: certificate has expired"},
		"the store's certificate has another name": {secured(t, other, authority), good, "x509: cannot validate certificate for 127.0.0.1"},
		"the client's authority is unknown":        {secured(t, good, authority), strange, "remote error: tls: unknown certificate authority"},
		"no server listens":                        {fmt.Sprintf("https://127.0.0.1:%d", unused[0]), good, "connection refused"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			client, err := NewClient(ClientConfig{Endpoints: []string{c.endpoint}, CAFile: authority, CertFile: c.client.CertFile, KeyFile: c.client.KeyFile})
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err = client.Get(ctx, "x")
			if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "desc = ") {
				t.Errorf("Get returned %v, want an error with %q", err, c.want)
			}
		})
	}
}
