package rpc

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/transport/clientconn"
	"github.com/coordd/coordd/proto/coordv1"
)

// fromHost returns the context of a call on a new connection from a host.
func fromHost(ctx context.Context, ip string) context.Context {
	return peer.NewContext(ctx, &peer.Peer{Addr: &clientconn.Address{HostID: clientconn.HostID(ip)}})
}

func TestClientID(t *testing.T) {
	open := newHarness(t, nil)
	if got := open.server.ClientID(fromHost(apitest.Incoming("", "token", "x"), "10.0.0.1")); got != "10.0.0.1/32" {
		t.Errorf("without users, a call counts for %q, want its host", got)
	}
	r := newAuthHarness(t, func(c *Config) { c.ClientCertAuth = true })
	r.WithAlice(t)
	in, err := r.Client.Authenticate(t.Context(), "alice", "a")
	if err != nil {
		t.Fatal(err)
	}
	token := in.Token
	forwarded := metadata.NewIncomingContext(peer.NewContext(t.Context(), &peer.Peer{}), metadata.Pairs("x-forwarded-for", "8.8.8.8, 2001:db8::7"))
	for name, c := range map[string]struct {
		ctx  context.Context
		want string
	}{
		"a valid token":                {fromHost(apitest.Incoming("", "token", token), "10.0.0.1"), "user alice"},
		"the token from another host":  {fromHost(apitest.Incoming("", "token", token), "10.0.0.2"), "user alice"},
		"a certificate":                {apitest.Incoming("bob"), "user bob"},
		"an invalid token":             {fromHost(apitest.Incoming("", "token", "x"), "10.0.0.1"), "10.0.0.1/32"},
		"no user":                      {fromHost(apitest.Incoming(""), "2001:db8::1"), "2001:db8::/64"},
		"no user, through the gateway": {forwarded, "2001:db8::/64"},
		"a local socket":               {t.Context(), ""},
	} {
		if got := r.server.ClientID(c.ctx); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// TestCallsOfOneUser checks that the limit applies to each user separately. Without users, each host counts as one.
func TestCallsOfOneUser(t *testing.T) {
	r := newHarness(t, func(c *Config) { c.Limits.Calls.PerClient = 2 })
	call := func(ip string, req proto.Message, during func()) error {
		c := &unaryCall{server: r.server, method: &method{name: "/etcdserverpb.Some/Method"}, request: req}
		_, err := c.respond(fromHost(t.Context(), ip), func(context.Context, any) (any, error) {
			during()
			return &pb.RangeResponse{}, nil
		})
		return err
	}
	nothing := func() {}
	lock := &pb.LeaseGrantRequest{}
	err := call("10.0.0.1", lock, func() {
		err := call("10.0.0.1", lock, func() {
			if err := call("10.0.0.1", lock, nothing); !errors.Is(err, rpctypes.ErrGRPCRequestTooManyRequests) {
				t.Errorf("a third call of a host returned %v, with a limit of 2", err)
			}
			if err := call("10.0.0.2", lock, nothing); err != nil {
				t.Errorf("a call of another host failed: %v", err)
			}
			if err := call("10.0.0.1", &pb.RangeRequest{}, nothing); err != nil {
				t.Errorf("a read of keys counted toward the limit: %v", err)
			}
		})
		if err != nil {
			t.Errorf("the second call failed: %v", err)
		}
	})
	if err != nil {
		t.Errorf("the first call failed: %v", err)
	}
	for i, want := range []bool{true, true, false} {
		if r.server.Limits.Calls.Acquire("10.0.0.1/32", 1) != want {
			t.Errorf("with %d calls in flight, Take returned %t", i, !want)
		}
	}
}

// TestLeasesCountForTheirUser checks that leases count for the user, whether a client grants them or a lock needs them,
// and that those that have ended do not count.
func TestLeasesCountForTheirUser(t *testing.T) {
	r := newAuthHarness(t, func(c *Config) { c.Limits.Leases.PerClient = 2 })
	r.WithAlice(t)
	in, err := r.Client.Authenticate(t.Context(), "alice", "a")
	if err != nil {
		t.Fatal(err)
	}
	alice := metadata.AppendToOutgoingContext(t.Context(), rpctypes.TokenFieldNameGRPC, in.Token)
	leases := pb.NewLeaseClient(r.Conn)
	grant := func() (*pb.LeaseGrantResponse, error) {
		return leases.LeaseGrant(alice, &pb.LeaseGrantRequest{TTL: 60})
	}
	first, err := grant()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := grant(); err != nil {
		t.Fatal(err)
	}
	if _, err := grant(); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a third lease returned %v, with a limit of 2", err)
	}
	if err := r.Acquire(t, alice, &coordv1.LockRequest{Name: "l"}).Ended(); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a lock, which needs a lease, returned %v", err)
	}
	if _, err := leases.LeaseRevoke(alice, &pb.LeaseRevokeRequest{ID: first.ID}); err != nil {
		t.Fatal(err)
	}
	if _, err := grant(); err != nil {
		t.Errorf("after one lease has ended, the next returned %v", err)
	}
}
