package kvtest

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordpb"
)

// Users holds the users and roles of a Model.
type Users struct {
	Enabled  bool
	Revision uint64
	Users    map[string]*User
	Roles    map[string][]*authpb.Permission
}

// User is a user of a Model.
type User struct {
	Password   string
	NoPassword bool
	Roles      map[string]bool
}

// admit unwraps a user's request, and refuses it if the user may not make it.
func (m *Model) admit(req proto.Message) proto.Message {
	wrapped, ofUser := req.(*coordpb.UserRequest)
	id := auth.Identity{User: wrapped.GetUser(), Revision: wrapped.GetAuthRevision()}
	if ofUser {
		req = must.Get(coordpb.DecodeCommand(wrapped.Command))
	}
	if !m.Users.Enabled {
		return req
	}
	switch r := req.(type) {
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest, *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest:
		m.mayAccess(id, req)
	case *coordpb.LimitRequest:
		m.mayAll(r.User)
	case *pb.AlarmRequest:
		if ofUser && r.Action == pb.AlarmRequest_GET {
			refuse(id == auth.Identity{}, auth.ErrUserEmpty)
		} else if ofUser {
			m.mayAll(id.User)
		}
	case *pb.CompactionRequest, *coordpb.EpochRaiseRequest, *coordpb.LeaseExpireRequest, *coordpb.LeaseCheckpointRequest,
		*coordpb.MemberPublishRequest, *coordpb.MemberAddRequest,
		*pb.MemberRemoveRequest, *pb.MemberUpdateRequest, *pb.MemberPromoteRequest:
		if ofUser { // members propose such requests themselves
			m.mayAll(id.User)
		}
	default:
		m.mayAll(id.User)
	}
	return req
}

func (m *Model) mayAll(user string) {
	refuse(user == "", auth.ErrUserEmpty)
	refuse(!m.Users.user(user).Roles["root"], auth.ErrDenied)
}

// may checks whether the user's permissions together cover the range from key to end.
func (m *Model) may(id auth.Identity, kind authpb.Permission_Type, key, end []byte) {
	refuse(id.Revision == 0, auth.ErrUserEmpty)
	refuse(id.Revision < m.Users.Revision, auth.ErrOldRevision)
	roles := m.Users.rolesOf(id.User)
	var granted []*authpb.Permission
	// If a key of the range is not covered, the first such key is the start of the range or the end of a permission.
	candidates := []string{string(key)}
	for role := range roles {
		for _, p := range m.Users.Roles[role] {
			if p.PermType == authpb.Permission_READWRITE || p.PermType == kind {
				granted = append(granted, p)
			}
			if after := cmp.Or(string(p.RangeEnd), string(p.Key)+"\x00"); within(after, key, end) {
				candidates = append(candidates, after)
			}
		}
	}
	for _, key := range candidates {
		covers := func(p *authpb.Permission) bool { return within(key, p.Key, p.RangeEnd) }
		refuse(!roles["root"] && !slices.ContainsFunc(granted, covers), auth.ErrDenied)
	}
}

// mayAccess checks the permissions for all keys that a request may read or write.
func (m *Model) mayAccess(id auth.Identity, req proto.Message) {
	write := func(key, end []byte, prevKV bool) {
		m.may(id, authpb.Permission_WRITE, key, end)
		if prevKV {
			m.may(id, authpb.Permission_READ, key, end)
		}
	}
	switch r := req.(type) {
	case *pb.RangeRequest:
		m.may(id, authpb.Permission_READ, r.Key, r.RangeEnd)
	case *pb.PutRequest:
		write(r.Key, nil, r.PrevKv)
		m.mayAccess(id, &pb.LeaseRevokeRequest{ID: r.Lease})
	case *pb.DeleteRangeRequest:
		write(r.Key, r.RangeEnd, r.PrevKv)
	case *pb.LeaseGrantRequest:
		refuse(id == auth.Identity{}, auth.ErrUserEmpty)
	case *pb.LeaseRevokeRequest:
		refuse(id == auth.Identity{}, auth.ErrUserEmpty)
		for _, key := range m.leaseKeys(r.ID) {
			if r.ID != 0 && !m.Users.rolesOf(id.User)["root"] {
				write([]byte(key), nil, false)
			}
		}
	case *pb.TxnRequest:
		for _, c := range r.Compare {
			m.may(id, authpb.Permission_READ, c.Key, c.RangeEnd)
		}
		for _, op := range slices.Concat(r.Success, r.Failure) {
			m.mayAccess(id, requestOf(op))
		}
	}
}

