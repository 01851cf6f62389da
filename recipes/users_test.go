package recipes

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/recipes/retry"
)

// withUsers enables authentication in the store, unless it has users already, and returns a client with a password.
func (f *fixture) withUsers(opts ...grpc.DialOption) *clientv3.Client {
	f.Helper()
	if endpoint := f.client.Endpoints()[0]; cluster.Config(endpoint).Username != "" {
		return dial(f, endpoint, opts...)
	}
	ctx := f.Context()
	_, err := f.client.UserAdd(ctx, "root", "secret")
	if err == nil {
		_, err = f.client.UserGrantRole(ctx, "root", "root")
	}
	if err == nil {
		_, err = f.client.AuthEnable(ctx)
	}
	if err != nil {
		f.Fatal(err)
	}
	c, err := clientv3.New(clientv3.Config{
		Endpoints: f.client.Endpoints(), Username: "root", Password: "secret", DialOptions: opts,
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { c.Close() })
	return c
}

// A login costs the store a password hash, tens of milliseconds of a core. So a session that only renews does not log
// in.
func TestIdleSessionDoesNotLogIn(t *testing.T) {
	t.Parallel()
	onEachOwnStore(t, func(f *fixture) {
		var logins atomic.Int64
		c := f.withUsers(grpc.WithChainUnaryInterceptor(
			func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
				if strings.HasSuffix(method, "/Authenticate") {
					logins.Add(1)
				}
				return invoke(ctx, method, req, reply, cc, opts...)
			}))
		s := openSession(f.T, c, 6)
		f.lock(f.mutex(s, "one"))
		f.awaitRenewals(s, 1) // each stream is open then
		before := logins.Load()
		f.awaitRenewals(s, 2)
		if n := logins.Load() - before; n > 0 {
			f.Errorf("%d logins during two renewals", n)
		}
	})
}

// awaitRenewals returns when the session was renewed n times.
func (f *fixture) awaitRenewals(s *Session, n int) {
	f.Helper()
	for range n {
		before := s.deadline.Load()
		for s.deadline.Load() == before {
			if !retry.Sleep(s.Context(), s.ttl/60) {
				f.Fatal(s.Valid())
			}
		}
	}
}
