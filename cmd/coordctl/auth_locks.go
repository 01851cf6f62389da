package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/recipes"
)

// While users are off, a lock also has a key below NAME/, for etcdctl. Only a user who may write all keys of a lease may
// renew it. So turning users on can end the locks of those who may write only /coordd/.

const maxPrefixesShown = 10

// checkLocksSurvive fails if users are off, and turning them on would end locks.
func checkLocksSurvive(r request) error {
	status, err := timedCall(r, func(r request) (*clientv3.AuthStatusResponse, error) { return r.AuthStatus(r.ctx) })
	if err != nil || status.Enabled {
		return err
	}
	leases, err := keysOfLockLeases(r)
	if err != nil || len(leases) == 0 {
		return err
	}
	users, err := writePermissions(r)
	if err != nil {
		return err
	}
	missing := map[string]bool{}
	for _, keys := range leases {
		for _, key := range forbiddenToHolder(users, keys) {
			missing[line.Printable(key[:strings.LastIndexByte(key, '/')+1])] = true
		}
	}
	if len(missing) == 0 {
		return nil
	}
	prefixes := slices.Sorted(maps.Keys(missing))
	return &advisedError{
		fmt.Errorf("holders would lose their locks, which also have keys that their users may not write, in: %s", line.Few(prefixes, ", ", maxPrefixesShown)),
		fmt.Sprintf("permit each, as with `coordctl role grant-permission locks readwrite --prefix %s`; if root holds them, add --force. Holders without credentials lose theirs anyway: `coordctl secret status` lists hosts that call without TLS", prefixes[0]),
	}
}

// keysOfLockLeases returns the keys of each lease that holds or waits for a lock.
func keysOfLockLeases(r request) (map[int64][]string, error) {
	found, err := timedCall(r, func(r request) (*clientv3.GetResponse, error) {
		return r.Get(r.ctx, recipes.DefaultLockPrefix+"/", clientv3.WithPrefix())
	})
	if err != nil {
		return nil, err
	}
	leases := map[int64][]string{}
	for _, kv := range found.Kvs {
		if kv.Lease == 0 || leases[kv.Lease] != nil {
			continue
		}
		lease, err := timedCall(r, func(r request) (*clientv3.LeaseTimeToLiveResponse, error) {
			return r.TimeToLive(r.ctx, clientv3.LeaseID(kv.Lease), clientv3.WithAttachedKeys())
		})
		if err != nil {
			return nil, err
		}
		for _, key := range lease.Keys {
			leases[kv.Lease] = append(leases[kv.Lease], string(key))
		}
	}
	return leases, nil
}

// writePermissions returns what each user may write, not counting the role root.
func writePermissions(r request) (users [][]permit, err error) {
	names, err := timedCall(r, func(r request) (*clientv3.AuthUserListResponse, error) { return r.UserList(r.ctx) })
	if err != nil {
		return nil, err
	}
	roles := map[string][]permit{"root": nil}
	for _, name := range names.Users {
		user, err := timedCall(r, func(r request) (*clientv3.AuthUserGetResponse, error) { return r.UserGet(r.ctx, name) })
		if err != nil {
			return nil, err
		}
		var all []permit
		for _, role := range user.Roles {
			if _, known := roles[role]; !known {
				found, err := timedCall(r, func(r request) (*clientv3.AuthRoleGetResponse, error) { return r.RoleGet(r.ctx, role) })
				if err != nil {
					return nil, err
				}
				roles[role] = slices.DeleteFunc(permitsOf(found), func(p permit) bool { return p.kind == authpb.Permission_READ })
			}
			all = append(all, roles[role]...)
		}
		users = append(users, all)
	}
	return users, nil
}

// forbiddenToHolder returns the keys of a lease that its likely holder may not write: the user who may write most of them.
// If no user may write any of them, the holder is root, and the result is empty.
func forbiddenToHolder(users [][]permit, keys []string) (fewest []string) {
	count := len(keys)
	for _, permits := range users {
		forbidden := slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
			return slices.ContainsFunc(permits, func(p permit) bool { return p.has(key) })
		})
		if len(forbidden) < count {
			fewest, count = forbidden, len(forbidden)
		}
	}
	return fewest
}
