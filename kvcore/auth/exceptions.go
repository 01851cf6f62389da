package auth

import (
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
)

// An exception makes keys read-only that lie between keys which a role may write. Ranges cannot say that.
//
// It is a permission to read a single key with "/*/" in it, such as groups/*/policy. The star stands for any number of segments.
type exception struct {
	before, after string // the text around the star
	permitted     ranges // what the user's roles without this exception may write
}

func exceptionOf(p *authpb.Permission) (e exception, ok bool) {
	before, after, ok := strings.Cut(string(p.Key), "/*/")
	return exception{before: before + "/", after: "/" + after}, ok && p.PermType == authpb.Permission_READ && len(p.RangeEnd) == 0
}

// exceptionsOf returns the exceptions of a user with these roles.
func (t *Table) exceptionsOf(roles []string) (all []exception) {
	for _, name := range roles {
		for _, p := range t.role(name).GetKeyPermission() {
			if e, ok := exceptionOf(p); ok {
				e.permitted = t.writableDespite(p, roles)
				all = append(all, e)
			}
		}
	}
	return all
}

// writableDespite returns what those of the roles may write that do not have the exception.
func (t *Table) writableDespite(exception *authpb.Permission, roles []string) ranges {
	isSame := func(p *authpb.Permission) bool {
		return p.PermType == authpb.Permission_READ && hasKeys(exception.Key, nil)(p)
	}
	var write []keyRange
	for _, name := range roles {
		granted := t.role(name).GetKeyPermission()
		if slices.ContainsFunc(granted, isSame) {
			continue
		}
		for _, p := range granted {
			if p.PermType == authpb.Permission_WRITE || p.PermType == authpb.Permission_READWRITE {
				write = append(write, rangeOf(p.Key, p.RangeEnd))
			}
		}
	}
	return merge(write)
}

// concerns reports whether a key matches, or a range has keys that begin like those that do.
func (e *exception) concerns(key, rangeEnd []byte) bool {
	isBelow := strings.HasPrefix(string(key), e.before)
	if len(rangeEnd) == 0 {
		return isBelow && strings.HasSuffix(string(key), e.after)
	}
	r := rangeOf(key, rangeEnd)
	return isBelow || r.start < e.before && !reaches(e.before, r.end)
}

// CheckExceptions fails with ErrDenied if an exception of the user's roles refuses a write that Permit allows. A role's
// permission to read a single key with "/*/" in it, such as groups/*/policy, excepts the matching keys from what that role
// may write.
//
// Earlier releases know no exceptions, so they must not decide about a replicated command: check them before proposing it.
// That is enough, because Permit refuses the command if users or roles have changed since.
func (t *Table) CheckExceptions(id Identity, key, rangeEnd []byte) error {
	u := t.user(id.User)
	if !t.enabled || u == nil {
		return nil
	}
	p := u.permissionsBy(t)
	for i := range p.exceptions {
		if e := &p.exceptions[i]; !p.root && e.concerns(key, rangeEnd) && !e.permitted.covers(key, rangeEnd) {
			return ErrDenied
		}
	}
	return nil
}
