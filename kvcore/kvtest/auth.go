package kvtest

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"maps"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/proto/coordpb"
)

// Users holds the users and roles of a Model.
type Users struct {
	Enabled  bool
	Revision uint64
	Users    map[string]User
	Roles    map[string][]*authpb.Permission
}

// User is a user of a Model. Its roles are sorted, and replaced, never changed.
type User struct {
	Password   string
	NoPassword bool
	Roles      []string
}

// admit unwraps a user's request and returns an error if the user may not make it.
func (m *Model) admit(req proto.Message) (proto.Message, error) {
	wrapped, ok := req.(*coordpb.UserRequest)
	id := auth.Identity{User: wrapped.GetUser(), Revision: wrapped.GetAuthRevision()}
	if ok {
		inner, err := coordpb.DecodeCommand(wrapped.Command)
		if err != nil {
			return nil, kvcore.ErrMalformed
		}
		req = inner
	}
	if r, ok := req.(*coordpb.LimitRequest); ok {
		id = auth.Identity{User: r.User, Revision: r.AuthRevision}
	}
	if !m.Users.Enabled {
		return req, nil
	}
	known := when(id == auth.Identity{}, auth.ErrUserEmpty)
	switch r := req.(type) {
	case *pb.PutRequest, *pb.DeleteRangeRequest, *pb.TxnRequest:
		return req, m.mayAccess(id, req)
	case *pb.LeaseGrantRequest:
		return req, known
	case *pb.LeaseRevokeRequest:
		return req, cmp.Or(known, m.mayLease(id, r.ID))
	case *pb.AlarmRequest:
		if ok && r.Action == pb.AlarmRequest_GET {
			return req, known
		}
	case *pb.CompactionRequest, *coordpb.EpochRaiseRequest, *coordpb.LeaseExpireRequest, *coordpb.LeaseCheckpointRequest,
		*coordpb.MemberPublishRequest, *coordpb.MemberAddRequest,
		*pb.MemberRemoveRequest, *pb.MemberUpdateRequest, *pb.MemberPromoteRequest:
	default:
		return req, m.mayAll(id)
	}
	if !ok {
		return req, nil // members propose such requests themselves
	}
	return req, m.mayAll(id)
}

func (m *Model) mayAll(id auth.Identity) error {
	u, exists := m.Users.Users[id.User]
	return cmp.Or(when(id.User == "", auth.ErrUserEmpty), when(!exists, auth.ErrUserNotFound), when(!slices.Contains(u.Roles, "root"), auth.ErrDenied))
}

// may checks whether the user's permissions together cover the range from key to end.
func (m *Model) may(id auth.Identity, write bool, key, end []byte) error {
	var granted []*authpb.Permission
	for _, role := range m.Users.Users[id.User].Roles {
		for _, p := range m.Users.Roles[role] {
			if p.PermType == authpb.Permission_READWRITE || write == (p.PermType == authpb.Permission_WRITE) {
				granted = append(granted, p)
			}
		}
	}
	// If a key of the range is not covered, the first such key is the start of the range or the end of a permission.
	candidates := []string{string(key)}
	for _, p := range granted {
		if after := cmp.Or(string(p.RangeEnd), string(p.Key)+"\x00"); within(after, key, end) {
			candidates = append(candidates, after)
		}
	}
	gap := slices.ContainsFunc(candidates, func(key string) bool {
		return !slices.ContainsFunc(granted, func(p *authpb.Permission) bool { return within(key, p.Key, p.RangeEnd) })
	})
	return cmp.Or(when(id.Revision == 0, auth.ErrUserEmpty), when(id.Revision < m.Users.Revision, auth.ErrOldRevision),
		when(gap && m.mayAll(id) != nil, auth.ErrDenied))
}

func (m *Model) mayLease(id auth.Identity, lease int64) (err error) {
	for _, key := range m.leaseKeys(lease) {
		err = cmp.Or(err, m.may(id, true, []byte(key), nil))
	}
	return when(m.mayAll(id) != nil, err)
}

// mayAccess checks the permissions for all keys that a request may read or write.
func (m *Model) mayAccess(id auth.Identity, req proto.Message) (err error) {
	switch r := req.(type) {
	case *pb.RangeRequest:
		return m.may(id, false, r.Key, r.RangeEnd)
	case *pb.PutRequest:
		return cmp.Or(m.may(id, true, r.Key, nil), when(r.Lease != 0, m.mayLease(id, r.Lease)), when(r.PrevKv, m.may(id, false, r.Key, nil)))
	case *pb.DeleteRangeRequest:
		return cmp.Or(m.may(id, true, r.Key, r.RangeEnd), when(r.PrevKv, m.may(id, false, r.Key, r.RangeEnd)))
	case *pb.TxnRequest:
		for _, c := range r.Compare {
			err = cmp.Or(err, m.may(id, false, c.Key, c.RangeEnd))
		}
		for _, op := range slices.Concat(r.Success, r.Failure) {
			err = cmp.Or(err, m.mayAccess(id, requestOf(op)))
		}
	}
	return err
}

