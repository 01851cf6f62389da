package connection_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/connection"
)

// member serves puts, logins and watch streams. Its answer decides how each ends.
type member struct {
	pb.UnimplementedKVServer
	pb.UnimplementedAuthServer
	pb.UnimplementedWatchServer
	answer func(context.Context) error
	isDown atomic.Bool
}

func answering(err error) *member { return &member{answer: func(context.Context) error { return err }} }

func (m *member) Put(ctx context.Context, _ *pb.PutRequest) (*pb.PutResponse, error) {
	return &pb.PutResponse{}, m.answer(ctx)
}

func (m *member) Authenticate(ctx context.Context, _ *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return &pb.AuthenticateResponse{Token: "token"}, m.answer(ctx)
}

func (m *member) Watch(stream pb.Watch_WatchServer) error { return m.answer(stream.Context()) }

func (m *member) serve(t *testing.T, l net.Listener) {
	server := grpc.NewServer()
	pb.RegisterKVServer(server, m)
	pb.RegisterAuthServer(server, m)
	pb.RegisterWatchServer(server, m)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
}

// connect returns a client of members without sockets, which would stop the clock of a bubble.
func connect(t *testing.T, id connection.Identity, members map[string]*member, options ...grpc.DialOption) *clientv3.Client {
	t.Helper()
	var endpoints []string
	listeners := map[string]*bufconn.Listener{}
	for address, m := range members {
		endpoints, listeners[address] = append(endpoints, address), bufconn.Listen(1<<16)
		m.serve(t, listeners[address])
	}
	config, err := connection.Configure(endpoints, id)
	if err != nil {
		t.Fatal(err)
	}
	config.DialTimeout = 5 * time.Second
	config.DialOptions = append(config.DialOptions, grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		if members[address].isDown.Load() {
			return nil, syscall.ECONNREFUSED
		}
		return listeners[address].DialContext(ctx)
	}))
	config.DialOptions = append(config.DialOptions, options...)
	client, err := connection.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func TestClientIsBackSoonAfterAnOutage(t *testing.T) {
	for outage := time.Second; outage < time.Hour; outage *= 2 {
		synctest.Test(t, func(t *testing.T) {
			m := answering(nil)
			m.isDown.Store(true)
			time.AfterFunc(outage, func() { m.isDown.Store(false) })
			ctx, cancel := context.WithTimeout(t.Context(), outage+10*time.Second)
			defer cancel()
			if _, err := connect(t, connection.Identity{}, map[string]*member{"a:1": m}).Put(ctx, "k", "v"); err != nil {
				t.Errorf("10 s after an outage of %v: %v", outage, err)
			}
		})
	}
}

func TestWritesPassAMachineThatJoins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		joining := answering(status.Error(codes.Unavailable, storeerr.JoiningText))
		client := connect(t, connection.Identity{}, map[string]*member{"a:1": joining, "b:1": answering(nil)})
		for range 10 {
			if _, err := client.Put(t.Context(), "k", "v"); err != nil {
				t.Fatal(err)
			}
			synctest.Wait() // both are connected
		}
	})
}

func TestOnlyEndpointSaysWhyItWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const why = storeerr.JoiningText + ": no answer"
		joining := answering(storeerr.Repeatable(pb.KV_Put_FullMethodName, status.Error(codes.Unavailable, why)))
		_, err := connect(t, connection.Identity{}, map[string]*member{"a:1": joining}).Put(t.Context(), "k", "v")
		if status.Convert(err).Message() != why || storeerr.MayHaveApplied(err) {
			t.Errorf("the put fails with %v, want %s", err, why)
		}
	})
}

func TestWriteInDoubtIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var puts atomic.Int32
		m := &member{answer: func(context.Context) error { puts.Add(1); return rpctypes.ErrGRPCTimeout }}
		_, err := connect(t, connection.Identity{}, map[string]*member{"a:1": m, "b:1": m}).Put(t.Context(), "k", "v")
		if !errors.Is(err, rpctypes.ErrTimeout) || puts.Load() != 1 {
			t.Errorf("%d puts, and %v; want one, and its error", puts.Load(), err)
		}
	})
}

