// Package auth stores users and roles, and decides what each user may do. Replicated
// commands create a new Table of them. Tokens identify users whose password was checked.
//
// This package is not meant for users, and may change in any release.
package auth

import (
	"crypto/sha256"
	"encoding/base64"
	"slices"

	"github.com/tidwall/btree"
	"go.etcd.io/etcd/api/v3/authpb"
)

// Root is the name of the user, and of the role, that may do everything.
const Root = "root"

// Identity is the user who makes a request, and the revision of the table that identified
// the user. The zero value means no user.
type Identity struct {
	User     string
	Revision uint64
}

// Table holds the users and roles at one moment. It never changes.
type Table struct {
	enabled  bool
	revision uint64 // at least 1
	// A change copies these maps in constant time, for any size.
	users *btree.Map[string, *user]
	roles *btree.Map[string, *authpb.Role]
}

// Enabled reports whether requests need a user.
func (t *Table) Enabled() bool { return t.enabled }

// Revision returns a counter that starts at 1. It rises with each change of users, roles
// and permissions, and when authentication is disabled.
func (t *Table) Revision() uint64 { return t.revision }

// Users returns the names of all users, sorted.
func (t *Table) Users() []string { return t.users.Keys() }

// Has reports whether a user exists.
func (t *Table) Has(user string) bool { return t.user(user) != nil }

// Roles returns the names of all roles, sorted.
func (t *Table) Roles() []string { return t.roles.Keys() }

// RolesOf returns the roles of a user, sorted, or ErrUserNotFound.
func (t *Table) RolesOf(name string) ([]string, error) {
	u := t.user(name)
	if u == nil {
		return nil, ErrUserNotFound
	}
	return slices.Clone(u.Roles), nil
}

// Permissions returns a role's permissions by key, or ErrRoleNotFound. Do not modify them.
func (t *Table) Permissions(name string) ([]*authpb.Permission, error) {
	role := t.role(name)
	switch {
	case role == nil:
		return nil, ErrRoleNotFound
	case name == Root:
		return []*authpb.Permission{{PermType: authpb.Permission_READWRITE, Key: []byte{}, RangeEnd: []byte{0}}}, nil
	}
	return slices.Clone(role.KeyPermission), nil
}

// PasswordHash returns the bcrypt hash of a user's password. It fails with ErrNotEnabled,
// ErrNoPasswordUser, or ErrWrongPassword if there is no such user.
func (t *Table) PasswordHash(name string) ([]byte, error) {
	u := t.user(name)
	switch {
	case !t.enabled:
		return nil, ErrNotEnabled
	case u == nil:
		return nil, ErrWrongPassword
	case u.Options.GetNoPassword():
		return nil, ErrNoPasswordUser
	}
	return u.Password, nil
}

// StoredHash is like PasswordHash, but also works while authentication is disabled. It is
// empty if the user does not exist or has no password.
func (t *Table) StoredHash(name string) []byte {
	if u := t.user(name); u != nil && !u.Options.GetNoPassword() {
		return u.Password
	}
	return nil
}

// NoPassword reports whether a user exists that can have no password.
func (t *Table) NoPassword(name string) bool {
	u := t.user(name)
	return u != nil && u.Options.GetNoPassword()
}

// Login returns an identifier of the user's current password. It changes each time the
// password is set, even to the same one. It reveals nothing about the password, because
// its source, the hash, contains 128 random bits. ok is false if there is no such user.
func (t *Table) Login(user string) (login string, ok bool) {
	u := t.user(user)
	if u == nil {
		return "", false
	}
	sum := sha256.Sum256(u.Password)
	return base64.RawURLEncoding.EncodeToString(sum[:16]), true
}

// Permit checks whether a user may read or write all keys in a range, given as in a range
// request. It fails with ErrUserEmpty, ErrOldRevision or ErrDenied.
func (t *Table) Permit(id Identity, kind authpb.Permission_Type, key, rangeEnd []byte) error {
	switch {
	case !t.enabled:
		return nil
	case id.Revision == 0:
		return ErrUserEmpty
	case id.Revision < t.revision:
		return ErrOldRevision
	}
	if u := t.user(id.User); u == nil || !u.permissionsBy(t).allow(kind, key, rangeEnd) {
		return ErrDenied
	}
	return nil
}

// NextToCheck is for a caller that checks many keys in ascending order, and has just found that a user has a permission for
// key. It returns the lowest key after that for which Permit or CheckExceptions may fail. ok is false if there is none.
func (t *Table) NextToCheck(id Identity, kind authpb.Permission_Type, key string) (next string, ok bool) {
	u := t.user(id.User)
	if u == nil {
		return key + "\x00", true
	}

	p := u.permissionsBy(t)
	r, isGranted := p.granted(kind).around([]byte(key))
	if !isGranted || len(p.exceptions) > 0 {
		return key + "\x00", true
	}
	return r.end, r.end != ""
}

// CheckAdmin checks whether a user may do what requires role root. It fails with
// ErrUserEmpty, ErrUserNotFound or ErrDenied.
func (t *Table) CheckAdmin(id Identity) error {
	switch u := t.user(id.User); {
	case !t.enabled:
		return nil
	case id.User == "":
		return ErrUserEmpty
	case u == nil:
		return ErrUserNotFound
	case !slices.Contains(u.Roles, Root):
		return ErrDenied
	}
	return nil
}

// CheckKnown allows every identified user. It fails with ErrUserEmpty.
func (t *Table) CheckKnown(id Identity) error {
	if t.enabled && id == (Identity{}) {
		return ErrUserEmpty
	}
	return nil
}

// user and role return nil if the name does not exist.
func (t *Table) user(name string) *user {
	u, _ := t.users.Get(name)
	return u
}

func (t *Table) role(name string) *authpb.Role {
	r, _ := t.roles.Get(name)
	return r
}
