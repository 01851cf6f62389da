package rpc

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/internal/cluster/raftnode"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/backend"
)

// serviceMethods lists all calls of etcd's API, by full name.
func serviceMethods() (methods []protoreflect.MethodDescriptor) {
	services := pb.File_rpc_proto.Services()
	for i := range services.Len() {
		for j := range services.Get(i).Methods().Len() {
			methods = append(methods, services.Get(i).Methods().Get(j))
		}
	}
	return methods
}

// TestEveryCallNeedsAUser checks that every call of etcd's API requires a user, including calls that later versions
// add.
func TestEveryCallNeedsAUser(t *testing.T) {
	r := newAuthHarness(t, nil)
	open := map[string]bool{"Auth/AuthStatus": true, "Auth/Authenticate": true}
	requests := map[string]proto.Message{
		"KV/Range":               &pb.RangeRequest{Key: []byte("a"), Serializable: true},
		"KV/RangeStream":         &pb.RangeRequest{Key: []byte("a"), Serializable: true},
		"KV/Put":                 &pb.PutRequest{Key: []byte("a")},
		"KV/DeleteRange":         &pb.DeleteRangeRequest{Key: []byte("a")},
		"KV/Txn":                 &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("a")}}},
		"Lease/LeaseTimeToLive":  &pb.LeaseTimeToLiveRequest{ID: 1},
		"Auth/UserGet":           &pb.AuthUserGetRequest{Name: "root"},
		"Cluster/MemberPromote":  &pb.MemberPromoteRequest{ID: 1},
		"Maintenance/MoveLeader": &pb.MoveLeaderRequest{TargetID: 1},
	}
	methods := serviceMethods()
	if len(methods) < 40 {
		t.Fatalf("only %d methods were found", len(methods))
	}
	for _, m := range methods {
		name := string(m.Parent().Name()) + "/" + string(m.Name())
		request, ok := requests[name]
		if !ok {
			request = newMessage(t, m.Input())
		}
		if m.FullName() == "etcdserverpb.Watch.Watch" || open[name] {
			continue
		}
		if err := r.call(t.Context(), m, request, newMessage(t, m.Output())); !errors.Is(rpctypes.Error(err), rpctypes.ErrUserEmpty) {
			t.Errorf("%s without a user: %v, want %v", name, err, rpctypes.ErrUserEmpty)
		}
	}
	s := r.Watch(t)
	s.Create(&pb.WatchCreateRequest{Key: []byte("a")})
	if got := s.Next(); !got.Created || !got.Canceled || got.WatchId != -1 || got.CancelReason != rpctypes.ErrGRPCUserEmpty.Error() {
		t.Errorf("a watch without a user: %v", got)
	}
}

func newMessage(t *testing.T, d protoreflect.MessageDescriptor) proto.Message {
	t.Helper()
	kind, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		t.Fatal(err)
	}
	return kind.New().Interface()
}

// call makes a call of any kind. For a stream, it sends and receives one message.
func (r *harness) call(ctx context.Context, m protoreflect.MethodDescriptor, request, response proto.Message) error {
	path := "/" + string(m.Parent().FullName()) + "/" + string(m.Name())
	if !m.IsStreamingServer() {
		return r.Conn.Invoke(ctx, path, request, response)
	}
	stream, err := r.Conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: m.IsStreamingClient()}, path)
	if err != nil {
		return err
	}
	if err := stream.SendMsg(request); err != nil {
		return err
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	return stream.RecvMsg(response)
}

func TestPasswordsAreStoredHashed(t *testing.T) {
	r := newAuthHarness(t, nil)
	hash, err := r.Store.Auth().PasswordHash("root")
	if err != nil {
		t.Fatal(err)
	}
	if cost, err := bcrypt.Cost(hash); err != nil || cost != bcrypt.MinCost {
		t.Errorf("the stored hash %q has cost %d, %v", hash, cost, err)
	}
	ctx := r.Login(t, "root", "r")
	if _, err := r.Client.UserChangePassword(ctx, "root", "new"); err != nil {
		t.Fatal(err)
	}
	// r.client would retry for seconds.
	if _, err := pb.NewKVClient(r.Conn).Range(ctx, &pb.RangeRequest{Key: []byte("a")}); !errors.Is(rpctypes.Error(err), rpctypes.ErrInvalidAuthToken) {
		t.Errorf("a read with a token of the old password returned %v", err)
	}
	if _, err := r.Client.Authenticate(t.Context(), "root", "r"); !errors.Is(err, rpctypes.ErrAuthFailed) {
		t.Errorf("Authenticate with the old password returned %v", err)
	}
	r.Login(t, "root", "new")
}

