package kvcore_test

import (
	"errors"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/kvcore/kvtest"
	"github.com/coordd/coordd/proto/coordpb"
)

// authStore is a store with user root, and user alice who may write a.
type authStore struct {
	*kvcore.Store
	t     testing.TB
	index uint64
}

func newAuthStore(t testing.TB) *authStore {
	t.Helper()
	s := &authStore{Store: openMemory(t), t: t}
	for _, req := range []proto.Message{
		&pb.AuthUserAddRequest{Name: "root"},
		&pb.AuthUserGrantRoleRequest{User: "root", Role: "root"},
		&pb.AuthRoleAddRequest{Name: "r"},
		&pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: &authpb.Permission{PermType: authpb.Permission_WRITE, Key: []byte("a")}},
		&pb.AuthUserAddRequest{Name: "alice"},
		&pb.AuthUserGrantRoleRequest{User: "alice", Role: "r"},
		&pb.AuthEnableRequest{},
	} {
		s.want(nil, req)
	}
	return s
}

func (s *authStore) apply(req proto.Message) kvcore.Result {
	s.index++
	return s.Apply(s.index, 1, []proto.Message{req})[0]
}

// want applies a request and compares the error.
func (s *authStore) want(want error, req proto.Message) {
	s.t.Helper()
	if r := s.apply(req); !errors.Is(r.Err, want) {
		s.t.Errorf("%T %v: %v, want %v", req, req, r.Err, want)
	}
}

func (s *authStore) as(user string, revision uint64, req proto.Message) proto.Message {
	s.t.Helper()
	wrapped, err := coordpb.OnBehalf(user, revision, req)
	if err != nil {
		s.t.Fatal(err)
	}
	return wrapped
}

// grant gives alice a permission.
func (s *authStore) grant(kind authpb.Permission_Type, key, end string) {
	s.t.Helper()
	permission := &authpb.Permission{PermType: kind, Key: []byte(key), RangeEnd: []byte(end)}
	s.want(nil, s.as(auth.Root, s.Auth().Revision(), &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: permission}))
}

// TestRequestsWithoutUserAreRefused covers requests proposed before authentication was
// enabled and applied after that.
func TestRequestsWithoutUserAreRefused(t *testing.T) {
	s := newAuthStore(t)
	for _, req := range []proto.Message{
		&pb.PutRequest{Key: []byte("a")},
		&pb.DeleteRangeRequest{Key: []byte("a")},
		&pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("a")}}}}},
		&pb.LeaseGrantRequest{ID: 1, TTL: 10},
		&pb.LeaseRevokeRequest{ID: 1},
		&pb.AuthDisableRequest{},
		&pb.AuthUserAddRequest{Name: "mallory"},
	} {
		s.want(auth.ErrUserEmpty, req)
	}
	if revision := s.Revision(); revision != 1 {
		t.Errorf("revision %d, want 1: a request without a user wrote a key", revision)
	}
}

// TestMembersNeedNoUser checks that requests that members propose themselves are still
// applied.
func TestMembersNeedNoUser(t *testing.T) {
	s := newAuthStore(t)
	s.want(nil, s.as("root", 7, &pb.LeaseGrantRequest{ID: 1, TTL: 10}))
	s.want(nil, s.as("root", 7, &pb.PutRequest{Key: []byte("secret"), Lease: 1}))
	s.want(nil, &coordpb.MemberPublishRequest{Id: 1})
	s.want(nil, &pb.CompactionRequest{Revision: 2})
	s.want(nil, &coordpb.LeaseExpireRequest{Term: 1, Ids: []int64{1}})
	if s.Revision() != 3 {
		t.Errorf("revision %d, want 3 after the lease expired", s.Revision())
	}
}

