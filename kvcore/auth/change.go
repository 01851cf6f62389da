package auth

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore/backend"
	"github.com/coordd/coordd/proto/coordpb"
)

// Save receives each record that a change writes; a nil value deletes the record.
type Save func(bucket backend.Bucket, key, value []byte)

// Apply applies one of the Auth service's requests that change users or roles. It returns
// the new table and the response, which contains header. A failed request changes and
// saves nothing. Apply does not check who makes the request. Other requests get no response.
func (t *Table) Apply(req proto.Message, header *pb.ResponseHeader, save Save) (*Table, proto.Message, error) {
	saved := false
	c := &change{Table: *t, save: func(bucket backend.Bucket, key, value []byte) {
		saved = true
		save(bucket, key, value)
	}}
	c.users, c.roles = t.users.Copy(), t.roles.Copy()
	var response proto.Message
	var err error
	switch r := req.(type) {
	case *pb.AuthEnableRequest:
		response, err = &pb.AuthEnableResponse{Header: header}, c.enable()
	case *pb.AuthDisableRequest:
		response, err = &pb.AuthDisableResponse{Header: header}, c.disable()
	case *pb.AuthUserAddRequest:
		response, err = &pb.AuthUserAddResponse{Header: header}, c.addUser(r)
	case *pb.AuthUserDeleteRequest:
		response, err = &pb.AuthUserDeleteResponse{Header: header}, c.deleteUser(r.Name)
	case *pb.AuthUserChangePasswordRequest:
		response, err = &pb.AuthUserChangePasswordResponse{Header: header}, c.changePassword(r)
	case *pb.AuthUserGrantRoleRequest:
		response, err = &pb.AuthUserGrantRoleResponse{Header: header}, c.grantRole(r.User, r.Role)
	case *pb.AuthUserRevokeRoleRequest:
		response, err = &pb.AuthUserRevokeRoleResponse{Header: header}, c.revokeRole(r.Name, r.Role)
	case *pb.AuthRoleAddRequest:
		response, err = &pb.AuthRoleAddResponse{Header: header}, c.addRole(r.Name)
	case *pb.AuthRoleDeleteRequest:
		response, err = &pb.AuthRoleDeleteResponse{Header: header}, c.deleteRole(r.Role)
	case *pb.AuthRoleGrantPermissionRequest:
		response, err = &pb.AuthRoleGrantPermissionResponse{Header: header}, c.grantPermission(r.Name, r.Perm)
	case *pb.AuthRoleRevokePermissionRequest:
		response, err = &pb.AuthRoleRevokePermissionResponse{Header: header}, c.revokePermission(r)
	default:
		return t, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	if _, enables := req.(*pb.AuthEnableRequest); saved && !enables {
		c.revision++
		save(backend.Auth, revisionKey, binary.BigEndian.AppendUint64(nil, c.revision))
	}
	return &c.Table, response, nil
}

// change is a table under construction.
type change struct {
	Table
	save Save
}

func (c *change) enable() error {
	u := c.user(Root)
	switch {
	case c.enabled:
		return nil
	case u == nil:
		return ErrNoRootUser
	case !slices.Contains(u.Roles, Root):
		return ErrNoRootRole
	}
	c.enabled = true
	c.save(backend.Auth, enabledKey, []byte{1})
	return nil
}

func (c *change) disable() error {
	if c.enabled {
		c.enabled = false
		c.save(backend.Auth, enabledKey, []byte{0})
	}
	return nil
}

func (c *change) putUser(record *authpb.User) {
	c.users.Set(string(record.Name), &user{User: record})
	c.save(backend.AuthUsers, record.Name, coordpb.Canonical(record))
}

func (c *change) putRole(record *authpb.Role) {
	c.roles.Set(string(record.Name), record)
	c.save(backend.AuthRoles, record.Name, coordpb.Canonical(record))
}

func (c *change) addUser(r *pb.AuthUserAddRequest) error {
	switch {
	case r.Name == "":
		return ErrUserEmpty
	case len(r.Name) > backend.MaxKeyBytes:
		return ErrNameTooLong
	case c.user(r.Name) != nil:
		return ErrUserExists
	}
	record := &authpb.User{Name: []byte(r.Name), Options: cmp.Or(r.Options, &authpb.UserAddOptions{})}
	return c.setPassword(record, r.HashedPassword)
}

func (c *change) deleteUser(name string) error {
	switch {
	case c.enabled && name == Root:
		return ErrInvalidManagement
	case c.user(name) == nil:
		return ErrUserNotFound
	}
	c.users.Delete(name)
	c.save(backend.AuthUsers, []byte(name), nil)
	return nil
}

func (c *change) changePassword(r *pb.AuthUserChangePasswordRequest) error {
	u := c.user(r.Name)
	if u == nil {
		return ErrUserNotFound
	}
	return c.setPassword(proto.CloneOf(u.User), r.HashedPassword)
}

// setPassword stores a user with the bcrypt hash of a request. An empty hash matches no password.
func (c *change) setPassword(record *authpb.User, hashed string) (err error) {
	if record.Options.GetNoPassword() {
		record.Password = nil
	} else if record.Password, err = base64.StdEncoding.DecodeString(hashed); err != nil {
		return ErrNoPasswordUser // as in etcd
	}
	c.putUser(record)
	return nil
}

func (c *change) grantRole(user, role string) error {
	u := c.user(user)
	switch {
	case u == nil:
		return ErrUserNotFound
	case role != Root && c.role(role) == nil:
		return ErrRoleNotFound
	}
	if i, granted := slices.BinarySearch(u.Roles, role); !granted {
		record := proto.CloneOf(u.User)
		record.Roles = slices.Insert(record.Roles, i, role)
		c.putUser(record)
	}
	return nil
}

func (c *change) revokeRole(user, role string) error {
	u := c.user(user)
	switch {
	case c.enabled && user == Root && role == Root:
		return ErrInvalidManagement
	case u == nil:
		return ErrUserNotFound
	case !slices.Contains(u.Roles, role):
		return ErrRoleNotGranted
	}
	record := proto.CloneOf(u.User)
	record.Roles = slices.DeleteFunc(record.Roles, func(r string) bool { return r == role })
	c.putUser(record)
	return nil
}

func (c *change) addRole(name string) error {
	switch {
	case name == "":
		return ErrRoleEmpty
	case len(name) > backend.MaxKeyBytes:
		return ErrNameTooLong
	case c.role(name) != nil:
		return ErrRoleExists
	}
	c.putRole(&authpb.Role{Name: []byte(name)})
	return nil
}

func (c *change) deleteRole(name string) error {
	switch {
	case c.enabled && name == Root:
		return ErrInvalidManagement
	case c.role(name) == nil:
		return ErrRoleNotFound
	}
	c.roles.Delete(name)
	c.save(backend.AuthRoles, []byte(name), nil)
	for _, user := range c.Users() {
		_ = c.revokeRole(user, name) // fails only if the user does not have the role
	}
	return nil
}

func (c *change) grantPermission(name string, p *authpb.Permission) error {
	role := c.role(name)
	switch {
	case p == nil:
		return ErrPermissionNotGiven
	case len(p.Key) == 0 || rangeOf(p.Key, p.RangeEnd).isEmpty():
		return ErrInvalidManagement
	case role == nil:
		return ErrRoleNotFound
	}
	role = proto.CloneOf(role)
	i := slices.IndexFunc(role.KeyPermission, hasKeys(p.Key, p.RangeEnd))
	if i >= 0 {
		role.KeyPermission[i].PermType = p.PermType
	} else {
		i = slices.IndexFunc(role.KeyPermission, func(o *authpb.Permission) bool { return bytes.Compare(o.Key, p.Key) > 0 })
		if i < 0 {
			i = len(role.KeyPermission)
		}
		p = &authpb.Permission{PermType: p.PermType, Key: p.Key, RangeEnd: p.RangeEnd}
		role.KeyPermission = slices.Insert(role.KeyPermission, i, p)
	}
	c.putRole(role)
	return nil
}

func (c *change) revokePermission(r *pb.AuthRoleRevokePermissionRequest) error {
	role := c.role(r.Role)
	if role == nil {
		return ErrRoleNotFound
	}
	revoked := hasKeys(r.Key, r.RangeEnd)
	if !slices.ContainsFunc(role.KeyPermission, revoked) {
		return ErrPermissionNotGranted
	}
	role = proto.CloneOf(role)
	role.KeyPermission = slices.DeleteFunc(role.KeyPermission, revoked)
	c.putRole(role)
	return nil
}

// hasKeys matches the permissions for exactly this range.
func hasKeys(key, rangeEnd []byte) func(*authpb.Permission) bool {
	return func(p *authpb.Permission) bool { return bytes.Equal(p.Key, key) && bytes.Equal(p.RangeEnd, rangeEnd) }
}