func TestIdentify(t *testing.T) {
	r := newAuthHarness(t, func(c *Config) { c.ClientCertAuth = true })
	r.WithAlice(t)
	answer, err := r.Client.Authenticate(t.Context(), "root", "r")
	if err != nil {
		t.Fatal(err)
	}
	revision := r.Store.Auth().Revision()
	root, alice, nobody := auth.Identity{User: "root", Revision: revision}, auth.Identity{User: "alice", Revision: revision}, auth.Identity{}
	for _, c := range []struct {
		name string
		ctx  context.Context
		want auth.Identity
		err  error
	}{
		{"no identity", apitest.Incoming(""), nobody, nil},
		{"token", apitest.Incoming("", "token", answer.Token), root, nil},
		{"token of a gateway", apitest.Incoming("", "authorization", answer.Token, "grpcgateway-accept", "*/*"), root, nil},
		{"bearer token", apitest.Incoming("", "authorization", "Bearer "+answer.Token), root, nil},
		{"wrong token", apitest.Incoming("", "token", strings.Repeat("A", len(answer.Token))), nobody, auth.ErrInvalidToken},
		{"empty token", apitest.Incoming("", "token", ""), nobody, auth.ErrInvalidToken},
		{"certificate", apitest.Incoming("alice"), alice, nil},
		{"certificate of an unknown user", apitest.Incoming("bob"), auth.Identity{User: "bob", Revision: revision}, nil},
		{"certificate of a gateway", apitest.Incoming("alice", "grpcgateway-accept", "*/*"), nobody, nil},
		{"token before certificate", apitest.Incoming("alice", "token", answer.Token), root, nil},
		{"wrong token before certificate", apitest.Incoming("alice", "token", "x"), nobody, auth.ErrInvalidToken},
	} {
		if got, _, err := r.server.identify(c.ctx); got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: %v, %v; want %v, %v", c.name, got, err, c.want, c.err)
		}
	}
	r.server.ClientCertAuth = false
	if got, _, err := r.server.identify(apitest.Incoming("alice")); got != nobody || err != nil {
		t.Errorf("without ClientCertAuth, a certificate identifies %v, %v", got, err)
	}
}

// TestReadFailsAfterRevocation checks that a read fails if its caller loses the permission during the
// read: the data may be newer than the permission.
func TestReadFailsAfterRevocation(t *testing.T) {
	r := newAuthHarness(t, nil)
	root, alice := r.WithAlice(t)
	md, _ := metadata.FromOutgoingContext(alice)
	inside := metadata.NewIncomingContext(t.Context(), md)
	for _, c := range []struct {
		name   string
		change func() error
		want   error
	}{
		{"another role", func() error { _, err := r.Client.RoleAdd(root, "other"); return err }, nil},
		{"alice's role", func() error { _, err := r.Client.UserRevokeRole(root, "alice", "role"); return err }, auth.ErrDenied},
	} {
		if err := r.server.Read(inside, &pb.RangeRequest{Key: []byte("mine/a")}, true, c.change); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}
}

