package recipes

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/recipes/credentials"
)

// Connect returns a client for the folder dir, which `coordctl credentials new` has made. It waits until it has logged
// in, or ctx ends; after that, ctx has no effect. The caller closes the client.
//
// The client follows a renewed password and CA. For other settings, begin with [credentials.Folder.Config].
func Connect(ctx context.Context, dir string) (*clientv3.Client, error) {
	folder, err := credentials.Read(dir)
	if err != nil {
		return nil, err
	}
	config, first := folder.Config(), &firstLogin{ctx: ctx}
	config.DialKeepAliveTime, config.DialKeepAliveTimeout = 10*time.Second, 3*time.Second
	config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(first.intercept), HedgeLogins(config.Endpoints))
	config.Logger = zap.NewNop() // errors are returned
	client, err := clientv3.New(config)
	if err != nil {
		return nil, fmt.Errorf("recipes: log in as %s at %s: %w", folder.User, strings.Join(folder.Endpoints, ","), err)
	}
	first.ctx = nil
	return client, nil
}

// firstLogin gives a context to the login in clientv3.New. Config.Context would end the client too.
type firstLogin struct {
	ctx context.Context // nil after the login, and before the client has other callers
}

func (l *firstLogin) intercept(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if l.ctx == nil {
		return invoke(ctx, method, request, reply, conn, opts...)
	}
	err := invoke(l.ctx, method, request, reply, conn, opts...)
	if err != nil && l.ctx.Err() != nil { // gRPC's text says why there is no connection
		return fmt.Errorf("%w: %s", l.ctx.Err(), status.Convert(err).Message())
	}
	return err
}