func TestPermissionIsCheckedAtApply(t *testing.T) {
	s := newAuthStore(t)
	put := &pb.PutRequest{Key: []byte("a")}
	s.want(nil, s.as("alice", 7, put))
	s.want(auth.ErrDenied, s.as("alice", 7, &pb.PutRequest{Key: []byte("b")}))
	s.want(auth.ErrDenied, s.as("nobody", 7, put))
	s.want(auth.ErrOldRevision, s.as("alice", 6, put))
	s.want(nil, s.as("root", 6, &pb.AuthUserRevokeRoleRequest{Name: "alice", Role: "r"}))
	s.want(auth.ErrOldRevision, s.as("alice", 7, put))
	s.want(auth.ErrDenied, s.as("alice", 8, put))
	s.want(auth.ErrDenied, s.as("alice", 8, &pb.AuthDisableRequest{}))
	s.want(auth.ErrUserNotFound, s.as("nobody", 8, &pb.AuthDisableRequest{}))
	s.want(nil, s.as("root", 8, &pb.AuthDisableRequest{}))
	s.want(nil, s.as("alice", 8, put))
	s.want(nil, put)
}

// TestPreviousValueNeedsReadPermission checks that a user with only write permission
// cannot get the previous value.
// The check of a lease skips keys. It must find a forbidden one wherever that lies among the permitted ones.
func TestLeaseNeedsPermissionForEachKey(t *testing.T) {
	permitted := []string{"a", "c", "c/1", "c/2", "g/a", "g/z", "x", "z"}
	for _, row := range []struct {
		key          string
		hasException bool
		want         error
	}{
		{"A", false, auth.ErrDenied}, {"a\x00", false, auth.ErrDenied}, {"b", false, auth.ErrDenied},
		{"d", false, auth.ErrDenied}, {"h", false, auth.ErrDenied}, {"r", false, auth.ErrDenied},
		{"c/3", false, nil}, {"g/m/policy", false, nil}, {"zz", false, nil},
		{"g/m/policy", true, auth.ErrDenied}, {"g/m/other", true, nil}, {"d", true, auth.ErrDenied},
	} {
		s := newAuthStore(t)
		s.grant(authpb.Permission_WRITE, "c", "d")
		s.grant(authpb.Permission_READWRITE, "g", "h")
		s.grant(authpb.Permission_WRITE, "x", "\x00")
		s.grant(authpb.Permission_READ, "a", "\x00")
		if row.hasException {
			s.grant(authpb.Permission_READ, "g/*/policy", "")
		}

		revision := s.Auth().Revision()
		s.want(nil, s.as(auth.Root, revision, &pb.LeaseGrantRequest{ID: 1, TTL: 60}))
		for _, key := range append(permitted, row.key) {
			s.want(nil, s.as(auth.Root, revision, &pb.PutRequest{Key: []byte(key), Lease: 1}))
		}

		put := &pb.PutRequest{Key: []byte("a"), Lease: 1}
		if err := s.Permit(s.Auth(), auth.Identity{User: "alice", Revision: revision}, put); !errors.Is(err, row.want) {
			t.Errorf("a lease with %q, exception %t: %v, want %v", row.key, row.hasException, err, row.want)
		}
		if !row.hasException { // exceptions count only before the proposal
			s.want(row.want, s.as("alice", revision, put))
		}
	}
}

func TestPreviousValueNeedsReadPermission(t *testing.T) {
	s := newAuthStore(t)
	put, deletion := &pb.PutRequest{Key: []byte("a"), PrevKv: true}, &pb.DeleteRangeRequest{Key: []byte("a"), PrevKv: true}
	txn := &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}}
	for _, req := range []proto.Message{put, deletion, txn} {
		s.want(auth.ErrDenied, s.as("alice", 7, req))
	}
	s.want(nil, s.as("root", 7, &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("a")}}))
	for _, req := range []proto.Message{put, deletion, txn} {
		s.want(nil, s.as("alice", 8, req))
	}
}

