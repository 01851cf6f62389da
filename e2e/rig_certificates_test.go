package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"testing"

	"github.com/coordd/coordd/coordd/tlsconfig/certtest"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// authority issues certificates in files.
type authority struct {
	*certtest.Authority
	dir string
}

func newAuthority(t *testing.T, name string) authority {
	dir := t.TempDir()
	return authority{certtest.NewAuthority(t, dir, name), dir}
}

func (a authority) issue(t *testing.T, commonName string) certtest.Pair {
	return a.Issue(t, a.dir, "of-"+commonName, commonName, nil)
}

// clientPort returns the flags of a member that requires certificates of this authority from clients.
func (a authority) clientPort(own certtest.Pair) []string {
	return []string{"--cert-file", own.CertFile, "--key-file", own.KeyFile, "--trusted-ca-file", a.File, "--client-cert-auth"}
}

// peerPort is clientPort for other members.
func (a authority) peerPort(own certtest.Pair) []string {
	return []string{"--peer-cert-file", own.CertFile, "--peer-key-file", own.KeyFile, "--peer-trusted-ca-file", a.File, "--peer-client-cert-auth"}
}

// args returns the flags of etcdctl or of a proxy for a certificate, followed by further arguments.
func (a authority) args(own certtest.Pair, more ...string) []string {
	return append([]string{"--cacert", a.File, "--cert", own.CertFile, "--key", own.KeyFile}, more...)
}

// config returns the configuration of a client, from the present content of the files.
func (a authority) config(t *testing.T, own certtest.Pair) *tls.Config {
	t.Helper()
	cert, err := tls.LoadX509KeyPair(own.CertFile, own.KeyFile)
	must(t, err)
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(read(t, a.File))
	return &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{cert}}
}

// newTLSClient connects with TLS until the test ends.
func newTLSClient(t *testing.T, config *tls.Config, endpoints ...string) *clientv3.Client {
	t.Helper()
	return connect(t, clientv3.Config{Endpoints: endpoints, TLS: config})
}

// newWebClient returns an HTTP client with its own connections.
func newWebClient(t *testing.T, transport *http.Transport) *http.Client {
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}
