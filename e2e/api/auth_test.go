//go:build long

package api

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/internal/calls"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// authSide is one of the compared servers, with its tokens.
type authSide struct {
	conn      *grpc.ClientConn
	tokens    map[string]string // by user
	passwords map[string]string // by user; nil: do not log in again
}

func newAuthSide(t *testing.T, url string) *authSide {
	t.Helper()
	return &authSide{conn: harness.DialMember(t, url), tokens: map[string]string{}}
}

// compareSteps makes the same calls at coordd and etcd, and compares the results. It returns their number by class.
func compareSteps(t *testing.T, ours, theirs *authSide, steps []authStep) (classes map[string]int) {
	t.Helper()
	classes = map[string]int{}
	for i, step := range steps {
		got, want := ours.do(t, step), theirs.do(t, step)
		class, _, _ := strings.Cut(want, ":")
		classes[class]++
		if got != want {
			t.Errorf("step %d: %q calls %s %v:\n  coordd: %s\n  etcd:   %s", i, step.as, step.method, step.request, got, want)
		}
	}
	return classes
}

// authStep is one call. Both servers must give the same answer.
type authStep struct {
	as      string // the user whose token is sent; "": none
	method  string // as "KV/Put"
	request proto.Message
}

// unlike has the methods whose responses differ between servers. Only their errors are compared.
var unlike = []string{
	"KV/RangeStream", "Lease/LeaseLeases", "Cluster/MemberList", "Maintenance/Status", "Maintenance/Alarm", "Maintenance/Hash", "Maintenance/HashKV",
}

// do makes the call and returns the result as text: the error, or the response without parts that differ between any
// two servers. If the token is no longer valid and passwords is set, it logs in and repeats the call, as clients do.
func (s *authSide) do(t *testing.T, step authStep) string {
	t.Helper()
	outcome := s.call(t, step)
	if s.passwords == nil {
		return outcome
	}
	switch r := step.request.(type) {
	case *pb.AuthenticateRequest:
		if s.tokens[r.Name] != "" && s.passwords[r.Name] == "" {
			s.passwords[r.Name] = r.Password
		}
	case *pb.AuthUserChangePasswordRequest:
		if strings.HasPrefix(outcome, "header") {
			s.passwords[r.Name] = r.Password
		}
	}
	ended := strings.HasSuffix(outcome, rpctypes.ErrInvalidAuthToken.Error()) || strings.HasSuffix(outcome, rpctypes.ErrAuthOldRevision.Error())
	if password := s.passwords[step.as]; ended && password != "" {
		if refused := s.call(t, authStep{"", "Auth/Authenticate", &pb.AuthenticateRequest{Name: step.as, Password: password}}); !strings.HasPrefix(refused, "header") {
			return refused
		}
		outcome = s.call(t, step)
	}
	return outcome
}

func (s *authSide) call(t *testing.T, step authStep) string {
	t.Helper()
	ctx := harness.Context(t)
	if step.as != "" {
		token, ok := s.tokens[step.as]
		if !ok {
			token = step.as // an invalid token
		}
		ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, token)
	}
	method, err := calls.Find("etcdserverpb." + step.method)
	testenv.Must(t, err)
	response, err := calls.Invoke(ctx, s.conn, method, step.request, nil)
	if err != nil {
		return fmt.Sprintf("%s: %s", status.Code(err), status.Convert(err).Message())
	}
	if r, ok := response.(*pb.AuthenticateResponse); ok {
		s.tokens[step.request.(*pb.AuthenticateRequest).Name] = r.Token
		r.Token = ""
	}
	if slices.Contains(unlike, step.method) {
		return "answered"
	}
	return describeResponse(response)
}

