package harness

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/certs/certtest"
	"github.com/coordd/coordd/e2e/testenv"
)

// CA issues certificates in files.
type CA struct {
	*certtest.CA
	Dir string
}

// NewCA creates a CA in a temporary directory.
func NewCA(t *testing.T, name string) CA {
	dir := t.TempDir()
	return CA{certtest.NewCA(t, dir, name), dir}
}

func (a CA) Issue(t *testing.T, commonName string) certtest.Pair {
	return a.CA.Issue(t, a.Dir, "of-"+commonName, commonName, nil)
}

// ClientFlags returns the flags of a member that requires certificates of this CA from clients.
func (a CA) ClientFlags(own certtest.Pair) []string {
	return []string{"--cert-file", own.CertFile, "--key-file", own.KeyFile, "--trusted-ca-file", a.File, "--client-cert-auth"}
}

// PeerFlags is [CA.ClientFlags] for other members.
func (a CA) PeerFlags(own certtest.Pair) []string {
	return []string{"--peer-cert-file", own.CertFile, "--peer-key-file", own.KeyFile, "--peer-trusted-ca-file", a.File, "--peer-client-cert-auth"}
}

// Args returns the flags of etcdctl or of a proxy for a certificate, followed by further arguments.
func (a CA) Args(own certtest.Pair, more ...string) []string {
	return append([]string{"--cacert", a.File, "--cert", own.CertFile, "--key", own.KeyFile}, more...)
}

// Config returns the configuration of a client, from the present content of the files.
func (a CA) Config(t *testing.T, own certtest.Pair) *tls.Config {
	t.Helper()
	cert, err := tls.LoadX509KeyPair(own.CertFile, own.KeyFile)
	testenv.Must(t, err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(ReadFile(t, a.File))
	return &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{cert}}
}

// NewTLSClient connects with TLS until the test ends.
func NewTLSClient(t *testing.T, config *tls.Config, endpoints ...string) *clientv3.Client {
	t.Helper()
	return Connect(t, clientv3.Config{Endpoints: endpoints, TLS: config})
}

// NewHTTPClient returns an HTTP client with its own connections.
func NewHTTPClient(t *testing.T, transport *http.Transport) *http.Client {
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// JWTSetting returns a value of --auth-token for signed tokens with a new secret.
func JWTSetting(t *testing.T) string {
	t.Helper()
	secret := filepath.Join(t.TempDir(), "secret")
	WriteFile(t, secret, []byte(rand.Text()))
	return "jwt,sign-method=HS256,ttl=10m,priv-key=" + secret
}