func TestMalformedUserRequestDoesNothing(t *testing.T) {
	s := newAuthStore(t)
	s.want(kvcore.ErrMalformed, &coordpb.UserRequest{User: "root", AuthRevision: 7})
	nested, err := proto.Marshal(s.as("root", 7, &pb.PutRequest{Key: []byte("a")}))
	if err != nil {
		t.Fatal(err)
	}
	s.want(kvcore.ErrMalformed, &coordpb.UserRequest{User: "root", AuthRevision: 7, Command: &coordpb.Command{Kind: coordpb.Kind_KIND_USER_REQUEST, Request: nested}})
}

// assign requests a token for the user and compares the error.
func (s *authStore) assign(user string, want error) auth.TokenHash {
	s.t.Helper()
	hash := auth.TokenHash{byte(s.index)}
	s.want(want, &coordpb.TokenAssignRequest{User: user, TokenSha256: hash[:], AuthRevision: s.Auth().Revision()})
	return hash
}

func (s *authStore) knows(hash auth.TokenHash) bool {
	_, ok := s.Tokens().Use(hash, time.Unix(0, 0), time.Minute)
	return ok
}

func TestTokenWithoutAUserEnds(t *testing.T) {
	s := newAuthStore(t)
	ended, other := s.assign("alice", nil), s.assign("alice", nil)

	for range 2 { // the command can be repeated
		s.want(auth.ErrWrongPassword, &coordpb.TokenAssignRequest{TokenSha256: ended[:]}) // as in earlier releases
	}
	if s.knows(ended) || !s.knows(other) {
		t.Errorf("the ended token is valid: %t, want false; the user's other one: %t, want true", s.knows(ended), s.knows(other))
	}
}

func TestTokensAreAssignedAndEnd(t *testing.T) {
	s := newAuthStore(t)
	s.assign("nobody", auth.ErrWrongPassword)
	s.want(auth.ErrOldRevision, &coordpb.TokenAssignRequest{User: "alice", TokenSha256: make([]byte, 32), AuthRevision: 6})
	s.want(kvcore.ErrMalformed, &coordpb.TokenAssignRequest{User: "alice", TokenSha256: make([]byte, 31), AuthRevision: 7})
	root := s.assign("root", nil)
	for _, end := range []proto.Message{
		&pb.AuthUserChangePasswordRequest{Name: "alice"},
		&pb.AuthUserDeleteRequest{Name: "alice"},
	} {
		alice := s.assign("alice", nil)
		if !s.knows(alice) {
			t.Error("a new token is not valid")
		}
		s.want(nil, s.as("root", s.Auth().Revision(), end))
		if s.knows(alice) || !s.knows(root) {
			t.Errorf("after %T: alice's token is valid: %t, want false; root's: %t, want true", end, s.knows(alice), s.knows(root))
		}
	}
	s.want(nil, s.as("root", s.Auth().Revision(), &pb.AuthDisableRequest{}))
	s.assign("root", auth.ErrNotEnabled)
	s.want(nil, &pb.AuthEnableRequest{})
	if s.knows(root) {
		t.Error("a token from before AuthDisable is still valid")
	}
}

// TestTokensEndWithASnapshot checks that Restore removes all tokens, because the store
// does not know which ones have ended.
func TestTokensEndWithASnapshot(t *testing.T) {
	s := newAuthStore(t)
	token := s.assign("root", nil)
	if _, err := s.Flush(); err != nil {
		t.Fatal(err)
	}
	other := newAuthStore(t)
	other.want(nil, other.as("root", 7, &pb.PutRequest{Key: []byte("k")}))
	other.want(nil, other.as("root", 7, &pb.AuthRoleAddRequest{Name: "new"}))
	if _, err := other.Flush(); err != nil {
		t.Fatal(err)
	}
	if err := s.Restore(snapshotOf(t, other.Store)); err != nil {
		t.Fatal(err)
	}
	if s.knows(token) {
		t.Error("a token is still valid after Restore")
	}
	if !s.Auth().Enabled() || s.Auth().Revision() != 8 {
		t.Errorf("after Restore, Enabled = %t, Revision = %d, want true, 8", s.Auth().Enabled(), s.Auth().Revision())
	}
}