// changeUsers applies a command of the Auth service. Apply undoes it if it fails.
func (m *Model) changeUsers(req proto.Message) (_ proto.Message, err error) {
	u := &m.Users
	u.Users, u.Roles = maps.Clone(u.Users), maps.Clone(u.Roles)
	switch r := req.(type) {
	case *pb.AuthEnableRequest:
		root, exists := u.Users["root"]
		err = cmp.Or(when(!exists, auth.ErrNoRootUser), when(!slices.Contains(root.Roles, "root"), auth.ErrNoRootRole))
		u.Enabled = true
	case *pb.AuthDisableRequest:
		if u.Enabled {
			u.Revision++
		}
		u.Enabled = false
	case *pb.AuthUserAddRequest:
		_, exists := u.Users[r.Name]
		u.Users[r.Name] = User{NoPassword: r.Options.GetNoPassword()}
		err = cmp.Or(when(r.Name == "", auth.ErrUserEmpty), when(exists, auth.ErrUserExists), u.setPassword(r.Name, r.HashedPassword))
	case *pb.AuthUserDeleteRequest:
		err = cmp.Or(u.protect(r.Name), u.findUser(r.Name))
		delete(u.Users, r.Name)
		u.Revision++
	case *pb.AuthUserChangePasswordRequest:
		err = cmp.Or(u.findUser(r.Name), u.setPassword(r.Name, r.HashedPassword))
	case *pb.AuthUserGrantRoleRequest:
		err = cmp.Or(u.findUser(r.User), when(r.Role != "root", u.findRole(r.Role)))
		if u.setRole(r.User, r.Role, true) {
			u.Revision++
		}
	case *pb.AuthUserRevokeRoleRequest:
		err = cmp.Or(when(r.Role == "root", u.protect(r.Name)), u.findUser(r.Name))
		err = cmp.Or(err, when(!u.setRole(r.Name, r.Role, false), auth.ErrRoleNotGranted))
		u.Revision++
	default:
		err = u.changeRoles(req)
		u.Revision++
	}
	if err != nil {
		return nil, err
	}
	return m.responseTo(req)
}

func (u *Users) changeRoles(req proto.Message) (err error) {
	switch r := req.(type) {
	case *pb.AuthRoleAddRequest:
		err = cmp.Or(when(r.Name == "", auth.ErrRoleEmpty), when(u.findRole(r.Name) == nil, auth.ErrRoleExists))
		u.Roles[r.Name] = nil
	case *pb.AuthRoleDeleteRequest:
		err = cmp.Or(u.protect(r.Role), u.findRole(r.Role))
		delete(u.Roles, r.Role)
		for name := range u.Users {
			u.setRole(name, r.Role, false)
		}
	case *pb.AuthRoleGrantPermissionRequest:
		key, end := r.Perm.GetKey(), r.Perm.GetRangeEnd()
		isRange := len(key) > 0 && within(string(key), key, end)
		err = cmp.Or(when(r.Perm == nil, auth.ErrPermissionNotGiven), when(!isRange, auth.ErrInvalidManagement), u.findRole(r.Name))
		all := slices.Clone(u.Roles[r.Name])
		if i := slices.IndexFunc(all, hasRange(key, end)); i >= 0 {
			all[i] = r.Perm
		} else {
			all = append(all, r.Perm)
		}
		slices.SortStableFunc(all, func(a, b *authpb.Permission) int { return bytes.Compare(a.GetKey(), b.GetKey()) })
		u.Roles[r.Name] = all
	case *pb.AuthRoleRevokePermissionRequest:
		left := slices.DeleteFunc(slices.Clone(u.Roles[r.Role]), hasRange(r.Key, r.RangeEnd))
		err = cmp.Or(u.findRole(r.Role), when(len(left) == len(u.Roles[r.Role]), auth.ErrPermissionNotGranted))
		u.Roles[r.Role] = left
	default:
		err = kvcore.ErrMalformed
	}
	return err
}

// protect refuses to remove the user or the role root while they are needed.
func (u *Users) protect(name string) error {
	return when(u.Enabled && name == "root", auth.ErrInvalidManagement)
}

func (u *Users) findUser(name string) error {
	_, exists := u.Users[name]
	return when(!exists, auth.ErrUserNotFound)
}

func (u *Users) findRole(name string) error {
	_, exists := u.Roles[name]
	return when(!exists, auth.ErrRoleNotFound)
}

func (u *Users) setPassword(name, hashed string) error {
	user := u.Users[name]
	password, err := base64.StdEncoding.DecodeString(hashed)
	user.Password = string(password)
	u.Users[name] = user
	u.Revision++
	return when(err != nil && !user.NoPassword, auth.ErrNoPasswordUser)
}

// setRole grants or revokes a role, and reports whether that is a change.
func (u *Users) setRole(name, role string, granted bool) bool {
	user := u.Users[name]
	had := slices.Contains(user.Roles, role)
	user.Roles = slices.DeleteFunc(slices.Clone(user.Roles), func(r string) bool { return r == role })
	if granted {
		user.Roles = append(user.Roles, role)
		slices.Sort(user.Roles)
	}
	u.Users[name] = user
	return had != granted
}

// hasRange returns a function that finds the permission for exactly this range.
func hasRange(key, end []byte) func(*authpb.Permission) bool {
	return func(p *authpb.Permission) bool { return bytes.Equal(p.Key, key) && bytes.Equal(p.RangeEnd, end) }
}

// responseTo returns the response to a request that has only a header.
func (m *Model) responseTo(req proto.Message) (proto.Message, error) {
	name := strings.TrimSuffix(string(proto.MessageName(req)), "Request") + "Response"
	kind, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName(name))
	if err != nil {
		return nil, err
	}
	response := kind.New()
	response.Set(kind.Descriptor().Fields().ByName("header"), protoreflect.ValueOfMessage(m.header().ProtoReflect()))
	return response.Interface(), nil
}
