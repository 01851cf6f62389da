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
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/locksmith/fetch"
	"github.com/coordd/coordd/recipes"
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
}

// NewClient returns a client that notices dead members and switches to others.
// It connects on first use; with a username it authenticates at once.
func NewClient(c ClientConfig) (*clientv3.Client, error) {
	switch {
	case len(c.Endpoints) == 0:
		return nil, errors.New("slots: no endpoint")
	case (c.CertFile == "") != (c.KeyFile == ""):
		return nil, errors.New("slots: a client certificate needs its key, and a key its certificate")
	case c.Username == "" && c.Password != "":
		return nil, errors.New("slots: a password needs a username")
	}
	tlsConfig, err := c.TLS()
	if err != nil {
		return nil, err
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints:            c.Endpoints,
		TLS:                  tlsConfig,
		Username:             c.Username,
		Password:             c.Password,
		DialTimeout:          c.Timeout,
		DialKeepAliveTime:    5 * time.Second,
		DialKeepAliveTimeout: 3 * time.Second,
		DialOptions:          []grpc.DialOption{grpc.WithChainUnaryInterceptor(addDialError), reconnectSoon(), recipes.HedgeLogins(c.Endpoints)},
		Logger:               zap.NewNop(), // errors are returned; the default logger would print them as well
	})
	if err != nil {
		return nil, fmt.Errorf("slots: open client of %s: %w", strings.Join(c.Endpoints, ","), err)
	}
	return client, nil
}

// reconnectSoon shortens gRPC's pause between attempts to connect. After an outage it would be two minutes, in which the
// lease of a live agent expires.
func reconnectSoon() grpc.DialOption {
	pauses := backoff.DefaultConfig
	pauses.MaxDelay = 10 * time.Second
	return grpc.WithConnectParams(grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: 20 * time.Second}) // gRPC's default
}

// TLS returns nil if no setting asks for TLS. CAFile alone verifies the server;
// CertFile alone identifies the client.
func (c *ClientConfig) TLS() (*tls.Config, error) {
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
