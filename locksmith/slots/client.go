package slots

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/credentials"
)

// ClientConfig is the address of the store and the credentials for it.
type ClientConfig struct {
	Endpoints []string // URLs; at least one
	CAFile    string   // PEM; empty: the system's CAs
	CertFile  string   // PEM; needs KeyFile
	KeyFile   string   // PEM; needs CertFile
	Username  string   // empty: no user authentication
	Password  string
	Timeout   time.Duration // of authentication; 0: no limit

	// For a cluster with a secret, one of these replaces CAFile, CertFile and KeyFile. It also names the user, unless
	// Username does.
	Credentials string // a folder of `coordctl credentials new`; it also has Endpoints, if those are empty
	SecretFile  string // the cluster's secret; its holder is root
}

// NewClient returns a client that notices dead members and switches to others.
// It connects on first use; with a username it authenticates at once.
func NewClient(c ClientConfig) (*clientv3.Client, error) {
	config, err := c.access()
	if err != nil {
		return nil, err
	}
	if len(c.Endpoints) > 0 {
		config.Endpoints = c.Endpoints
	}
	if c.Username != "" {
		config.Username, config.Password = c.Username, c.Password
	}
	switch {
	case len(config.Endpoints) == 0:
		return nil, errors.New("slots: no endpoint")
	case c.Username == "" && c.Password != "":
		return nil, errors.New("slots: a password needs a username")
	}
	config.DialTimeout, config.DialKeepAliveTime, config.DialKeepAliveTimeout = c.Timeout, 5*time.Second, 3*time.Second
	config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(addDialError), recipes.ReconnectSoon(), recipes.HedgeLogins(config.Endpoints))
	config.Logger = zap.NewNop() // errors are returned; the default logger would print them as well
	client, err := clientv3.New(config)
	if err != nil {
		return nil, fmt.Errorf("slots: open client of %s: %w", strings.Join(config.Endpoints, ","), err)
	}
	return client, nil
}

// access returns the part of a client's configuration that comes from files.
func (c *ClientConfig) access() (config clientv3.Config, err error) {
	switch {
	case (c.CertFile == "") != (c.KeyFile == ""):
		return config, errors.New("slots: a client certificate needs its key, and a key its certificate")
	case c.Credentials == "" && c.SecretFile == "":
		config.TLS, err = c.readCertificates()
		return config, err
	case c.Credentials != "" && c.SecretFile != "", c.CAFile != "", c.CertFile != "":
		return config, errors.New("slots: credentials, a secret and certificates exclude each other")
	case slices.ContainsFunc(c.Endpoints, func(endpoint string) bool { return strings.HasPrefix(endpoint, "http://") }):
		return config, errors.New("slots: credentials and secrets need TLS: write https:// in the endpoints")
	case c.Credentials != "":
		folder, err := credentials.Read(c.Credentials)
		if err != nil {
			return config, err
		}
		return folder.Config(), nil
	case c.Username != "":
		config.TLS, err = secret.ClientConfig(c.SecretFile)
	default:
		config.TLS, err = secret.RootConfig(c.SecretFile)
	}
	if err != nil {
		return config, fmt.Errorf("slots: secret: %w", err)
	}
	config.DialOptions = credentials.RequireTLS(config.TLS)
	return config, nil
}

// TLS returns nil if no setting asks for TLS. CAFile alone verifies the server;
// CertFile alone identifies the client.
func (c *ClientConfig) TLS() (*tls.Config, error) {
	config, err := c.access()
	return config.TLS, err
}

func (c *ClientConfig) readCertificates() (*tls.Config, error) {
	isHTTPS := func(endpoint string) bool { return strings.HasPrefix(endpoint, "https://") }
	if c.CAFile == "" && c.CertFile == "" && !slices.ContainsFunc(c.Endpoints, isHTTPS) {
		return nil, nil
	}
	roots, err := fetch.ReadCAs(c.CAFile)
	if err != nil {
		return nil, fmt.Errorf("slots: %w", err)
	}
	t := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots}
	if c.CertFile == "" {
		return t, nil
	}
	if t.GetClientCertificate, err = fetch.ClientCertificate(c.CertFile, c.KeyFile); err != nil {
		return nil, fmt.Errorf("slots: load client certificate: %w", err)
	}
	return t, nil
}

// addDialError is a gRPC interceptor. If a request timed out while it waited for a connection, etcd's client would report
// only the timeout and drop the cause, such as an untrusted certificate or a port where nobody listens.
func addDialError(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, conn, opts...)
	_, why, ok := strings.Cut(status.Convert(err).Message(), "latest balancer error: ")
	if !ok || status.Code(err) != codes.DeadlineExceeded {
		return err
	}
	for strings.Contains(why, "desc = ") { // gRPC quotes descriptions inside others; the innermost is the cause
		_, why, _ = strings.Cut(why, "desc = ")
		if inner, err := strconv.Unquote(why); err == nil {
			why = inner
		}
	}
	return fmt.Errorf("%w: %s", context.DeadlineExceeded, strings.TrimPrefix(why, "transport: "))
}
