package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/recipes/credentials"
	"github.com/coordd/coordd/recipes/retry"
)

// localEndpoint is where a coordd without settings listens.
const localEndpoint = "127.0.0.1:2379"

// Connect returns a client for the folder dir, which `coordctl credentials new` has made. It waits until it has logged
// in, or ctx ends; after that, ctx has no effect. If it must wait, it logs why with [log/slog.Default]. A wrong password
// or CA is an error. The caller closes the client.
//
// If dir is "", the environment variable COORDD_CREDENTIALS names the folder. Without that variable, the client is for
// a store without users at 127.0.0.1:2379.
//
// The client follows a renewed password and CA. For other settings, begin with [credentials.Folder.Config].
func Connect(ctx context.Context, dir string) (*clientv3.Client, error) {
	config := clientv3.Config{Endpoints: []string{localEndpoint}}
	if dir = cmp.Or(dir, os.Getenv(credentials.Variable)); dir != "" {
		folder, err := credentials.Read(dir)
		if err != nil {
			return nil, err
		}
		config = folder.Config()
	}
	first := &firstLogin{ctx: ctx}
	config.DialKeepAliveTime, config.DialKeepAliveTimeout = 10*time.Second, 3*time.Second
	config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(first.intercept), HedgeLogins(config.Endpoints), ReconnectSoon())
	config.Logger = zap.NewNop() // errors are returned
	client, err := clientv3.New(config)
	if err != nil {
		return nil, fmt.Errorf("recipes: log in as %s at %s: %w", config.Username, strings.Join(config.Endpoints, ","), err)
	}
	first.ctx = nil
	return client, nil
}

// ReconnectSoon is a dial option with which a client is back within 10 s after an outage. By default, gRPC pauses for up
// to two minutes between its attempts to connect.
func ReconnectSoon() grpc.DialOption {
	pauses := backoff.DefaultConfig
	pauses.MaxDelay = 5 * time.Second
	return grpc.WithConnectParams(grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: 20 * time.Second}) // gRPC's default
}

// firstLogin gives a context to the login in clientv3.New. Config.Context would end the client too.
type firstLogin struct {
	ctx context.Context // nil after the login, and before the client has other callers
}

func (l *firstLogin) intercept(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if l.ctx == nil {
		return invoke(ctx, method, request, reply, conn, opts...)
	}
	// The first try fails if no member can be reached, and so tells why.
	err := invoke(l.ctx, method, request, reply, conn, append(slices.Clip(opts), grpc.WaitForReady(false))...)
	if isUntrusted(err) {
		return errors.New(status.Convert(err).Message()) // without the code, so that nobody retries
	}
	if IsOutage(rpctypes.Error(err)) && l.ctx.Err() == nil {
		logOutage(err)
	}
	for IsOutage(rpctypes.Error(err)) && retry.Sleep(l.ctx, restartDelay) {
		err = invoke(l.ctx, method, request, reply, conn, opts...)
	}
	if err != nil && l.ctx.Err() != nil { // gRPC's text says why there is no connection
		return fmt.Errorf("%w: %s", l.ctx.Err(), status.Convert(err).Message())
	}
	return err
}

// isUntrusted reports whether a call has failed with a tls.CertificateVerificationError. gRPC keeps only its text.
func isUntrusted(err error) bool {
	return strings.Contains(status.Convert(err).Message(), "tls: failed to verify certificate")
}