func describeResponse(response proto.Message) string {
	if r, ok := response.(interface{ GetHeader() *pb.ResponseHeader }); ok && r.GetHeader() != nil {
		h := r.GetHeader()
		h.ClusterId, h.MemberId, h.RaftTerm = 0, 0, 0
	}
	if r, ok := response.(*pb.LeaseTimeToLiveResponse); ok {
		r.TTL = min(r.TTL, 1) // the remaining time differs
		slices.SortFunc(r.Keys, bytes.Compare)
	}
	text, err := prototext.MarshalOptions{}.Marshal(response)
	if err != nil {
		return err.Error()
	}
	return strings.Join(strings.Fields(string(text)), " ") // protobuf adds random white space
}

// Short forms for steps.
func putOf(key string) *pb.PutRequest { return &pb.PutRequest{Key: []byte(key), Value: []byte("v")} }

func keys(key, end string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end), Serializable: true}
}

func grant(role string, kind authpb.Permission_Type, key, end string) *pb.AuthRoleGrantPermissionRequest {
	return &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: &authpb.Permission{PermType: kind, Key: []byte(key), RangeEnd: []byte(end)}}
}

func putOp(r *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
}

func rangeOp(r *pb.RangeRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
}

func deleteOp(key, end string, prev bool) *pb.RequestOp {
	r := &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(end), PrevKv: prev}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
}

func txnOp(r *pb.TxnRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: r}}
}

func exists(key, end string) *pb.Compare {
	return &pb.Compare{Key: []byte(key), RangeEnd: []byte(end), Target: pb.Compare_VERSION, Result: pb.Compare_GREATER, TargetUnion: &pb.Compare_Version{}}
}

func watchOf(r *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}
}

