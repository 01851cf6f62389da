package coordd

import (
	"context"
	"crypto/tls"
	"errors"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/coordd/secret"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
)

// certifiedStore is a member with a secret and users. The user app has the password p, and may use the key k.
type certifiedStore struct {
	*Server
	t          *testing.T
	line, file string // of the secret
	peerURLs   []string
	root       *clientv3.Client
}

func startCertifiedStore(t *testing.T) *certifiedStore {
	t.Helper()
	s := &certifiedStore{t: t, line: secret.New()}
	cfg := withSecret(t, machine(t, "a"), s.line)
	s.Server, _ = serveUntilCleanup(t, cfg)
	s.file, s.peerURLs, s.root = cfg.SecretFile, cfg.ListenPeerURLs, rootClient(t, s.Server, cfg.SecretFile)
	s.must(s.root.UserAdd(t.Context(), "root", "r"))
	s.must(s.root.UserGrantRole(t.Context(), "root", "root"))
	s.must(s.root.RoleAdd(t.Context(), "app"))
	s.must(s.root.RoleGrantPermission(t.Context(), "app", "k", "", clientv3.PermissionType(clientv3.PermReadWrite)))
	s.addApp()
	s.must(s.root.AuthEnable(t.Context()))
	return s
}

func (s *certifiedStore) must(_ any, err error) {
	s.t.Helper()
	check(s.t, err)
}

func (s *certifiedStore) addApp() {
	s.t.Helper()
	s.must(s.root.UserAdd(s.t.Context(), "app", "p"))
	s.must(s.root.UserGrantRole(s.t.Context(), "app", "app"))
}

func (s *certifiedStore) getLogin(user, password string) (string, error) {
	got, err := coordv1.NewUsersClient(s.root.ActiveConnection()).GetLogin(s.t.Context(), &coordv1.GetLoginRequest{User: user, Password: password})
	return got.GetLogin(), err
}

// dialAsApp connects to a machine with a new certificate.
func (s *certifiedStore) dialAsApp(to *Server) *grpc.ClientConn {
	s.t.Helper()
	login, err := s.getLogin("app", "p")
	check(s.t, err)
	return s.dialAs(to, secret.User{Name: "app", Login: login})
}

func (s *certifiedStore) dialAs(to *Server, user secret.User) *grpc.ClientConn {
	s.t.Helper()
	keyring, err := secret.Load(s.file)
	check(s.t, err)
	cert, err := keyring.UserCertificate(user)
	check(s.t, err)
	config, err := secret.ClientConfig(s.file)
	check(s.t, err)
	config.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
	return dialTLS(s.t, to.ClientURLs()[0], config)
}

// repeating repeats a call once if its connection ends, as that of a revoked certificate may at any time.
type repeating struct{ *grpc.ClientConn }

func (r repeating) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	if err := r.ClientConn.Invoke(ctx, method, request, response, options...); status.Code(err) != codes.Unavailable {
		return err
	}
	return r.ClientConn.Invoke(ctx, method, request, response, options...)
}

// wantAnswers makes a call of each kind. The first is linearizable, so the machine knows the newest users.
func wantAnswers(t *testing.T, conn *grpc.ClientConn, want error) {
	t.Helper()
	got, kv := map[string]error{}, pb.NewKVClient(repeating{conn})
	_, got["read"] = kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k")})
	_, got["serializable read"] = kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), Serializable: true})
	_, got["write"] = kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
	_, got["lease"] = pb.NewLeaseClient(repeating{conn}).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 600})
	_, got["members"] = pb.NewClusterClient(repeating{conn}).MemberList(t.Context(), &pb.MemberListRequest{})
	for call, err := range got {
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", call, err, want)
		}
	}
}

func watchK(t *testing.T, conn *grpc.ClientConn) *apitest.WatchStream {
	t.Helper()
	stream := (&apitest.Harness{Conn: conn}).Watch(t)
	stream.Create(&pb.WatchCreateRequest{Key: []byte("k")})
	if got, err := stream.Recv(); err != nil || got.GetCanceled() {
		t.Fatalf("create a watch: %v, %v", got, err)
	}
	return stream
}

