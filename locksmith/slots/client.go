package slots

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/locksmith/internal/store/pacing"
	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/connection"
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

	// Paced is for a program that runs on thousands of machines: while its requests time out, it sends only one at a time.
	// It also keeps its connections through a stall of up to 15 s, which is too long for the holder of a short lease.
	Paced bool
	// LogsInLater is for a program that must start while the store is away: its first request logs in, and not NewClient.
	LogsInLater bool
}

// NewClient returns a client that notices dead members and switches to others. It connects on first use. With a username it
// authenticates at once, unless LogsInLater is set.
func NewClient(c ClientConfig) (*clientv3.Client, error) {
	config, err := c.configure()
	if err != nil {
		return nil, err
	}
	if len(config.Endpoints) == 0 {
		return nil, errors.New("slots: no endpoint")
	}
	config.DialTimeout = c.Timeout
	config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(addDialError))
	if c.Paced {
		pacing.Configure(&config)
	}
	if c.LogsInLater && config.Username != "" {
		login := &lateLogin{}
		defer login.isOpen.Store(true)
		config.DialOptions = slices.Insert(config.DialOptions, 0, grpc.WithChainUnaryInterceptor(login.intercept))
	}
	client, err := connection.New(config)
	if err != nil {
		return nil, fmt.Errorf("slots: open client of %s: %w", strings.Join(config.Endpoints, ","), err)
	}
	return client, nil
}

func (c *ClientConfig) configure() (clientv3.Config, error) {
	isHTTPS := func(endpoint string) bool { return strings.HasPrefix(endpoint, "https://") }
	config, err := connection.Configure(c.Endpoints, connection.Identity{
		Folder: c.Credentials, Secret: secret.Access(c.SecretFile), User: c.Username, Password: c.Password,
		TLS: connection.TLS{Enabled: slices.ContainsFunc(c.Endpoints, isHTTPS), CAFile: c.CAFile, CertFile: c.CertFile, KeyFile: c.KeyFile},
	})
	if err != nil {
		return config, fmt.Errorf("slots: %w", err)
	}
	return config, nil
}

// TLS returns nil if no setting asks for TLS. CAFile alone verifies the server;
// CertFile alone identifies the client.
func (c *ClientConfig) TLS() (*tls.Config, error) {
	config, err := c.configure()
	return config.TLS, err
}

// lateLogin is the gRPC interceptor for ClientConfig.LogsInLater. etcd's client logs in when it is created, and again whenever the
// store says that a request lacks a token. lateLogin skips the first login. Until a real one has succeeded, it answers all other
// requests itself with that error, which makes the client log in. It cannot leave that answer to the store, which might accept a
// request without a token as one of the user in the client's certificate.
//
// isOpen is set once the client has been created, and isDone once it has logged in.
type lateLogin struct{ isOpen, isDone atomic.Bool }

func (l *lateLogin) intercept(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	switch {
	case !l.isOpen.Load():
		return nil
	case l.isDone.Load():
		return invoke(ctx, method, req, reply, conn, opts...)
	case method != pb.Auth_Authenticate_FullMethodName:
		return rpctypes.ErrGRPCUserEmpty
	}
	err := invoke(ctx, method, req, reply, conn, opts...)
	if err == nil || storeerr.Is(err, rpctypes.ErrAuthNotEnabled) {
		l.isDone.Store(true)
	}
	return err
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
	why = strings.TrimPrefix(strings.TrimPrefix(why, "transport: "), "Error while dialing: ")
	return fmt.Errorf("%w: %s", context.DeadlineExceeded, why)
}
