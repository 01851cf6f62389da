package recipes

import (
	"context"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// KeyPrefixes returns the prefixes of the keys of all recipes whose names begin with namePrefix. If namePrefix ends in a
// slash, the name before that slash counts too, as in etcd's layout: "shop/" stands for "shop" and "shop/orders".
//
// A role that may read and write these keys, and read EpochKey, can use those names and no others. Keys in etcd's layout
// and keys below a Prefix of the caller's own are not included.
func KeyPrefixes(namePrefix string) (prefixes []string) {
	parent, hasParent := strings.CutSuffix(namePrefix, "/")
	for _, kind := range []string{
		DefaultLockPrefix, DefaultSemaphorePrefix, DefaultElectionPrefix, DefaultQueuePrefix,
		DefaultBarrierPrefix, DefaultDoubleBarrierPrefix, DefaultLatchPrefix,
	} {
		prefixes = append(prefixes, kind+"/"+keys.Escape(namePrefix))
		if path, err := keys.Path(kind, parent); hasParent && err == nil {
			prefixes = append(prefixes, path+"/")
		}
	}
	return prefixes
}

// ownPermissions returns the permissions of a client's user. Every user may read its own roles. There are none if kv is
// no client, or does not know the name of its user.
func ownPermissions(ctx context.Context, kv *txn.Reads) (all []*authpb.Permission, err error) {
	c, isClient := kv.KV.(*clientv3.Client)
	if !isClient || c.Username == "" {
		return nil, nil
	}
	user, err := txn.HedgeRead(ctx, kv, func(ctx context.Context) (*clientv3.AuthUserGetResponse, error) { return c.UserGet(ctx, c.Username) })
	if err != nil {
		return nil, err
	}
	for _, name := range user.Roles {
		role, err := txn.HedgeRead(ctx, kv, func(ctx context.Context) (*clientv3.AuthRoleGetResponse, error) { return c.RoleGet(ctx, name) })
		if err != nil {
			return nil, err
		}
		all = append(all, role.Perm...)
	}
	return all, nil
}

// readablePrefixes returns the prefixes below a kind's prefix that the permissions allow to read. They are sorted and
// disjoint. It omits a prefix with only some keys of a name, because those do not tell who holds it.
func readablePrefixes(permissions []*authpb.Permission, kind string) (disjoint []string) {
	var all []string
	for _, p := range permissions {
		prefix := string(p.Key)
		rest, isBelow := strings.CutPrefix(prefix, kind+"/")
		_, belowName, _ := strings.Cut(rest, "/")
		if isBelow && belowName == "" && p.PermType != authpb.Permission_WRITE && string(p.RangeEnd) == clientv3.GetPrefixRangeEnd(prefix) {
			all = append(all, prefix)
		}
	}
	slices.Sort(all)
	for _, prefix := range all {
		if len(disjoint) == 0 || !strings.HasPrefix(prefix, disjoint[len(disjoint)-1]) {
			disjoint = append(disjoint, prefix)
		}
	}
	return disjoint
}
