// Package connection turns endpoints and an identity into a client of coordd or etcd. All programs of coordd connect
// through it, so all their clients behave alike:
//
//   - They send their requests to one member, which they choose at random, and again each minute. Once they write, they
//     prefer coordd's leader, if it is among their endpoints.
//   - They leave a member that has stopped answering, and one that still waits for its cluster.
//   - No degraded member stops a login.
//   - They are back within 10 s after an outage of any length.
//   - With a credentials directory or the secret, they send nothing without TLS.
//
// Most programs need only [Open]. To change a setting of etcd's client, call [Configure] and then [New].
package connection

import (
	"context"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/hedging"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	pingInterval = 10 * time.Second // the shortest that gRPC allows
	pingTimeout  = 3 * time.Second

	// connectTimeout is gRPC's default. It leaves time to ask a second DNS server.
	connectTimeout = 20 * time.Second
	// maxReconnectDelay replaces gRPC's two minutes. If the network drops packets, it adds to the 5 s between the last SYN
	// and connectTimeout.
	maxReconnectDelay = 3 * time.Second

	// windowBytes is the flow-control window of each connection and stream, and so what a stream that nobody reads can buffer.
	// gRPC would adapt the windows instead, up to 16 MiB, for which it sends a ping after each answer on a quiet connection.
	windowBytes = 4 << 20
)

// Configure reads the files of an identity, and returns a configuration for [New]. Without endpoints, those of the
// identity's directory apply. Append to the DialOptions of the result; do not replace them.
func Configure(endpoints []string, id Identity) (clientv3.Config, error) {
	if err := id.validate(endpoints); err != nil {
		return clientv3.Config{}, err
	}
	config, err := id.readFiles()
	if err != nil {
		return clientv3.Config{}, err
	}
	if len(endpoints) > 0 {
		config.Endpoints = endpoints
	}
	if id.namesUser() {
		config.Username, config.Password, config.Token = id.User, id.Password, id.Token
	}
	if id.isProtected() {
		config.Context = context.WithValue(context.Background(), protectedKey{}, true)
	}
	config.DialKeepAliveTime, config.DialKeepAliveTimeout = pingInterval, pingTimeout
	config.Logger = zap.NewNop() // errors are returned; the default logger would print them as well
	return config, nil
}

// New returns a client for a configuration from [Configure]. With a password it logs in at once, within
// config.DialTimeout. Otherwise it connects on first use. The caller closes the client.
//
// A [grpc.WithDefaultServiceConfig] in config.DialOptions replaces the way in which the client chooses a member. Name a load
// balancing policy in it, or gRPC uses only one endpoint. By default, streams such as those of watches go to all
// members in turn.
//
// If the client cannot connect, [Diagnose] says why.
func New(config clientv3.Config) (*clientv3.Client, error) {
	delays := backoff.DefaultConfig
	delays.MaxDelay = maxReconnectDelay
	windows := []grpc.DialOption{grpc.WithStaticConnWindowSize(windowBytes), grpc.WithStaticStreamWindowSize(windowBytes)}
	config.DialOptions = slices.Concat(useBalancer(), windows, config.DialOptions, []grpc.DialOption{
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: delays, MinConnectTimeout: connectTimeout}),
		skipJoining(len(config.Endpoints)),
		reportNoUsers(),
		hedging.Logins(len(config.Endpoints)),
		markStreams(),
	})
	return clientv3.New(config)
}

// connectDelay is how long the other endpoints get to connect when one has refused a request.
const connectDelay = 250 * time.Millisecond

// skipJoining returns a dial option that gives a request to the other endpoints if a machine still waits for its cluster.
// Such a machine does nothing, so that is safe for writes too.
func skipJoining(endpoints int) grpc.DialOption {
	return grpc.WithChainUnaryInterceptor(func(
		ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		for try := 1; ; try++ {
			err := invoke(ctx, method, request, reply, conn, opts...)
			if storeerr.KindOf(err) != storeerr.Joining {
				return err
			}
			if endpoints < 2 || try == 2*endpoints || try == endpoints && !retry.Sleep(ctx, connectDelay) {
				return storeerr.Status(err).Err() // with the reason, and not as [storeerr.Repeatable] has sent it
			}
		}
	})
}
