package kvcore_test

import (
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/coordd/coordd/kvcore/auth"
)

func TestExceptions(t *testing.T) {
	s := newAuthStore(t)
	asRoot := func(req *pb.AuthRoleGrantPermissionRequest) { s.want(nil, s.as("root", s.Auth().Revision(), req)) }
	grant := func(role string, kind authpb.Permission_Type, key, end string) {
		asRoot(&pb.AuthRoleGrantPermissionRequest{Name: role, Perm: &authpb.Permission{PermType: kind, Key: []byte(key), RangeEnd: []byte(end)}})
	}
	grant("r", authpb.Permission_READWRITE, "f", "\x00")
	grant("r", authpb.Permission_READ, "g/*/policy", "")
	grant("r", authpb.Permission_READ, "h/*/range", "i")
	s.want(nil, s.as("root", s.Auth().Revision(), &pb.AuthRoleAddRequest{Name: "team"}))
	grant("team", authpb.Permission_WRITE, "g/own/", "g/own0")
	s.want(nil, s.as("root", s.Auth().Revision(), &pb.AuthUserGrantRoleRequest{User: "alice", Role: "team"}))

	alice := auth.Identity{User: "alice", Revision: s.Auth().Revision()}
	for _, c := range []struct {
		key, end string
		want     error
	}{
		{"g/a/policy", "", auth.ErrDenied}, {"g/a/b/policy", "", auth.ErrDenied}, {"g/policy", "", auth.ErrDenied},
		{"g/a/standing", "", nil}, {"h/a/policy", "", nil}, {"h/a/range", "", nil},
		{"g/a/", "g/a0", auth.ErrDenied}, {"f", "h", auth.ErrDenied}, {"f", "\x00", auth.ErrDenied},
		{"f", "g/", nil}, {"g0", "\x00", nil},
		{"g/own/policy", "", nil}, {"g/own/", "g/own0", nil}, // by the other role
	} {
		if err := s.Permit(s.Auth(), alice, &pb.DeleteRangeRequest{Key: []byte(c.key), RangeEnd: []byte(c.end)}); !errors.Is(err, c.want) {
			t.Errorf("delete [%q, %q): %v, want %v", c.key, c.end, err, c.want)
		}
	}
	if err := s.Permit(s.Auth(), alice, &pb.RangeRequest{Key: []byte("g/a/policy")}); err != nil {
		t.Errorf("read: %v", err)
	}
	// Members of earlier releases apply such a command, so all must.
	s.want(nil, s.as("alice", alice.Revision, &pb.PutRequest{Key: []byte("g/a/policy")}))
}
