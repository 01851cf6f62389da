package access

import (
	"cmp"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/reserved"
	"github.com/coordd/coordd/recipes/admin"
)

// These begin the names of the roles for --prefix and --lock-prefix.
const (
	RolePrefix     = "prefix:"
	roleLockPrefix = "lock-prefix:"
)

// maxBytesOfMachines limits each prefix that machines write, so that none of them can fill a store with the default quota.
const maxBytesOfMachines = 100_000_000

// Role is a role that `credentials new` grants. Its name decides its permissions, so users share it.
type Role struct {
	Name        string
	permissions []permit // none: the role is root, or the administrator's own
	limited     []string // prefixes that get maxBytesOfMachines
}

// Has reports whether one of the role's permissions is for the key.
func (o *Role) Has(key string) bool {
	return slices.ContainsFunc(o.permissions, func(p permit) bool { return p.has(key) })
}

// permit is a permission for the keys from key up to end, or without end for that key.
type permit struct {
	kind     authpb.Permission_Type
	key, end string
}

func (p permit) has(key string) bool {
	return key == p.key || key > p.key && (key < p.end || p.end == "\x00")
}

// sameKeys reports whether granting one of two permissions replaces the other.
func (p permit) sameKeys(other permit) bool { return p.key == other.key && p.end == other.end }

func permitsOf(role *clientv3.AuthRoleGetResponse) (all []permit) {
	for _, p := range role.Perm {
		all = append(all, permit{p.PermType, string(p.Key), string(p.RangeEnd)})
	}
	return all
}

func permitPrefix(kind authpb.Permission_Type, prefix string) permit {
	return permit{kind, prefix, clientv3.GetPrefixRangeEnd(prefix)}
}

// permitAllBut permits reading a prefix, and writing it except for the ranges of readOnly, which are in ascending order.
func permitAllBut(prefix string, readOnly ...permit) []permit {
	whole := permitPrefix(authpb.Permission_READ, prefix)
	all, from := []permit{whole}, prefix
	for _, gap := range readOnly {
		all, from = append(all, permit{authpb.Permission_WRITE, from, gap.key}), cmp.Or(gap.end, gap.key+"\x00")
	}
	all = append(all, permit{authpb.Permission_WRITE, from, whole.end})
	return slices.DeleteFunc(all, func(p permit) bool { return p.key == p.end })
}

// readEpoch is for every session of recipes. Who could write the epoch could end everybody's locks.
var readEpoch = permit{kind: authpb.Permission_READ, key: reserved.Epoch}

// HasLocksmithKeys reports whether a built-in role depends on the prefix of locksmith's keys.
func HasLocksmithKeys(name string) bool {
	return name == reserved.RoleReboots || name == reserved.RoleOperator || name == reserved.RoleStatusViewer
}

// builtInRole returns the role that `credentials new` creates under a name.
func builtInRole(name string) (_ Role, ok bool) {
	var found Role
	switch kind, prefix, _ := strings.Cut(name, ":"); {
	case HasLocksmithKeys(kind):
		found = ReservedRole(kind, cmp.Or(prefix, reserved.Locksmith))
	case name == reserved.RoleLocks, name == reserved.RoleLockViewer:
		found = ReservedRole(name, reserved.Locksmith)
	case prefix == "":
		return Role{}, false
	case strings.HasPrefix(name, RolePrefix):
		found = PrefixRole(prefix)
	case strings.HasPrefix(name, roleLockPrefix):
		found = LockPrefixRole(prefix)
	}
	return found, found.Name == name
}

// PrefixRole permits reading and writing the keys with a prefix.
func PrefixRole(prefix string) Role {
	return Role{Name: RolePrefix + prefix, permissions: []permit{readEpoch, permitPrefix(authpb.Permission_READWRITE, prefix)}}
}

// LockPrefixRole permits the recipes whose names have a prefix. The start slots belong to the machines, whatever the prefix.
func LockPrefixRole(prefix string) Role {
	permissions := []permit{readEpoch}
	for _, keys := range admin.KeyPrefixes(prefix) {
		if strings.HasPrefix(reserved.StartSlots, keys) {
			permissions = append(permissions, permitAllBut(keys, permitPrefix(authpb.Permission_READ, reserved.StartSlots))...)
		} else {
			permissions = append(permissions, permitPrefix(authpb.Permission_READWRITE, keys))
		}
	}
	return Role{Name: roleLockPrefix + prefix, permissions: permissions}
}

// ReservedRole derives a role from the table of reserved keys.
func ReservedRole(name, locksmithPrefix string) Role {
	derived, table := Role{Name: name}, reserved.Table(locksmithPrefix)
	for _, e := range table {
		switch {
		case derived.Has(e.Keys): // it lies within an earlier entry
		case slices.Contains(e.Readers, name):
			derived.permissions = append(derived.permissions, permitEntry(authpb.Permission_READ, e))
		case slices.Contains(e.Writers, name):
			derived.permissions = append(derived.permissions, permitWriter(name, e, table)...)
			if name == reserved.RoleReboots {
				derived.limited = append(derived.limited, e.Keys)
			}
		}
	}
	if locksmithPrefix != reserved.Locksmith {
		derived.Name += ":" + locksmithPrefix
	}
	return derived
}

// permitWriter permits the keys of an entry, except for writing those within it that the role only reads. Exceptions
// come first, so that a role never permits too much while it gets its permissions: see auth.Table.CheckExceptions.
func permitWriter(name string, outer reserved.Entry, table []reserved.Entry) []permit {
	var exceptions, readOnly []permit
	for _, e := range table {
		switch {
		case !outer.Contains(e.Keys) || !slices.Contains(e.Readers, name):
		case e.Match == reserved.Pattern:
			exceptions = append(exceptions, permitEntry(authpb.Permission_READ, e))
		default:
			readOnly = append(readOnly, permitEntry(authpb.Permission_READ, e))
		}
	}
	if len(readOnly) == 0 {
		return append(exceptions, permitEntry(authpb.Permission_READWRITE, outer))
	}
	return append(exceptions, permitAllBut(outer.Keys, readOnly...)...)
}

func permitEntry(kind authpb.Permission_Type, e reserved.Entry) permit {
	if e.Match == reserved.Prefix {
		return permitPrefix(kind, e.Keys)
	}
	return permit{kind: kind, key: e.Keys}
}
