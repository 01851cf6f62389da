package connection

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// localEndpoint is where a coordd without settings listens.
	localEndpoint = "127.0.0.1:2379"
	loginDelay    = 500 * time.Millisecond // between two tries of the first login
)

// Open returns a client for an identity. Without endpoints, those of the identity's directory apply, or else 127.0.0.1:2379.
// The caller closes the client.
//
// With a password, Open waits until it has logged in, or ctx ends; after that, ctx has no effect. If it must wait, it
// logs why with [slog.Default]. A wrong password or CA is an error.
func Open(ctx context.Context, endpoints []string, id Identity) (*clientv3.Client, error) {
	config, err := Configure(endpoints, id)
	if err != nil {
		return nil, err
	}
	if len(config.Endpoints) == 0 {
		config.Endpoints = []string{localEndpoint}
	}
	first := &firstLogin{ctx: ctx}
	config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(first.intercept), addDiagnosis(config))
	client, err := New(config)
	if err != nil {
		return nil, fmt.Errorf("connection: log in as %s at %s: %w", config.Username, strings.Join(config.Endpoints, ","), err)
	}
	first.ctx = nil
	return client, nil
}

// firstLogin gives a context to the login in New. Config.Context would end the client too.
type firstLogin struct {
	ctx context.Context // nil after the login, and before the client has other callers
}

func (l *firstLogin) intercept(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if l.ctx == nil {
		return invoke(ctx, method, request, reply, conn, opts...)
	}
	opts = append(slices.Clip(opts), grpc.WaitForReady(false)) // a try then tells why no member can be reached
	return logIn(l.ctx, func() error { return invoke(l.ctx, method, request, reply, conn, opts...) })
}

// logIn calls try until the store answers. Its own errors have no gRPC code, so that etcd's client does not retry them.
func logIn(ctx context.Context, try func() error) error {
	for isFirst := true; ; isFirst = false {
		err := try()
		why := storeerr.Status(err).Message()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("%w: %s", ctx.Err(), why)
		case strings.Contains(why, "tls: failed to verify certificate"): // gRPC keeps only the text of that error
			return errors.New(why)
		case !storeerr.IsTransient(err):
			return err
		case isFirst:
			slog.Warn("connection: the store does not answer", "error", err)
		}
		if !retry.Sleep(ctx, loginDelay) {
			return fmt.Errorf("%w: %s", ctx.Err(), why)
		}
	}
}