// beforeEnable are the steps before authentication is enabled, with possible mistakes.
func beforeEnable() []authStep {
	long := strings.Repeat("x", 73)
	return []authStep{
		{"", "Auth/AuthStatus", &pb.AuthStatusRequest{}},
		{"", "Auth/Authenticate", &pb.AuthenticateRequest{Name: "root", Password: "r"}},
		{"", "Auth/AuthEnable", &pb.AuthEnableRequest{}},
		{"", "Auth/AuthDisable", &pb.AuthDisableRequest{}},
		{"made-up", "KV/Put", putOf("a")},
		{"", "Auth/UserAdd", &pb.AuthUserAddRequest{}},
		{"", "Auth/UserAdd", &pb.AuthUserAddRequest{Name: "long", Password: long}},
		{"", "Auth/UserAdd", &pb.AuthUserAddRequest{Name: "root", Password: "r"}},
		{"", "Auth/UserAdd", &pb.AuthUserAddRequest{Name: "root", Password: "r"}},
		{"", "Auth/AuthStatus", &pb.AuthStatusRequest{}},
		{"", "Auth/AuthEnable", &pb.AuthEnableRequest{}},
		{"", "Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "nobody", Role: "root"}},
		{"", "Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "root", Role: "nothing"}},
		{"", "Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
		{"", "Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
		{"", "Auth/AuthStatus", &pb.AuthStatusRequest{}},
		{"", "Auth/RoleGet", &pb.AuthRoleGetRequest{Role: "root"}},
		{"", "Auth/UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: "root", Role: "root"}},
		{"", "Auth/UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: "root", Role: "root"}},
		{"", "Auth/UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: "nobody", Role: "root"}},
		{"", "Auth/RoleAdd", &pb.AuthRoleAddRequest{}},
		{"", "Auth/RoleAdd", &pb.AuthRoleAddRequest{Name: "root"}},
		{"", "Auth/RoleAdd", &pb.AuthRoleAddRequest{Name: "root"}},
		{"", "Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
		{"", "Auth/RoleGet", &pb.AuthRoleGetRequest{Role: "root"}},
		{"", "Auth/RoleGet", &pb.AuthRoleGetRequest{Role: "nothing"}},
		{"", "Auth/RoleDelete", &pb.AuthRoleDeleteRequest{Role: "nothing"}},
		{"", "Auth/RoleAdd", &pb.AuthRoleAddRequest{Name: "app"}},
		{"", "Auth/RoleGrantPermission", &pb.AuthRoleGrantPermissionRequest{Name: "app"}},
		{"", "Auth/RoleGrantPermission", grant("nothing", authpb.Permission_READ, "a", "")},
		{"", "Auth/RoleGrantPermission", grant("app", authpb.Permission_READ, "", "b")},
		{"", "Auth/RoleGrantPermission", grant("app", authpb.Permission_READ, "b", "a")},
		{"", "Auth/RoleGrantPermission", grant("app", authpb.Permission_READ, "a", "a")},
		{"", "Auth/RoleGrantPermission", grant("app", authpb.Permission_READ, "r", "s")},
		{"", "Auth/RoleGrantPermission", grant("app", authpb.Permission_WRITE, "w", "x")},
		{"", "Auth/RoleGrantPermission", grant("app", authpb.Permission_READ, "b", "c")},
		{"", "Auth/RoleGrantPermission", grant("app", authpb.Permission_READWRITE, "b", "c")},
		{"", "Auth/RoleGrantPermission", grant("app", authpb.Permission_READ, "one", "")},
		{"", "Auth/RoleGet", &pb.AuthRoleGetRequest{Role: "app"}},
		{"", "Auth/RoleRevokePermission", &pb.AuthRoleRevokePermissionRequest{Role: "app", Key: []byte("r")}},
		{"", "Auth/RoleRevokePermission", &pb.AuthRoleRevokePermissionRequest{Role: "nothing", Key: []byte("r")}},
		{"", "Auth/RoleAdd", &pb.AuthRoleAddRequest{Name: "more"}},
		{"", "Auth/RoleGrantPermission", grant("more", authpb.Permission_READWRITE, "c", "d")},
		{"", "Auth/RoleGrantPermission", grant("more", authpb.Permission_READ, "z", "\x00")},
		{"", "Auth/UserAdd", &pb.AuthUserAddRequest{Name: "alice", Password: "a"}},
		{"", "Auth/UserAdd", &pb.AuthUserAddRequest{Name: "bob", Password: "b"}},
		{"", "Auth/UserAdd", &pb.AuthUserAddRequest{Name: "empty"}},
		{"", "Auth/UserAdd", &pb.AuthUserAddRequest{Name: "cert", Options: &authpb.UserAddOptions{NoPassword: true}}},
		{"", "Auth/UserChangePassword", &pb.AuthUserChangePasswordRequest{Name: "cert", Password: "c"}},
		{"", "Auth/UserChangePassword", &pb.AuthUserChangePasswordRequest{Name: "nobody", Password: "c"}},
		{"", "Auth/UserChangePassword", &pb.AuthUserChangePasswordRequest{Name: "alice", Password: long}},
		{"", "Auth/UserChangePassword", &pb.AuthUserChangePasswordRequest{Name: "alice", HashedPassword: "!"}},
		{"", "Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "alice", Role: "more"}},
		{"", "Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "alice", Role: "app"}},
		{"", "Auth/UserGet", &pb.AuthUserGetRequest{Name: "alice"}},
		{"", "Auth/UserGet", &pb.AuthUserGetRequest{Name: "nobody"}},
		{"", "Auth/UserList", &pb.AuthUserListRequest{}},
		{"", "Auth/RoleList", &pb.AuthRoleListRequest{}},
		{"", "Auth/UserDelete", &pb.AuthUserDeleteRequest{Name: "nobody"}},
		{"", "KV/Put", putOf("secret")},
		{"", "KV/Put", putOf("b1")},
		{"", "KV/Put", putOf("r1")},
		{"", "Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: 1, TTL: 600}},
		{"", "Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: 2, TTL: 600}},
		{"", "Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: 3, TTL: 600}},
		{"", "KV/Put", &pb.PutRequest{Key: []byte("secret-leased"), Lease: 1}},
		{"", "KV/Put", &pb.PutRequest{Key: []byte("b-leased"), Lease: 2}},
		{"", "KV/Put", &pb.PutRequest{Key: []byte("w-leased"), Lease: 3}},
		{"", "Auth/AuthEnable", &pb.AuthEnableRequest{}},
		{"", "Auth/AuthStatus", &pb.AuthStatusRequest{}},
	}
}

// logins are valid and invalid logins.
func logins() []authStep {
	login := func(name, password string) authStep {
		return authStep{"", "Auth/Authenticate", &pb.AuthenticateRequest{Name: name, Password: password}}
	}
	return []authStep{
		login("root", "wrong"), login("nobody", "x"), login("", ""), login("cert", ""), login("cert", "c"), login("alice", ""),
		login("root", "r"), login("alice", "a"), login("bob", "b"), login("empty", ""),
	}
}

// accesses are calls whose result depends on the user.
func accesses(as string) (steps []authStep) {
	prev := func(r *pb.PutRequest) *pb.PutRequest { r.PrevKv = true; return r }
	leased := func(key string, id int64) *pb.PutRequest { r := putOf(key); r.Lease = id; return r }
	id := int64(100 + len(as))
	for _, c := range []struct {
		method  string
		request proto.Message
	}{
		{"KV/Put", putOf("b1")},
		{"KV/Put", putOf("c1")},
		{"KV/Put", putOf("w1")},
		{"KV/Put", prev(putOf("w1"))},
		{"KV/Put", prev(putOf("b1"))},
		{"KV/Put", putOf("r1")},
		{"KV/Put", putOf("one")},
		{"KV/Put", putOf("secret")},
		{"KV/Put", putOf("")},
		{"KV/Put", leased("b1", 1)},
		{"KV/Put", leased("b1", 2)},
		{"KV/Put", leased("b1", 3)},
		{"KV/Put", leased("b1", 77)},
		{"KV/Put", leased("secret", 77)},
		{"KV/Range", keys("b1", "")},
		{"KV/Range", keys("b", "c")},
		{"KV/Range", keys("b", "d")},
		{"KV/Range", keys("b", "e")},
		{"KV/Range", keys("a", "c")},
		{"KV/Range", keys("r1", "")},
		{"KV/Range", keys("r", "s")},
		{"KV/Range", keys("r", "s\x00")},
		{"KV/Range", keys("one", "")},
		{"KV/Range", keys("one", "one\x00")},
		{"KV/Range", keys("one\x00", "")},
		{"KV/Range", keys("w1", "")},
		{"KV/Range", keys("z", "\x00")},
		{"KV/Range", keys("zz", "\x00")},
		{"KV/Range", keys("y", "\x00")},
		{"KV/Range", keys("\x00", "\x00")},
		{"KV/Range", keys("b", "a")},
		{"KV/Range", keys("b", "b")},
		{"KV/Range", keys("e", "b")},
		{"KV/Range", &pb.RangeRequest{Key: []byte("b1")}},
		{"KV/Range", &pb.RangeRequest{Key: []byte("secret")}},
		{"KV/RangeStream", &pb.RangeRequest{Key: []byte("b1")}},
		{"KV/RangeStream", &pb.RangeRequest{Key: []byte("secret")}},
		{"KV/DeleteRange", &pb.DeleteRangeRequest{Key: []byte("b1")}},
		{"KV/DeleteRange", &pb.DeleteRangeRequest{Key: []byte("w1"), PrevKv: true}},
		{"KV/DeleteRange", &pb.DeleteRangeRequest{Key: []byte("w1")}},
		{"KV/DeleteRange", &pb.DeleteRangeRequest{Key: []byte("b"), RangeEnd: []byte("d"), PrevKv: true}},
		{"KV/DeleteRange", &pb.DeleteRangeRequest{Key: []byte("b"), RangeEnd: []byte("e")}},
		{"KV/DeleteRange", &pb.DeleteRangeRequest{Key: []byte("r1")}},
		{"KV/Txn", &pb.TxnRequest{}},
		{"KV/Txn", &pb.TxnRequest{Compare: []*pb.Compare{exists("b1", "")}, Success: []*pb.RequestOp{putOp(putOf("b1"))}, Failure: []*pb.RequestOp{putOp(putOf("w1"))}}},
		{"KV/Txn", &pb.TxnRequest{Compare: []*pb.Compare{exists("w1", "")}, Success: []*pb.RequestOp{putOp(putOf("b1"))}}},
		{"KV/Txn", &pb.TxnRequest{Compare: []*pb.Compare{exists("b", "d")}, Failure: []*pb.RequestOp{putOp(putOf("secret"))}}},
		{"KV/Txn", &pb.TxnRequest{Compare: []*pb.Compare{exists("r1", "")}}},
		{"KV/Txn", &pb.TxnRequest{Compare: []*pb.Compare{exists("secret", "")}}},
		{"KV/Txn", &pb.TxnRequest{Success: []*pb.RequestOp{rangeOp(keys("r1", ""))}}},
		{"KV/Txn", &pb.TxnRequest{Success: []*pb.RequestOp{rangeOp(keys("secret", ""))}}},
		{"KV/Txn", &pb.TxnRequest{Failure: []*pb.RequestOp{rangeOp(keys("w1", ""))}}},
		{"KV/Txn", &pb.TxnRequest{Success: []*pb.RequestOp{deleteOp("w1", "", false)}}},
		{"KV/Txn", &pb.TxnRequest{Success: []*pb.RequestOp{deleteOp("w1", "", true)}}},
		{"KV/Txn", &pb.TxnRequest{Success: []*pb.RequestOp{deleteOp("b", "d", true)}}},
		{"KV/Txn", &pb.TxnRequest{Success: []*pb.RequestOp{putOp(prev(putOf("w1")))}}},
		{"KV/Txn", &pb.TxnRequest{Success: []*pb.RequestOp{putOp(leased("b2", 1))}}},
		{"KV/Txn", &pb.TxnRequest{Success: []*pb.RequestOp{txnOp(&pb.TxnRequest{Failure: []*pb.RequestOp{putOp(putOf("secret"))}})}}},
		{"KV/Txn", &pb.TxnRequest{Success: []*pb.RequestOp{txnOp(&pb.TxnRequest{Success: []*pb.RequestOp{putOp(putOf("b3"))}})}}},
		{"Watch/Watch", watchOf(&pb.WatchCreateRequest{Key: []byte("b")})},
		{"Watch/Watch", watchOf(&pb.WatchCreateRequest{Key: []byte("b"), RangeEnd: []byte("d")})},
		{"Watch/Watch", watchOf(&pb.WatchCreateRequest{Key: []byte("b"), RangeEnd: []byte("e")})},
		{"Watch/Watch", watchOf(&pb.WatchCreateRequest{Key: []byte("w1")})},
		{"Watch/Watch", watchOf(&pb.WatchCreateRequest{RangeEnd: []byte{0}})},
		{"Watch/Watch", watchOf(&pb.WatchCreateRequest{Key: []byte("secret"), StartRevision: -1})},
		{"Watch/Watch", watchOf(&pb.WatchCreateRequest{Key: []byte("secret"), RangeEnd: []byte("a")})},
		{"Watch/Watch", watchOf(&pb.WatchCreateRequest{Key: []byte("b"), RangeEnd: []byte("a")})},
		{"Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: id, TTL: 600}},
		{"Lease/LeaseGrant", &pb.LeaseGrantRequest{ID: 1, TTL: 600}},
		{"Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: 1}},
		{"Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: 1, Keys: true}},
		{"Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: 2, Keys: true}},
		{"Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: 3, Keys: true}},
		{"Lease/LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: 77, Keys: true}},
		{"Lease/LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: 1}},
		{"Lease/LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: 2}},
		{"Lease/LeaseKeepAlive", &pb.LeaseKeepAliveRequest{ID: 77}},
		{"Lease/LeaseLeases", &pb.LeaseLeasesRequest{}},
		{"Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: 77}},
		{"Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: id}},
		{"Auth/AuthStatus", &pb.AuthStatusRequest{}},
		{"Auth/UserGet", &pb.AuthUserGetRequest{Name: "alice"}},
		{"Auth/UserGet", &pb.AuthUserGetRequest{Name: "bob"}},
		{"Auth/UserGet", &pb.AuthUserGetRequest{Name: "nobody"}},
		{"Auth/RoleGet", &pb.AuthRoleGetRequest{Role: "app"}},
		{"Auth/RoleGet", &pb.AuthRoleGetRequest{Role: "root"}},
		{"Auth/RoleGet", &pb.AuthRoleGetRequest{Role: "nothing"}},
		{"Auth/UserList", &pb.AuthUserListRequest{}},
		{"Auth/RoleList", &pb.AuthRoleListRequest{}},
		{"Auth/UserDelete", &pb.AuthUserDeleteRequest{Name: "root"}},
		{"Auth/RoleDelete", &pb.AuthRoleDeleteRequest{Role: "root"}},
		{"Auth/UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: "root", Role: "root"}},
		{"Auth/UserAdd", &pb.AuthUserAddRequest{Name: "alice"}},
		{"Auth/UserAdd", &pb.AuthUserAddRequest{}},
		{"Auth/RoleAdd", &pb.AuthRoleAddRequest{Name: "app"}},
		{"Auth/AuthEnable", &pb.AuthEnableRequest{}},
		{"Cluster/MemberList", &pb.MemberListRequest{}},
		{"Maintenance/Status", &pb.StatusRequest{}},
		{"Maintenance/Alarm", &pb.AlarmRequest{}},
		{"Maintenance/Hash", &pb.HashRequest{}},
		{"Maintenance/HashKV", &pb.HashKVRequest{}},
		{"KV/Compact", &pb.CompactionRequest{Revision: 1 << 40}},
	} {
		steps = append(steps, authStep{as, c.method, c.request})
	}
	return steps
}

// onlyRefused are calls that only administrators may make.
func onlyRefused(as string) (steps []authStep) {
	for method, request := range map[string]proto.Message{
		"Cluster/MemberAdd":        &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}},
		"Cluster/MemberRemove":     &pb.MemberRemoveRequest{ID: 1},
		"Cluster/MemberUpdate":     &pb.MemberUpdateRequest{ID: 1, PeerURLs: []string{"http://127.0.0.1:1"}},
		"Cluster/MemberPromote":    &pb.MemberPromoteRequest{ID: 1},
		"Maintenance/Alarm":        &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, Alarm: pb.AlarmType_NOSPACE},
		"Maintenance/Defragment":   &pb.DefragmentRequest{},
		"Maintenance/Snapshot":     &pb.SnapshotRequest{},
		"Maintenance/MoveLeader":   &pb.MoveLeaderRequest{TargetID: 1},
		"Maintenance/Downgrade":    &pb.DowngradeRequest{Action: pb.DowngradeRequest_VALIDATE, Version: "3.6.0"},
		"Auth/AuthDisable":         &pb.AuthDisableRequest{},
		"Auth/UserChangePassword":  &pb.AuthUserChangePasswordRequest{Name: "alice", Password: "x"},
		"Auth/UserGrantRole":       &pb.AuthUserGrantRoleRequest{User: "alice", Role: "root"},
		"Auth/RoleGrantPermission": grant("app", authpb.Permission_READWRITE, "secret", ""),
		"Auth/RoleRevokePermission": &pb.AuthRoleRevokePermissionRequest{
			Role: "app", Key: []byte("one"),
		},
		"Lease/LeaseRevoke": &pb.LeaseRevokeRequest{ID: 1},
	} {
		steps = append(steps, authStep{as, method, request})
	}
	return steps
}

// changes are changes of users and roles, each followed by calls of the affected users.
func changes() []authStep {
	return []authStep{
		{"root", "Auth/RoleRevokePermission", &pb.AuthRoleRevokePermissionRequest{Role: "app", Key: []byte("b"), RangeEnd: []byte("c")}},
		{"alice", "KV/Put", putOf("b1")},
		{"alice", "KV/Put", putOf("c1")},
		{"root", "Auth/RoleGrantPermission", grant("app", authpb.Permission_READWRITE, "c", "f")},
		{"alice", "KV/Put", putOf("e1")},
		{"alice", "KV/Range", keys("c", "f")},
		{"root", "Auth/UserGrantRole", &pb.AuthUserGrantRoleRequest{User: "bob", Role: "root"}},
		{"bob", "KV/Put", putOf("secret")},
		{"bob", "Auth/UserList", &pb.AuthUserListRequest{}},
		{"bob", "Auth/UserDelete", &pb.AuthUserDeleteRequest{Name: "bob"}},
		{"bob", "KV/Put", putOf("secret")},
		{"root", "Auth/UserChangePassword", &pb.AuthUserChangePasswordRequest{Name: "alice", Password: "new"}},
		{"alice", "KV/Put", putOf("c1")},
		{"", "Auth/Authenticate", &pb.AuthenticateRequest{Name: "alice", Password: "a"}},
		{"", "Auth/Authenticate", &pb.AuthenticateRequest{Name: "alice", Password: "new"}},
		{"alice", "KV/Put", putOf("c1")},
		{"root", "Auth/RoleDelete", &pb.AuthRoleDeleteRequest{Role: "app"}},
		{"alice", "KV/Put", putOf("e1")},
		{"alice", "Auth/UserGet", &pb.AuthUserGetRequest{Name: "alice"}},
		{"root", "Lease/LeaseRevoke", &pb.LeaseRevokeRequest{ID: 1}},
		{"root", "KV/Range", keys("\x00", "\x00")},
		{"root", "Auth/AuthDisable", &pb.AuthDisableRequest{}},
		{"alice", "KV/Put", putOf("secret")},
		{"", "KV/Put", putOf("secret")},
		{"", "Auth/AuthEnable", &pb.AuthEnableRequest{}},
		{"alice", "KV/Put", putOf("c1")},
		{"root", "KV/Put", putOf("c1")},
		{"", "Auth/Authenticate", &pb.AuthenticateRequest{Name: "root", Password: "r"}},
		{"root", "Auth/AuthStatus", &pb.AuthStatusRequest{}},
		{"root", "Auth/AuthDisable", &pb.AuthDisableRequest{}},
		{"", "Auth/UserDelete", &pb.AuthUserDeleteRequest{Name: "root"}},
		{"", "Auth/RoleDelete", &pb.AuthRoleDeleteRequest{Role: "root"}},
		{"", "Auth/AuthEnable", &pb.AuthEnableRequest{}},
		{"", "Auth/UserList", &pb.AuthUserListRequest{}},
		{"", "Auth/RoleList", &pb.AuthRoleListRequest{}},
		{"", "Auth/AuthStatus", &pb.AuthStatusRequest{}},
	}
}

// TestAuthIsEtcds makes the same calls as the same users at coordd and etcd, and compares the results. With the same key,
// they must also accept each other's signed tokens.
func TestAuthIsEtcds(t *testing.T) {
	t.Parallel()
	for name, setting := range map[string]string{"simple": "simple", "jwt": harness.JWTSetting(t)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ourURL, theirURL := harness.StartBoth(t, cluster.Spec{Flags: []string{"--auth-token", setting}})
			ours, theirs := newAuthSide(t, ourURL), newAuthSide(t, theirURL)
			if name == "jwt" { // every change of users invalidates etcd's tokens
				ours.passwords, theirs.passwords = map[string]string{}, map[string]string{}
			}
			compareSteps(t, ours, theirs, append(beforeEnable(), logins()...))
			if name == "jwt" {
				exchanged := compareSteps(t, &authSide{conn: ours.conn, tokens: theirs.tokens}, &authSide{conn: theirs.conn, tokens: ours.tokens}, []authStep{
					{"alice", "KV/Range", keys("b1", "")}, {"alice", "KV/Range", keys("secret", "")}, {"root", "Auth/UserList", &pb.AuthUserListRequest{}},
				})
				if exchanged["header"] != 2 {
					t.Errorf("with each other's tokens, the answers are %v; want two responses", exchanged)
				}
			}
			var steps []authStep
			for _, as := range []string{"", "made-up", "alice", "bob", "empty"} {
				steps = slices.Concat(steps, accesses(as), onlyRefused(as))
			}
			classes := compareSteps(t, ours, theirs, slices.Concat(steps, accesses("root"), changes()))
			for _, class := range []string{"PermissionDenied", "InvalidArgument", "Unauthenticated", "FailedPrecondition", "header", "answered"} {
				if classes[class] < 5 {
					t.Errorf("only %d answers of class %s among %v: the script needs more such calls", classes[class], class, classes)
				}
			}
		})
	}
}

// TestTokenIsGoodOnEveryMember checks that all members at once accept a token that one of them has issued.
func TestTokenIsGoodOnEveryMember(t *testing.T) {
	t.Parallel()
	c := harness.StartSpec(t, cluster.Spec{Size: 3, NoUsers: true})
	harness.EnableAuth(t, harness.NewClient(t, c.Endpoints()...))
	first := newAuthSide(t, c.Members[0].ClientURL)
	for range 8 {
		first.do(t, authStep{"", "Auth/Authenticate", &pb.AuthenticateRequest{Name: "root", Password: "root"}})
		for _, m := range c.Members {
			other := &authSide{conn: harness.DialMember(t, m.ClientURL), tokens: first.tokens}
			if got := other.do(t, authStep{"root", "KV/Range", keys("k", "")}); !strings.HasPrefix(got, "header") {
				t.Fatalf("%s refuses a token of another member: %s", m.Name, got)
			}
		}
	}
}

// TestEtcdsToolsMoveToEtcd restores into etcd a snapshot that etcdctl saved, and the store file of a stopped member. The
// users and roles of the file must mean the same to both servers.
func TestEtcdsToolsMoveToEtcd(t *testing.T) {
	t.Parallel()
	m := harness.StartSpec(t, cluster.Spec{NoUsers: true}).Members[0]
	ours, steps := newAuthSide(t, m.ClientURL), beforeEnable()
	enable := len(steps) - 2
	for _, step := range steps[:enable] {
		ours.do(t, step)
	}
	before, snapshot := harness.ContentOf(t, m, 0), harness.SaveSnapshot(t, harness.Etcdctl, m)
	want := []string{fmt.Sprintf("\"Revision\" : %d\n", before.Revision), fmt.Sprintf("\"Keys\" : %d\n", len(before.Keys)), "\"Version\" : 3.7.0\n"}
	if got := harness.MustRun(t, harness.Etcdutl, "snapshot", "status", snapshot, "-w", "fields"); !harness.ContainsAll(got, want) {
		t.Errorf("the snapshot's status is %s, want %q", got, want)
	}
	harness.CheckContent(t, harness.StartRestored(t, cluster.Spec{Program: harness.Etcd}, snapshot), before)

	ours.do(t, steps[enable])
	m.Stop()
	back := harness.StartRestored(t, cluster.Spec{Program: harness.Etcd}, harness.StoreFile(m), "--skip-hash-check")
	harness.StartReady(t, m)
	everything := []authStep{{"root", "KV/Range", keys("\x00", "\x00")}}
	compareSteps(t, newAuthSide(t, m.ClientURL), newAuthSide(t, back.Members[0].ClientURL), slices.Concat(logins(), everything, accesses("alice")))
}