// TestLogIn checks that a caller with a password keeps the identity until the password changes.
func TestLogIn(t *testing.T) {
	r := newAuthHarness(t, nil)
	root, _ := r.WithAlice(t)
	if _, err := r.server.LogIn(t.Context(), "alice", "wrong"); !errors.Is(err, rpctypes.ErrGRPCAuthFailed) {
		t.Errorf("LogIn with a wrong password returned %v", err)
	}
	ctx, err := r.server.LogIn(t.Context(), "alice", "a")
	if err != nil {
		t.Fatal(err)
	}
	if user, err := r.server.User(ctx); user != "alice" || err != nil {
		t.Errorf("user %q, %v; want alice", user, err)
	}
	if _, err := r.Client.UserChangePassword(root, "alice", "new"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.server.User(ctx); status.Code(err) != codes.Unavailable {
		t.Errorf("after a password change, User returned %v, want Unavailable", err)
	}
	if _, err := r.Client.AuthDisable(root); err != nil {
		t.Fatal(err)
	}
	if _, err := r.server.LogIn(t.Context(), "alice", "wrong"); err != nil {
		t.Errorf("LogIn failed while users are disabled: %v", err)
	}
}

// TestPasswordsTakeTurns checks that password guesses from one host do not delay logins from another, and that guesses for
// one user do not delay other users.
func TestPasswordsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPasswords(bcrypt.MinCost, time.Minute)
		p.permits = make(chan struct{}, 1)
		p.permits <- struct{}{}
		var order []string // owned by the goroutine that has the turn
		var done sync.WaitGroup
		login := func(host, user string) {
			done.Go(func() {
				err := p.withPermit(from(host), user, func() (time.Duration, error) {
					order = append(order, host+" "+user)
					return 0, nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		for i := range maxPasswordsOfHost - 1 {
			login("198.51.100.1", fmt.Sprint("user", i%4))
			synctest.Wait()
		}
		login("198.51.100.1", "alice")
		synctest.Wait()
		if _, err := p.Hash(from("198.51.100.1"), "one too many"); !errors.Is(err, raftnode.ErrTooManyRequests) {
			t.Errorf("a password above the host's limit returned %v", err)
		}
		login("203.0.113.1", "bob")
		synctest.Wait()
		<-p.permits
		done.Wait()
		if at := slices.Index(order, "203.0.113.1 bob"); at != 1 {
			t.Errorf("the other host's turn came after %d guesses, want 1", at)
		}
		if at := slices.Index(order, "198.51.100.1 alice"); at > 6 {
			t.Errorf("the turn of a user without guesses came after %d others", at)
		}
		if p.waiting != 0 || len(p.queues) != 0 {
			t.Errorf("%d requests in %d lines still wait", p.waiting, len(p.queues))
		}
	})
}

func TestPasswordsWaitForALimitedTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPasswords(bcrypt.MinCost, time.Minute)
		for range cap(p.permits) {
			p.permits <- struct{}{}
		}
		if _, err := p.Hash(from("198.51.100.1"), "x"); !errors.Is(err, raftnode.ErrTimeout) {
			t.Errorf("hash without a free turn returned %v, want a timeout", err)
		}
		if p.waiting != 0 || len(p.queues) != 0 {
			t.Errorf("%d requests in %d lines still wait", p.waiting, len(p.queues))
		}
	})
}

// from returns the context of a call that comes from a host through the gateway.
func from(host string) context.Context {
	ctx := metadata.NewIncomingContext(context.Background(), metadata.Pairs("x-forwarded-for", host))
	return peer.NewContext(ctx, &peer.Peer{Addr: &net.UnixAddr{}})
}

// TestCorrectPasswordIsRemembered checks that a correct password is hashed once, until the user gets a new password.
func TestCorrectPasswordIsRemembered(t *testing.T) {
	r := newAuthHarness(t, nil)
	root := r.Login(t, "root", "r")
	p := r.server.Passwords
	before := r.Store.Auth()
	if _, err := r.Client.UserChangePassword(root, "root", "new"); err != nil {
		t.Fatal(err)
	}
	p.timeout = 0
	for range cap(p.permits) {
		p.permits <- struct{}{}
	}
	if err := p.Check(t.Context(), before, "root", "r"); err != nil {
		t.Errorf("a correct password was not remembered: %v", err)
	}
	for _, password := range []string{"r", "new", ""} {
		if err := p.Check(t.Context(), r.Store.Auth(), "root", password); !errors.Is(err, raftnode.ErrTimeout) {
			t.Errorf("password %q with the new hash: %v, want it to wait for a turn", password, err)
		}
	}
	if err := p.Check(t.Context(), before, "root", "new"); !errors.Is(err, raftnode.ErrTimeout) {
		t.Errorf("another password: %v, want it to wait for a turn", err)
	}
}

