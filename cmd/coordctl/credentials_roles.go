package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/kvcore/auth"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
)

// The roles for locksmith.
const (
	roleReboots  = "reboots"
	roleOperator = "operator"
)

const (
	recipesPrefix = "/coordd/"
	startSlots    = recipes.DefaultSemaphorePrefix + "/starting/" // of 50-start-slot.conf

	// maxBytesOfMachines limits each prefix that machines write, so that none of them can fill a store with the default quota.
	maxBytesOfMachines = 100_000_000
)

// rights are the flags that say what new credentials may do.
type rights struct {
	names, prefixes []string
	locks           bool
	locksmithPrefix string
}

func (w *rights) bind(f *pflag.FlagSet) {
	f.StringSliceVar(&w.names, "role", nil, "`role` of the user: reboots, operator, root, or one that exists; can be repeated")
	f.StringArrayVar(&w.prefixes, "prefix", nil, "permit the keys with this `prefix`; can be repeated")
	f.BoolVar(&w.locks, "locks", false, "permit all locks, elections and queues")
	f.StringVar(&w.locksmithPrefix, "locksmith-prefix", slots.DefaultPrefix, "store.prefix of locksmithd, for the roles reboots and operator")
	setChoices(f, "role", roleReboots, roleOperator, auth.Root)
}

func (w *rights) check(r request) error {
	switch {
	case len(w.names)+len(w.prefixes) == 0 && !w.locks:
		return badArguments("say what the user may do: --role reboots, --role operator, --role root, --prefix PREFIX or --locks")
	case slices.Contains(w.names, ""):
		return badArguments("--role is empty")
	case slices.Contains(w.prefixes, ""):
		return badArguments("--prefix is empty; for all keys, give --role root")
	case r.changed("locksmith-prefix") && !slices.Contains(w.names, roleReboots) && !slices.Contains(w.names, roleOperator):
		return badArguments("--locksmith-prefix needs --role reboots or --role operator")
	case setting.Name(w.locksmithPrefix) != nil, strings.Trim(w.locksmithPrefix, "/") != w.locksmithPrefix, strings.Contains(w.locksmithPrefix, "*"):
		return badArguments("--locksmith-prefix %q must be a name without * that neither begins nor ends with a slash", w.locksmithPrefix)
	}
	for _, prefix := range w.prefixes {
		if !strings.HasSuffix(prefix, "/") {
			r.notef("Warning: --prefix %q does not end with a slash, so it also permits keys such as %q.", prefix, prefix+"2/x")
		}
	}
	return nil
}

// role is a role that `credentials new` grants. Its name decides its permissions, so users share it.
type role struct {
	name        string
	permissions []permit // none: the role is root, or the administrator's own
	limited     []string // prefixes that get maxBytesOfMachines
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
	return append(all, permit{authpb.Permission_WRITE, from, whole.end})
}

// readEpoch is for every session of recipes. Who could write the epoch could end everybody's locks.
var readEpoch = permit{kind: authpb.Permission_READ, key: recipes.EpochKey}

func (w *rights) roles() (all []role) {
	for _, name := range w.names {
		all = append(all, w.named(name))
	}
	for _, prefix := range w.prefixes {
		all = append(all, role{name: "prefix:" + prefix, permissions: []permit{readEpoch, permitPrefix(authpb.Permission_READWRITE, prefix)}})
	}
	if w.locks {
		all = append(all, role{name: "locks", permissions: permitAllBut(recipesPrefix, readEpoch)})
	}
	return all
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
			"give reboots, operator, root (also for the backup), or one that `coordctl role list` shows"}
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
	case len(extra) == 0:
	case len(missing) == 0:
		r.notef("Warning: somebody has given the role %s further permissions. `coordctl role get %[1]s` shows them.", o.name)
	default:
		return nil, &advisedError{fmt.Errorf("the role %s exists, with other permissions than this command gives it", o.name),
			fmt.Sprintf("`coordctl role get %s` shows them; give its users a role of another name, and delete it", o.name)}
	}
	return missing, nil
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