func snapshotOf(t *testing.T, s *kvcore.Store) backend.Backend {
	t.Helper()
	b, err := kvtest.CrashMemory(s)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestPermitReads checks the permissions for reads: ranges, watches, leases and their
// keys.
func TestPermitReads(t *testing.T) {
	s := newAuthStore(t)
	for _, req := range []proto.Message{
		&pb.LeaseGrantRequest{ID: 1, TTL: 10}, &pb.LeaseGrantRequest{ID: 2, TTL: 10},
		&pb.PutRequest{Key: []byte("a"), Lease: 1}, &pb.PutRequest{Key: []byte("secret"), Lease: 2},
		&pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("a")}},
	} {
		s.want(nil, s.as("root", 7, req))
	}
	for _, c := range []struct {
		req                 proto.Message
		nobody, alice, root error
	}{
		{&pb.RangeRequest{Key: []byte("a")}, auth.ErrUserEmpty, nil, nil},
		{&pb.RangeRequest{Key: []byte("secret")}, auth.ErrUserEmpty, auth.ErrDenied, nil},
		{&pb.WatchCreateRequest{Key: []byte("a")}, auth.ErrUserEmpty, nil, nil},
		{&pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte("b")}, auth.ErrUserEmpty, auth.ErrDenied, nil},
		{&pb.LeaseTimeToLiveRequest{ID: 2}, auth.ErrUserEmpty, nil, nil},
		{&pb.LeaseTimeToLiveRequest{ID: 1, Keys: true}, auth.ErrUserEmpty, nil, nil},
		{&pb.LeaseTimeToLiveRequest{ID: 2, Keys: true}, auth.ErrUserEmpty, auth.ErrDenied, nil},
		{&pb.LeaseKeepAliveRequest{ID: 1}, auth.ErrUserEmpty, nil, nil},
		{&pb.LeaseKeepAliveRequest{ID: 2}, auth.ErrUserEmpty, auth.ErrDenied, nil},
		{&pb.LeaseLeasesRequest{}, auth.ErrUserEmpty, auth.ErrDenied, nil},
		{&pb.AuthStatusRequest{}, nil, nil, nil},
		{&pb.AuthUserGetRequest{Name: "alice"}, auth.ErrUserEmpty, nil, nil},
		{&pb.AuthUserGetRequest{Name: "root"}, auth.ErrUserEmpty, auth.ErrDenied, nil},
		{&pb.AuthRoleGetRequest{Role: "r"}, auth.ErrUserEmpty, nil, nil},
		{&pb.AuthRoleGetRequest{Role: "root"}, auth.ErrUserEmpty, auth.ErrDenied, nil},
		{&pb.StatusRequest{}, auth.ErrUserEmpty, nil, nil},
		{&pb.AlarmRequest{}, auth.ErrUserEmpty, nil, nil},
		{&pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE}, auth.ErrUserEmpty, auth.ErrDenied, nil},
		{&pb.DefragmentRequest{}, auth.ErrUserEmpty, auth.ErrDenied, nil},
		{nil, auth.ErrUserEmpty, auth.ErrDenied, nil},
	} {
		for _, who := range []struct {
			id   auth.Identity
			want error
		}{{auth.Identity{}, c.nobody}, {auth.Identity{User: "alice", Revision: 8}, c.alice}, {auth.Identity{User: "root", Revision: 8}, c.root}} {
			if err := s.Permit(s.Auth(), who.id, c.req); !errors.Is(err, who.want) {
				t.Errorf("Permit for user %q, %T %v = %v, want %v", who.id.User, c.req, c.req, err, who.want)
			}
		}
	}
}