// change applies a command of the Auth service.
func (u *Users) change(req proto.Message) {
	counts := true // as a revision
	switch r := req.(type) {
	case *pb.AuthEnableRequest:
		refuse(!has(u.Users, "root"), auth.ErrNoRootUser)
		refuse(!u.Users["root"].Roles["root"], auth.ErrNoRootRole)
		counts, u.Enabled = false, true
	case *pb.AuthDisableRequest:
		counts, u.Enabled = u.Enabled, false
	case *pb.AuthUserAddRequest:
		refuse(r.Name == "", auth.ErrUserEmpty)
		refuse(has(u.Users, r.Name), auth.ErrUserExists)
		user := &User{NoPassword: r.Options.GetNoPassword(), Roles: map[string]bool{}}
		user.setPassword(r.HashedPassword)
		u.Users[r.Name] = user
	case *pb.AuthUserDeleteRequest:
		refuse(u.Enabled && r.Name == "root", auth.ErrInvalidManagement)
		refuse(!has(u.Users, r.Name), auth.ErrUserNotFound)
		delete(u.Users, r.Name)
	case *pb.AuthUserChangePasswordRequest:
		u.user(r.Name).setPassword(r.HashedPassword)
	case *pb.AuthUserGrantRoleRequest:
		roles := u.user(r.User).Roles
		refuse(r.Role != "root" && !has(u.Roles, r.Role), auth.ErrRoleNotFound)
		counts, roles[r.Role] = !roles[r.Role], true
	case *pb.AuthUserRevokeRoleRequest:
		refuse(u.Enabled && r.Name == "root" && r.Role == "root", auth.ErrInvalidManagement)
		refuse(!u.user(r.Name).Roles[r.Role], auth.ErrRoleNotGranted)
		delete(u.Users[r.Name].Roles, r.Role)
	default:
		u.changeRoles(req)
	}
	if counts {
		u.Revision++
	}
}

func (u *Users) changeRoles(req proto.Message) {
	switch r := req.(type) {
	case *pb.AuthRoleAddRequest:
		refuse(r.Name == "", auth.ErrRoleEmpty)
		refuse(has(u.Roles, r.Name), auth.ErrRoleExists)
		u.Roles[r.Name] = nil
	case *pb.AuthRoleDeleteRequest:
		refuse(u.Enabled && r.Role == "root", auth.ErrInvalidManagement)
		refuse(!has(u.Roles, r.Role), auth.ErrRoleNotFound)
		delete(u.Roles, r.Role)
		for _, user := range u.Users {
			delete(user.Roles, r.Role)
		}
	case *pb.AuthRoleGrantPermissionRequest:
		refuse(r.Perm == nil, auth.ErrPermissionNotGiven)
		refuse(len(r.Perm.Key) == 0 || !within(string(r.Perm.Key), r.Perm.Key, r.Perm.RangeEnd), auth.ErrInvalidManagement)
		if i := u.permission(r.Name, r.Perm.Key, r.Perm.RangeEnd); i >= 0 {
			u.Roles[r.Name][i] = r.Perm
		} else {
			u.Roles[r.Name] = append(u.Roles[r.Name], r.Perm)
		}
		slices.SortStableFunc(u.Roles[r.Name], func(a, b *authpb.Permission) int { return bytes.Compare(a.Key, b.Key) })
	case *pb.AuthRoleRevokePermissionRequest:
		i := u.permission(r.Role, r.Key, r.RangeEnd)
		refuse(i < 0, auth.ErrPermissionNotGranted)
		u.Roles[r.Role] = slices.Delete(u.Roles[r.Role], i, i+1)
	default:
		must.Succeed(kvcore.ErrMalformed)
	}
}

// user returns a user that must exist.
func (u *Users) user(name string) *User {
	refuse(!has(u.Users, name), auth.ErrUserNotFound)
	return u.Users[name]
}

func (u *Users) rolesOf(name string) map[string]bool { return cmp.Or(u.Users[name], &User{}).Roles }

// permission returns the position of the permission for exactly this range, or -1. The role must exist.
func (u *Users) permission(role string, key, end []byte) int {
	refuse(!has(u.Roles, role), auth.ErrRoleNotFound)
	return slices.IndexFunc(u.Roles[role], func(p *authpb.Permission) bool {
		return bytes.Equal(p.Key, key) && bytes.Equal(p.RangeEnd, end)
	})
}

func (u *User) setPassword(hashed string) {
	password, err := base64.StdEncoding.DecodeString(hashed)
	refuse(err != nil && !u.NoPassword, auth.ErrNoPasswordUser)
	u.Password = string(password)
}
