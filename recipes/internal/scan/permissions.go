package scan

import (
	"context"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/txn"
)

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
		hasWholeNames := isBelow && belowName == "" && string(p.RangeEnd) == clientv3.GetPrefixRangeEnd(prefix)
		if hasWholeNames && p.PermType != authpb.Permission_WRITE {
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
