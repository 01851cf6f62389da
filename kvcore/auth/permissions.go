package auth

import (
	"cmp"
	"slices"
	"sort"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/authpb"
)

// user is a user's record. All tables share it until the record changes.
type user struct {
	*authpb.User
	permissions atomic.Pointer[permissions] // cached by permissionsBy
}

// permissions are what a user's roles allow.
type permissions struct {
	revision    uint64 // of the table that they come from
	root        bool
	read, write ranges
	exceptions  []exception
}

func (r *permissions) allow(kind authpb.Permission_Type, key, rangeEnd []byte) bool {
	return r.root || r.granted(kind).covers(key, rangeEnd)
}

// granted returns the keys for which the roles grant a permission.
func (r *permissions) granted(kind authpb.Permission_Type) ranges {
	if kind == authpb.Permission_WRITE {
		return r.write
	}
	return r.read
}

// permissionsBy returns the user's permissions by a table. It computes them on demand, so that the
// change of a role does no work for each user with that role.
func (u *user) permissionsBy(t *Table) *permissions {
	if known := u.permissions.Load(); known != nil && known.revision == t.revision {
		return known
	}
	var read, write []keyRange
	for _, name := range u.Roles {
		for _, p := range t.role(name).GetKeyPermission() {
			keys := rangeOf(p.Key, p.RangeEnd)
			if p.PermType == authpb.Permission_READ || p.PermType == authpb.Permission_READWRITE {
				read = append(read, keys)
			}
			if p.PermType == authpb.Permission_WRITE || p.PermType == authpb.Permission_READWRITE {
				write = append(write, keys)
			}
		}
	}
	r := &permissions{revision: t.revision, root: slices.Contains(u.Roles, Root), read: merge(read), write: merge(write)}
	r.exceptions = t.exceptionsOf(u.Roles)
	u.permissions.Store(r)
	return r
}

// keyRange is the range [start, end) of keys; an empty end means no upper bound.
type keyRange struct{ start, end string }

// rangeOf returns the range of a key and a range end, as in the API.
func rangeOf(key, rangeEnd []byte) keyRange {
	switch {
	case len(rangeEnd) == 0:
		end := string(key) + "\x00"
		return keyRange{end[:len(key)], end}
	case string(rangeEnd) == "\x00":
		return keyRange{start: string(key)}
	}
	return keyRange{string(key), string(rangeEnd)}
}

func (r keyRange) isEmpty() bool { return r.end != "" && r.end <= r.start }

// reaches reports whether end is at or after other. An empty end means no upper bound.
func reaches(end, other string) bool { return end == "" || other != "" && end >= other }

// ranges is a set of keys: sorted ranges that neither overlap nor touch.
type ranges []keyRange

// merge returns the set of all keys in the given ranges, which may overlap.
func merge(all []keyRange) ranges {
	slices.SortFunc(all, func(a, b keyRange) int { return cmp.Compare(a.start, b.start) })
	var merged ranges
	for _, r := range slices.DeleteFunc(all, keyRange.isEmpty) {
		switch last := len(merged) - 1; {
		case last < 0 || !reaches(merged[last].end, r.start):
			merged = append(merged, r)
		case reaches(r.end, merged[last].end):
			merged[last].end = r.end
		}
	}
	return merged
}

// around returns the range of the set that contains a key.
func (s ranges) around(key []byte) (r keyRange, ok bool) {
	after := sort.Search(len(s), func(i int) bool { return s[i].start > string(key) })
	if after == 0 {
		return r, false
	}
	r = s[after-1]
	return r, r.end == "" || string(key) < r.end
}

// covers reports whether the set contains all keys of a range as in the API, or the start of an empty one. Every member
// does this for each key of each write, so it allocates nothing.
func (s ranges) covers(key, rangeEnd []byte) bool {
	r, ok := s.around(key)
	switch {
	case !ok:
		return false
	case len(rangeEnd) == 0, r.end == "":
		return true
	case string(rangeEnd) == "\x00":
		return false
	}
	return string(rangeEnd) <= r.end
}
