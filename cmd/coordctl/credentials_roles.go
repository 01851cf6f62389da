package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// The roles for locksmith.
const (
	roleReboots  = "reboots"
	roleOperator = "operator"
)

// rolePrefix begins the name of the role for --prefix.
const rolePrefix = "prefix:"

// roleLockViewer reads the keys of all recipes but queues, whose items are data.
const roleLockViewer = "lock-viewer"

const (
	recipesPrefix  = "/coordd/"
	startSlotsName = "starting" // of 50-start-slot.conf
	startSlots     = recipes.DefaultSemaphorePrefix + "/" + startSlotsName + "/"

	// maxBytesOfMachines limits each prefix that machines write, so that none of them can fill a store with the default quota.
	maxBytesOfMachines = 100_000_000
)

// role is a role that `credentials new` grants. Its name decides its permissions, so users share it.
type role struct {
	name        string
	permissions []permit // none: the role is root, or the administrator's own
	limited     []string // prefixes that get maxBytesOfMachines
	fixed       bool     // it gets no further permissions once a user has it
}

// has reports whether one of the role's permissions is for the key.
func (o *role) has(key string) bool {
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
var readEpoch = permit{kind: authpb.Permission_READ, key: recipes.EpochKey}

func (w *rights) roles() (all []role) {
	for _, name := range w.names {
		all = append(all, w.named(name))
	}
	for _, prefix := range w.prefixes {
		all = append(all, role{name: rolePrefix + prefix, permissions: []permit{readEpoch, permitPrefix(authpb.Permission_READWRITE, prefix)}})
	}
	for _, prefix := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(w.prefixes, w.lockPrefixes)))) {
		all = append(all, lockPrefixRole(prefix))
	}
	if w.locks {
		all = append(all, role{name: "locks", permissions: permitAllBut(recipesPrefix, readEpoch)})
	}
	return all
}

// lockPrefixRole permits the recipes whose names have a prefix. The start slots belong to the machines, whatever the prefix.
func lockPrefixRole(prefix string) role {
	permissions := []permit{readEpoch}
	for _, keys := range recipes.KeyPrefixes(prefix) {
		if strings.HasPrefix(startSlots, keys) {
			permissions = append(permissions, permitAllBut(keys, permitPrefix(authpb.Permission_READ, startSlots))...)
		} else {
			permissions = append(permissions, permitPrefix(authpb.Permission_READWRITE, keys))
		}
	}
	return role{name: "lock-prefix:" + prefix, permissions: permissions, fixed: true}
}

func lockViewerRole() role {
	permissions := []permit{readEpoch}
	for _, keys := range recipes.KeyPrefixes("") {
		if keys != recipes.DefaultQueuePrefix+"/" {
			permissions = append(permissions, permitPrefix(authpb.Permission_READ, keys))
		}
	}
	return role{name: roleLockViewer, permissions: permissions, fixed: true}
}

func (w *rights) named(name string) role {
	named, keys, rollouts := role{name: name}, w.locksmithPrefix+"/", slots.RolloutPrefix(w.locksmithPrefix)
	switch name {
	case roleReboots:
		prefixes, policies := slots.OperatorKeys(w.locksmithPrefix)
		var readOnly []permit
		for _, prefix := range prefixes {
			readOnly = append(readOnly, permitPrefix(authpb.Permission_READ, prefix))
		}
		named.permissions = append([]permit{
			{kind: authpb.Permission_READ, key: policies}, // see auth.Table.CheckExceptions
			readEpoch, permitPrefix(authpb.Permission_READ, rollouts), permitPrefix(authpb.Permission_READWRITE, startSlots),
		}, permitAllBut(keys, readOnly...)...)
		named.limited = []string{keys, startSlots}
	case roleOperator:
		named.permissions = []permit{readEpoch, permitPrefix(authpb.Permission_READWRITE, keys), permitPrefix(authpb.Permission_READWRITE, rollouts)}
	case roleLockViewer:
		return lockViewerRole()
	default:
		return named
	}
	if w.locksmithPrefix != slots.DefaultPrefix {
		named.name += ":" + w.locksmithPrefix
	}
	return named
}

