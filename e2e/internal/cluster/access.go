package cluster

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/coordd/coordd/coordd/certs"
)

// The user that clusters have, who may do everything.
const userName, userPassword = "root", "correct horse"

// newCA returns the CA of all certificates. Its key is public, so that every process of a test can make certificates that
// the others accept. Like issue, it has fixed input, so an error is a bug.
func newCA() *certs.CA {
	key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), bytes.Repeat([]byte{1}, 32))
	if err != nil {
		panic(err)
	}
	ca, err := certs.NewCA("e2e", key)
	if err != nil {
		panic(err)
	}
	return ca
}

// issue returns a certificate without a common name: etcd would take it for the user, and refuse it in its gateway.
func issue(edit func(*x509.Certificate)) tls.Certificate {
	pair, err := newCA().Issue("", edit)
	if err != nil {
		panic(err)
	}
	return pair
}

// TLS returns the configuration of clients. Their certificate names no user.
func TLS() *tls.Config {
	pool := x509.NewCertPool()
	pool.AddCert(newCA().Cert)
	return &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{issue(nil)}}
}

// Config returns the configuration of clients of these members. It has no certificate and no user if they serve without
// TLS. Members with TLS but without users accept it too.
func Config(endpoints ...string) clientv3.Config {
	config := clientv3.Config{Endpoints: endpoints, DialTimeout: 10 * time.Second, Logger: zap.NewNop()}
	if len(endpoints) == 0 || !strings.HasPrefix(endpoints[0], "http://") {
		config.TLS, config.Username, config.Password = TLS(), userName, userPassword
	}
	return config
}

// Credentials returns what a gRPC connection to a member needs.
func Credentials(url string) credentials.TransportCredentials {
	if strings.HasPrefix(url, "https://") {
		return credentials.NewTLS(TLS())
	}
	return insecure.NewCredentials()
}

// Environ returns the variables with which coordctl, etcdctl and locksmithctl reach members as clients with [Config] do. For curl,
// they contain the certificates, but no user. It writes files to dir.
func Environ(dir string) ([]string, error) {
	f := filesOf(dir, "client")
	curl := fmt.Sprintf("cacert = %q\ncert = %q\nkey = %q\n", f.ca, f.cert, f.key)
	err := errors.Join(f.write(issue(nil)), os.WriteFile(filepath.Join(dir, ".curlrc"), []byte(curl), 0o600))
	return []string{
		"CURL_HOME=" + dir,
		"ETCDCTL_CACERT=" + f.ca, "ETCDCTL_CERT=" + f.cert, "ETCDCTL_KEY=" + f.key, "ETCDCTL_USER=" + userName + ":" + userPassword,
		"LOCKSMITHCTL_ETCD_CAFILE=" + f.ca, "LOCKSMITHCTL_ETCD_CERTFILE=" + f.cert, "LOCKSMITHCTL_ETCD_KEYFILE=" + f.key,
		"LOCKSMITHCTL_ETCD_USERNAME=" + userName, "LOCKSMITHCTL_ETCD_PASSWORD=" + userPassword,
	}, err
}

// SetUpClients lets http.DefaultClient and the commands that this process runs reach members, as [Environ] says. TestMain calls
// it. It writes files to dir.
func SetUpClients(dir string) error {
	variables, err := Environ(dir)
	for _, variable := range variables {
		name, value, _ := strings.Cut(variable, "=")
		err = errors.Join(err, os.Setenv(name, value))
	}
	http.DefaultTransport.(*http.Transport).TLSClientConfig = TLS()
	return err
}

// certFiles are the files of a certificate with its key and its CA.
type certFiles struct{ ca, cert, key string }

func filesOf(dir, name string) certFiles {
	return certFiles{filepath.Join(dir, name+"-ca.pem"), filepath.Join(dir, name+".pem"), filepath.Join(dir, name+"-key.pem")}
}

func (f certFiles) write(pair tls.Certificate) error {
	return errors.Join(certs.WriteCert(f.ca, newCA().Cert), certs.WritePair(f.cert, f.key, pair))
}

// certify writes a member's certificate, unless the cluster uses none.
func (s *Spec) certify(name, address string) error {
	if s.ClientScheme != "" && s.PeerScheme != "" {
		return nil
	}
	return filesOf(s.Dir, name).write(issue(func(c *x509.Certificate) { c.IPAddresses = append(c.IPAddresses, net.ParseIP(address)) }))
}

// flags returns the flags of a member for the ports that use the cluster's certificates, and then those of the spec.
func (s *Spec) flags(m *Member) (flags []string) {
	f := filesOf(s.Dir, m.Name)
	if s.ClientScheme == "" {
		flags = append(flags, "--cert-file", f.cert, "--key-file", f.key, "--trusted-ca-file", f.ca, "--client-cert-auth")
	}
	if s.PeerScheme == "" {
		flags = append(flags, "--peer-cert-file", f.cert, "--peer-key-file", f.key, "--peer-trusted-ca-file", f.ca, "--peer-client-cert-auth")
	}
	return append(flags, s.Flags...)
}

// proxyFlags returns the flags for the certificates of etcd's gRPC proxy.
func (s *Spec) proxyFlags(p *Member) (flags []string) {
	f := filesOf(s.Dir, p.Name)
	if s.ClientScheme == "" {
		flags = append(flags, "--cert-file", f.cert, "--key-file", f.key, "--trusted-ca-file", f.ca)
	}
	if s.ClientScheme == "" || s.PeerScheme == "" {
		flags = append(flags, "--cert", f.cert, "--key", f.key, "--cacert", f.ca)
	}
	return flags
}

// EnableUsers creates the user of [Config], and makes the members refuse clients without a user. [Start] does this, but
// after [Plan] it is up to the caller.
func (c *Cluster) EnableUsers(ctx context.Context, dial ...grpc.DialOption) error {
	if c.spec.NoUsers {
		return nil
	}
	config := Config(c.Endpoints()...)
	config.DialOptions = dial
	client, err := clientv3.New(config)
	if err != nil {
		return err
	}
	defer client.Close()
	_, errUser := client.UserAdd(ctx, userName, userPassword)
	_, errRole := client.UserGrantRole(ctx, userName, "root")
	_, errEnable := client.AuthEnable(ctx)
	if err := errors.Join(errUser, errRole, errEnable); err != nil {
		return fmt.Errorf("cluster: enable users: %w", err)
	}
	return nil
}

// Login returns a token of the user of [Config] for calls without that client; empty if the cluster has no users.
func (c *Cluster) Login(ctx context.Context) (token string, err error) {
	if c.spec.NoUsers {
		return "", nil
	}
	return Login(ctx, c.Members[0].ClientURL) // later members may be learners, where nobody can log in
}

// Login is [Cluster.Login] for the URL of a member.
func Login(ctx context.Context, url string) (token string, err error) {
	client, err := clientv3.New(Config(url))
	if err != nil {
		return "", err
	}
	defer client.Close()
	login, err := client.Authenticate(ctx, userName, userPassword)
	if errors.Is(err, rpctypes.ErrAuthNotEnabled) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("cluster: log in: %w", err)
	}
	return login.Token, nil
}
