package kvtest

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/proto"

	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/kvcore/index"
)

// same returns an error if two values differ. Empty is the same as nil.
func same[T any](got, want T, format string, args ...any) error {
	if cmp.Equal(got, want, cmpopts.EquateEmpty(), cmp.Comparer(proto.Equal)) {
		return nil
	}
	return fmt.Errorf("%s: got %v\nwant %v", fmt.Sprintf(format, args...), got, want)
}

// Compare returns an error if two results differ.
func Compare(got, want kvcore.Result) error {
	switch {
	case !errors.Is(got.Err, want.Err):
		return fmt.Errorf("got error %v, want %v", got.Err, want.Err)
	case want.Err == nil && !proto.Equal(got.Response, want.Response):
		return fmt.Errorf("got %v\nwant %v", got.Response, want.Response)
	}
	return nil
}

// CompareState compares everything in a store and a model except keys and values.
func CompareState(s *kvcore.Store, m *Model) error {
	var alarms []Alarm
	for _, a := range s.Alarms() {
		alarms = append(alarms, Alarm{a.Alarm, a.MemberID})
	}
	err := errors.Join(same(s.Revision(), m.Revision, "revision"), same(s.CompactRevision(), m.Compact, "compact revision"),
		same(alarms, m.sortedAlarms(), "alarms"), compareMembers(s, m), compareUsers(s.Auth(), &m.Users))
	for _, f := range s.Limited(nil) {
		prefix := string(f.Prefix)
		err = errors.Join(err, same(index.Usage{Keys: f.Limit.Keys, Bytes: f.Limit.Bytes}, m.Limits[prefix], "limit of %q", prefix),
			same(index.Usage{Keys: f.Keys, Bytes: f.Bytes}, m.usage(prefix), "usage of %q", prefix))
	}
	ttls := map[int64]int64{}
	for _, id := range s.Leases().List() {
		l, _ := s.Leases().Lookup(id)
		ttls[int64(id)] = l.TTLSeconds
		err = errors.Join(err, same(l.RemainingSeconds, m.Left[int64(id)], "seconds left of lease %d", id),
			same(s.Leases().Keys(id), m.leaseKeys(int64(id)), "keys of lease %d", id))
	}
	return errors.Join(err, same(ttls, m.Leases, "TTLs of the leases"))
}

// compareMembers compares the current and removed members, and the Raft configurations.
func compareMembers(s *kvcore.Store, m *Model) error {
	err := same(s.Members(), m.sortedMembers(), "members")
	for id := range uint64(61) {
		err = errors.Join(err, same(s.Removed(id), m.Removed[id], "member %d is removed", id))
	}
	if s.ConfState() == nil && len(m.Members) == 0 { // a store that never had a member has no configuration
		return err
	}
	return errors.Join(err, same(s.ConfState(), m.ConfState(), "configuration"))
}

func compareUsers(got *auth.Table, want *Users) error {
	err := errors.Join(same(got.Enabled(), want.Enabled, "authentication is on"), same(got.Revision(), want.Revision, "revision of users"),
		same(got.Users(), slices.Sorted(maps.Keys(want.Users)), "users"), same(got.Roles(), slices.Sorted(maps.Keys(want.Roles)), "roles"))
	for name, u := range want.Users {
		roles, missing := got.RolesOf(name)
		err = errors.Join(err, missing, same(roles, u.Roles, "roles of %q", name))
		if hash, unknown := got.PasswordHash(name); unknown == nil {
			err = errors.Join(err, same(string(hash), u.Password, "password of %q", name))
		}
	}
	for name, permissions := range want.Roles {
		if p, missing := got.Permissions(name); name != "root" {
			err = errors.Join(err, missing, same(p, permissions, "permissions of %q", name))
		}
	}
	return err
}