func TestUserCertificateEndsWithThePassword(t *testing.T) {
	t.Parallel()
	s := startCertifiedStore(t)
	observing := withSecret(t, machine(t, "o"), s.line)
	observing.Observe, observing.DataDir = s.peerURLs, ""
	observer, _ := serveUntilCleanup(t, observing)
	for _, to := range []*Server{s.Server, observer} {
		for _, revoke := range []func(*grpc.ClientConn){
			func(*grpc.ClientConn) { s.must(s.root.UserChangePassword(t.Context(), "app", "p")) },
			func(conn *grpc.ClientConn) {
				s.must(s.root.UserDelete(t.Context(), "app"))
				wantAnswers(t, conn, rpctypes.ErrGRPCPermissionDenied)
				s.addApp()
			},
		} {
			conn := s.dialAsApp(to)
			wantAnswers(t, conn, nil)
			s.must(pb.NewKVClient(conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("k")})) // the watch begins after the write
			stream := watchK(t, conn)
			revoke(conn)
			wantAnswers(t, conn, rpctypes.ErrGRPCPermissionDenied)
			s.must(s.root.Put(t.Context(), "k", "hidden"))
			if got, err := stream.Recv(); err == nil && !got.GetCanceled() {
				t.Errorf("the watch of a revoked certificate got %v", got)
			}

			// The password still works on that connection.
			login, err := pb.NewAuthClient(repeating{conn}).Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "app", Password: "p"})
			check(t, err)
			ctx := metadata.AppendToOutgoingContext(t.Context(), rpctypes.TokenFieldNameGRPC, login.GetToken())
			s.must(pb.NewKVClient(repeating{conn}).Range(ctx, &pb.RangeRequest{Key: []byte("k")}))
		}
	}
}

func TestEndedCertificateLosesItsConnections(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	s := startCertifiedStore(t)
	before, after := s.dialAsApp(s.Server), s.dialAsApp(s.Server) // each connects at its first call
	wantAnswers(t, before, nil)
	s.must(s.root.UserChangePassword(t.Context(), "app", "p"))
	renewed := watchK(t, s.dialAsApp(s.Server))
	wantAnswers(t, after, rpctypes.ErrGRPCPermissionDenied)
	soon(t, "both connections end", func() bool { return before.GetState() != connectivity.Ready && after.GetState() != connectivity.Ready })
	s.must(s.root.Put(t.Context(), "k", ""))
	if got, err := renewed.Recv(); len(got.GetEvents()) != 1 {
		t.Errorf("the watch of the new certificate got %v, %v", got, err)
	}
}

func TestUserCertificateNeedsUsersAndAPassword(t *testing.T) {
	t.Parallel()
	s := startCertifiedStore(t)
	s.must(s.root.UserAddWithOptions(t.Context(), "bare", "", &clientv3.UserAddOptions{NoPassword: true}))
	constant, _ := s.storage.Store.Auth().Login("bare")
	wantAnswers(t, s.dialAs(s.Server, secret.User{Name: "bare", Login: constant}), rpctypes.ErrGRPCPermissionDenied)

	s.must(s.root.AuthDisable(t.Context()))
	wantAnswers(t, s.dialAsApp(s.Server), rpctypes.ErrGRPCUserEmpty)
	if s.isRevoked(secret.User{Name: "app", Login: "ended"}) {
		t.Error("connections are closed while users are off")
	}
	for user, password := range map[string]string{"bare": "", "app": "wrong"} {
		if _, err := s.getLogin(user, password); !errors.Is(err, rpctypes.ErrGRPCAuthFailed) {
			t.Errorf("the login of %s for the password %q: %v", user, password, err)
		}
	}
}

func TestUserCertificateLastsUntilItsSecretIsDeleted(t *testing.T) {
	t.Parallel()
	s, next := startCertifiedStore(t), secret.New()
	old := s.dialAsApp(s.Server)
	stream := watchK(t, old)
	wantAnswers(t, s.dialAs(s.Server, secret.User{Name: "deleted", Login: "x"}), rpctypes.ErrGRPCPermissionDenied)
	listedFor := func(conn *grpc.ClientConn) []string {
		views, err := coordv1.NewMembersClient(conn).Observe(t.Context(), &coordv1.ObserveMembersRequest{})
		check(t, err)
		view, err := views.Recv()
		check(t, err)
		return view.GetMembers()[0].GetState().GetSecret().GetOldCertificateUsers()
	}

	writeSecrets(t, s.file, next, s.line)
	soon(t, "root sees the old certificate", func() bool { return slices.Equal(listedFor(s.root.ActiveConnection()), []string{"app"}) })
	if got := listedFor(old); len(got) > 0 {
		t.Errorf("an ordinary user sees the users %q", got)
	}
	refreshed := s.dialAsApp(s.Server)
	wantAnswers(t, refreshed, nil)
	if got, err := stream.Recv(); len(got.GetEvents()) != 1 {
		t.Fatalf("the watch of the old certificate got %v, %v", got, err)
	}

	writeSecrets(t, s.file, next)
	stream.WantEnd(codes.Unavailable)
	if _, err := pb.NewKVClient(old).Range(t.Context(), &pb.RangeRequest{Key: []byte("k")}); status.Code(err) != codes.Unavailable {
		t.Errorf("a new connection with the old certificate: %v", err)
	}
	wantAnswers(t, refreshed, nil)
	if got := s.replica.Secret().GetOldCertificateUsers(); len(got) > 0 {
		t.Errorf("%q are listed after the change", got)
	}
}