func TestLoginPassesADegradedMember(t *testing.T) {
	for name, degraded := range map[string]*member{
		"frozen":     {answer: func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }},
		"overloaded": answering(rpctypes.ErrGRPCRequestTooManyRequests),
	} {
		synctest.Test(t, func(t *testing.T) {
			client := connect(t, connection.Identity{User: "u", Password: "p"}, map[string]*member{"a:1": degraded, "b:1": answering(nil)})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for range 10 {
				synctest.Wait() // both are connected
				if _, err := client.Authenticate(ctx, "u", "p"); err != nil {
					t.Fatalf("beside a member that is %s: %v", name, err)
				}
			}
		})
	}
}

func TestOpenWaitsForALeaderButNotForAnotherPassword(t *testing.T) {
	var logins atomic.Int32
	m := &member{answer: func(context.Context) error {
		if logins.Add(1) == 1 {
			return rpctypes.ErrGRPCNoLeader
		}
		return rpctypes.ErrGRPCAuthFailed
	}}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m.serve(t, l)
	_, err = connection.Open(t.Context(), []string{l.Addr().String()}, connection.Identity{User: "u", Password: "wrong"})
	if !errors.Is(err, rpctypes.ErrAuthFailed) || logins.Load() != 2 {
		t.Errorf("%d logins, and %v; want two, and the refusal", logins.Load(), err)
	}
}

func TestContradictionsAreRefused(t *testing.T) {
	secret := func(bool) (*tls.Config, error) { return new(tls.Config), nil }
	for _, c := range []struct {
		endpoint string
		id       connection.Identity
		want     error
	}{
		{"http://b:1", connection.Identity{Folder: "f"}, connection.ErrNeedsTLS},
		{"http://b:1", connection.Identity{Secret: secret}, connection.ErrNeedsTLS},
		{"b:1", connection.Identity{Folder: "f", Secret: secret}, connection.ErrConflict},
		{"b:1", connection.Identity{Folder: "f", TLS: connection.TLS{InsecureSkipVerify: true}}, connection.ErrConflict},
		{"b:1", connection.Identity{Secret: secret, TLS: connection.TLS{CAFile: "ca"}}, connection.ErrConflict},
		{"b:1", connection.Identity{TLS: connection.TLS{KeyFile: "key"}}, connection.ErrNeedsKeyPair},
		{"b:1", connection.Identity{Password: "p"}, connection.ErrNeedsUser},
	} {
		if _, err := connection.Configure([]string{"https://a:1", c.endpoint}, c.id); !errors.Is(err, c.want) {
			t.Errorf("%+v at %s: %v, want %v", c.id, c.endpoint, err, c.want)
		}
	}
}

func TestNamedUserDoesNotBecomeRootByTheSecret(t *testing.T) {
	for _, c := range []struct {
		id   connection.Identity
		want bool
	}{{connection.Identity{}, true}, {connection.Identity{User: "u", Password: "p"}, false}, {connection.Identity{Token: "t"}, false}} {
		var isRoot bool
		c.id.Secret = func(asRoot bool) (*tls.Config, error) { isRoot = asRoot; return new(tls.Config), nil }
		if _, err := connection.Configure([]string{"a:1"}, c.id); err != nil || isRoot != c.want {
			t.Errorf("%+v is root: %t, %v; want %t", c.id, isRoot, err, c.want)
		}
	}
}

// TestSimultaneousLoginsShareOne: after an outage, each stream of a client logs in.
func TestSimultaneousLoginsShareOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logins atomic.Int64
		slow := func(context.Context) error {
			logins.Add(1)
			time.Sleep(100 * time.Millisecond)
			return nil
		}
		a, b := &member{answer: slow}, &member{answer: slow}
		a.isDown.Store(true)
		b.isDown.Store(true)
		client := connect(t, connection.Identity{}, map[string]*member{"127.0.0.1:1": a, "127.0.0.1:2": b})
		var calls sync.WaitGroup
		for _, user := range []string{"ann", "ann", "ann", "ann", "ann", "bob"} {
			calls.Go(func() {
				if answer, err := client.Authenticate(t.Context(), user, "password"); err != nil || answer.Token == "" {
					t.Errorf("the login of %s returns %v, %v", user, answer, err)
				}
			})
		}
		time.Sleep(time.Minute)
		a.isDown.Store(false)
		calls.Wait()
		time.Sleep(time.Second) // for a copy that was canceled
		if n := logins.Load(); n < 2 || n > 4 {
			t.Errorf("the member has got %d logins, want one for each user, and at most one copy of it", n)
		}
	})
}