// ensure creates or completes the role.
func (o *role) ensure(r request) error {
	missing, err := timedCall(r, o.findMissing)
	if err != nil || len(missing) == 0 {
		return err
	}
	for _, prefix := range o.limited {
		if err := r.timed(func(r request) error { return limitUnlessLimited(r, prefix) }); err != nil {
			r.notef("Warning: %s has no limit, so a machine can fill the store. When all members answer, run this, "+
				"with fewer bytes if the quota is below 2 GiB: coordctl limit %[1]s --bytes %d", prefix, maxBytesOfMachines)
		}
	}
	for _, p := range missing {
		err := r.timed(func(r request) error {
			return errorOf(r.RoleGrantPermission(r.ctx, o.name, p.key, p.end, clientv3.PermissionType(p.kind)))
		})
		if err != nil {
			return fmt.Errorf("the role %s is not complete, so run the command again: %w", o.name, err)
		}
	}
	return nil
}

// findMissing returns the permissions that the role lacks. It adds a role that does not exist, unless it is the administrator's.
func (o *role) findMissing(r request) ([]permit, error) {
	if o.name == auth.Root {
		return nil, nil
	}
	found, err := r.RoleGet(r.ctx, o.name)
	switch isNew := errors.Is(err, rpctypes.ErrRoleNotFound); {
	case isNew && len(o.permissions) == 0:
		return nil, &advisedError{badArguments("there is no role %q", o.name),
			"give reboots, operator, lock-viewer, root (also for the backup), or one that `coordctl role list` shows"}
	case isNew:
		if _, err := r.RoleAdd(r.ctx, o.name); err != nil && !errors.Is(err, rpctypes.ErrRoleAlreadyExist) {
			return nil, err
		}
		return o.permissions, nil
	case err != nil || len(o.permissions) == 0:
		return nil, err
	}
	has := permitsOf(found)
	missing, extra := without(o.permissions, has), without(has, o.permissions)
	switch {
	case len(extra) == 0 && len(missing) > 0 && o.fixed:
		return missing, o.checkMayGrow(r)
	case len(extra) == 0:
	case len(missing) == 0:
		r.notef("Warning: somebody has given the role %s further permissions. `coordctl role get %[1]s` shows them.", o.name)
	default:
		return nil, &advisedError{fmt.Errorf("the role %s exists, with other permissions than this command gives it", o.name),
			fmt.Sprintf("`coordctl role get %s` shows them; give its users a role of another name, and delete it", o.name)}
	}
	return missing, nil
}

// checkMayGrow fails if a user has the role although it is incomplete. An administrator has made or narrowed such a
// role, since this command grants only complete ones.
func (o *role) checkMayGrow(r request) error {
	user, err := findUserWithRole(r, o.name)
	if err != nil || user == "" {
		return err
	}
	found, err := r.RoleGet(r.ctx, o.name) // a concurrent command may have completed and granted it
	if err != nil || len(without(o.permissions, permitsOf(found))) == 0 {
		return err
	}
	return &advisedError{fmt.Errorf("the role %s exists with fewer permissions than this command gives it, and its user %s would gain the others", o.name, user),
		fmt.Sprintf("`coordctl role get %s` shows them; give its users a role of another name, and delete it", o.name)}
}

// findUserWithRole returns a user that has a role, or "".
func findUserWithRole(r request, role string) (string, error) {
	all, err := r.UserList(r.ctx)
	if err != nil {
		return "", err
	}
	for _, name := range all.Users {
		switch user, err := r.UserGet(r.ctx, name); {
		case errors.Is(err, rpctypes.ErrUserNotFound): // deleted meanwhile
		case err != nil:
			return "", err
		case slices.Contains(user.Roles, role):
			return name, nil
		}
	}
	return "", nil
}

func without(all, others []permit) []permit {
	return slices.DeleteFunc(slices.Clone(all), func(p permit) bool { return slices.Contains(others, p) })
}

func limitUnlessLimited(r request, prefix string) error {
	space := coordv1.NewSpaceClient(r.ActiveConnection())
	usage, err := space.GetUsage(r.ctx, &coordv1.GetUsageRequest{Prefix: []byte(prefix), Limited: true})
	isLimit := func(f *coordv1.Folder) bool { return string(f.GetPrefix()) == prefix && f.GetMaxBytes() > 0 }
	if err != nil || slices.ContainsFunc(usage.GetFolders(), isLimit) {
		return err
	}
	if _, err := space.Limit(r.ctx, &coordv1.LimitRequest{Prefix: []byte(prefix), MaxBytes: new(int64(maxBytesOfMachines))}); err != nil {
		return err
	}
	r.notef("Limited %s to %s; lower that if the quota is below 2 GiB. Its history has a limit too, which 'coordctl retention' keeps free.",
		prefix, humanBytes(maxBytesOfMachines))
	return nil
}