// TestFailedLoginsTakeEqualTime guesses twice for each of several names at once, with one turn for all hashes.
func TestFailedLoginsTakeEqualTime(t *testing.T) {
	hashed := func(cost int) string {
		return base64.StdEncoding.EncodeToString(must.Get(bcrypt.GenerateFromPassword([]byte("right"), cost)))
	}
	table := newAuthHarness(t, nil).Store.Auth()
	for _, add := range []*pb.AuthUserAddRequest{
		{Name: "cheap", HashedPassword: hashed(bcrypt.MinCost)}, {Name: "costly", HashedPassword: hashed(bcrypt.MinCost + 2)},
		{Name: "no hash"}, {Name: "no password", Options: &authpb.UserAddOptions{NoPassword: true}},
	} {
		var err error
		if table, _, err = table.Apply(add, nil, func(backend.Bucket, []byte, []byte) {}); err != nil {
			t.Fatal(err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		p := newPasswords(bcrypt.MinCost, time.Minute)
		p.permits, p.delay.cheapest = make(chan struct{}, 1), func() time.Duration { return time.Millisecond }
		const each = 6 * time.Millisecond
		began := time.Now()
		var names sync.WaitGroup
		for _, name := range []string{"cheap", "costly", "no hash", "no password", "unknown", "also unknown"} {
			names.Go(func() {
				var guesses sync.WaitGroup
				for range 2 {
					guesses.Go(func() {
						if p.Check(t.Context(), table, name, "wrong") == nil {
							t.Errorf("%s has logged in", name)
						}
					})
				}
				if guesses.Wait(); time.Since(began) != 2*each {
					t.Errorf("two guesses for %s took %v, want %v", name, time.Since(began), 2*each)
				}
			})
		}
		synctest.Wait()
		if err := p.Check(t.Context(), table, "root", "r"); err != nil || time.Since(began) > 0 {
			t.Errorf("a correct login beside the guesses took %v: %v", time.Since(began), err)
		}
		names.Wait()

		p.delay.after(time.Hour, table, began)
		if got := p.delay.after(0, table, began.Add(slowestKept)); got != maxSlowest {
			t.Errorf("after a stall, a failure takes %v, want %v", got, maxSlowest)
		}
		if got := p.delay.after(0, table, began.Add(2*slowestKept)); got != each {
			t.Errorf("long after a stall, a failure takes %v, want %v", got, each)
		}
	})
}

// TestUnknownUserCostsAHash checks that the comparison for an unknown user does real work.
func TestUnknownUserCostsAHash(t *testing.T) {
	if err := bcrypt.CompareHashAndPassword(dummyHash, nil); !errors.Is(err, bcrypt.ErrMismatchedHashAndPassword) {
		t.Errorf("a comparison with the hash %q returned %v, want a mismatch", dummyHash, err)
	}
}

// TestWrongNameLooksLikeWrongPassword checks that a wrong name and a wrong password are handled alike: both wait for a
// turn, and get the same answer.
func TestWrongNameLooksLikeWrongPassword(t *testing.T) {
	r := newAuthHarness(t, nil)
	table := r.Store.Auth()
	p := newPasswords(bcrypt.MinCost, 0)
	guesses := map[string][2]string{"wrong password": {"root", "x"}, "wrong name": {"nobody", "r"}, "no name": {"", ""}}
	for range cap(p.permits) {
		p.permits <- struct{}{}
	}
	for name, guess := range guesses {
		if err := p.Check(t.Context(), table, guess[0], guess[1]); !errors.Is(err, raftnode.ErrTimeout) {
			t.Errorf("%s, without a free turn: %v, want a timeout", name, err)
		}
	}
	for range cap(p.permits) {
		<-p.permits
	}
	p.timeout = time.Minute
	for name, guess := range guesses {
		if err := p.Check(t.Context(), table, guess[0], guess[1]); !errors.Is(err, auth.ErrWrongPassword) {
			t.Errorf("%s: %v, want ErrWrongPassword", name, err)
		}
	}
	if err := p.Check(t.Context(), table, "root", "r"); err != nil {
		t.Errorf("the correct password was refused: %v", err)
	}
}
