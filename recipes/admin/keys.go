package admin

import (
	"cmp"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// KeyPrefixes returns the prefixes of the keys of all recipes whose names begin with namePrefix. If namePrefix ends in a
// slash, the name before that slash counts too, as in etcd's layout: "shop/" stands for "shop" and "shop/orders".
//
// A role that may read and write these keys, and read recipes.EpochKey, can use those names and no others. Keys in etcd's layout
// and keys below a Prefix of the caller's own are not included.
func KeyPrefixes(namePrefix string) (prefixes []string) {
	parent, hasParent := strings.CutSuffix(namePrefix, "/")
	for _, kind := range append(Kinds(), Barriers, DoubleBarriers, Latches) {
		prefixes = append(prefixes, kind.Prefix+"/"+keys.Escape(namePrefix))
		if path, err := keys.Path(kind.Prefix, parent); hasParent && err == nil {
			prefixes = append(prefixes, path+"/")
		}
	}
	return prefixes
}

// EtcdLockKeys returns the keys to delete to release the holder of a key in etcd's layout: key itself and, if its name
// has the form <name>/<lease> or <name>/<lease>-<attempt>, the key that MutexOptions.BothLayouts puts with it.
func EtcdLockKeys(key string) []string {
	name, lease, attempt, ok := keys.SplitEtcd(key)
	attempt = cmp.Or(attempt, keys.LeaseAttempt(lease))
	path, err := keys.Path(recipes.DefaultLockPrefix, name)
	if !ok || err != nil || !keys.IsAttempt(attempt) {
		return []string{key}
	}
	return []string{key, path + keys.WritersDir + attempt}
}

// LeaseInKey returns the lease after which a key is named, if it has the form of etcd's layout, and otherwise NoLease. If the key
// has that lease, it belongs to a holder, a waiter or a candidate.
func LeaseInKey(key string) clientv3.LeaseID {
	if _, lease, _, _ := keys.SplitEtcd(key); keys.IsEtcdKey(key, lease) {
		return lease
	}
	return clientv3.NoLease
}
