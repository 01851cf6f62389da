package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// ListLocks returns all locks, by name and as of one revision: those of recipes, and those of etcdctl lock, etcd's lock
// library and its lock service. Elections in etcd's layout look the same, but their places have a Value. In etcd's
// layout a lock's key can have any name, so ListLocks finds these keys by their leases. It omits locks whose lease has
// keys that the user may not read. Of other keys it reads only the names of those that a lock may wait for.
func ListLocks(ctx context.Context, c *clientv3.Client) ([]Listing, error) {
	return newLister(ctx, c).listLocks(ctx, c)
}

func (r *lister) listLocks(ctx context.Context, leases clientv3.Lease) ([]Listing, error) {
	keys, err := r.etcdKeys(ctx, leases)
	if err != nil && !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return nil, fmt.Errorf("recipes: find the locks in etcd's layout: %w", err)
	}
	kvs, revision, err := r.keysBelow(ctx, DefaultLockPrefix)
	if err != nil {
		return nil, err
	}
	inEtcd, err := readLocks(ctx, r.kv.Read, keys, revision)
	if err != nil {
		return nil, fmt.Errorf("recipes: list locks in etcd's layout: %w", err)
	}
	all := listings(DefaultLockPrefix, kvs, inEtcd)
	for name, kvs := range inEtcd {
		all = append(all, Listing{Name: name, Places: buildPlaces(nil, kvs)})
	}
	slices.SortFunc(all, func(a, b Listing) int { return cmp.Compare(a.Name, b.Name) })
	return confirmed(ctx, r.kv, all, revision)
}

// errTooManyKeys says that a name has more keys below it than readEtcdQueue reads.
var errTooManyKeys = errors.New("recipes: too many keys below the name")

// etcdKeys returns the keys in etcd's layout that may be places of the wanted names.
func (r *lister) etcdKeys(ctx context.Context, leases clientv3.Lease) ([]string, error) {
	if len(r.names) == 0 {
		return etcdLockKeys(ctx, r.kv, leases)
	}

	found, err := r.keysBelowNames(ctx)
	if errors.Is(err, errTooManyKeys) { // then only the leases lead to the places
		found, err = etcdLockKeys(ctx, r.kv, leases)
	}
	return slices.DeleteFunc(found, func(key string) bool {
		name, _, _, ok := keys.SplitEtcd(key)
		return !ok || !slices.Contains(r.names, name)
	}), err
}

// keysBelowNames returns the keys below <name>/ for each wanted name that the user may read there.
func (r *lister) keysBelowNames(ctx context.Context) ([]string, error) {
	byName := make([][]string, len(r.names))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(parallelReads)
	for i, name := range r.names {
		reads.Go(func() error {
			kvs, complete, err := readEtcdQueue(ctx, r.kv.Read, keys.EtcdPath(name), 0, 0, func([]*mvccpb.KeyValue) bool { return false })
			switch {
			case txn.IsDenied(err):
				return nil
			case err != nil:
				return err
			case !complete:
				return errTooManyKeys
			}
			for _, kv := range kvs {
				byName[i] = append(byName[i], string(kv.Key))
			}
			return nil
		})
	}
	if err := reads.Wait(); err != nil {
		return nil, err
	}

	keys := slices.Concat(byName...)
	slices.Sort(keys)
	return slices.Compact(keys), nil // the keys of "a/b" are below "a/" too
}

// etcdLockKeys returns the keys that are named after their lease, as locks in etcd's layout are.
func etcdLockKeys(ctx context.Context, h *txn.Reads, c clientv3.Lease) (keys []string, err error) {
	leases, err := txn.HedgeRead(ctx, h, c.Leases)
	if err != nil {
		return nil, err
	}
	byLease := make([][]string, len(leases.Leases))
	asked, ctx := errgroup.WithContext(ctx)
	asked.SetLimit(parallelReads)
	for i, lease := range leases.Leases {
		asked.Go(func() error {
			found, err := txn.HedgeRead(ctx, h, func(ctx context.Context) (*clientv3.LeaseTimeToLiveResponse, error) {
				return c.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
			})
			if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
				return nil
			}
			if err != nil {
				return err
			}
			for _, key := range found.Keys {
				if isEtcdLock(Place{Key: string(key), Lease: lease.ID}) {
					byLease[i] = append(byLease[i], string(key))
				}
			}
			return nil
		})
	}
	err = asked.Wait()
	return slices.Concat(byLease...), err
}

// readLocks reads the keys as of a revision and groups those of locks by name.
func readLocks(ctx context.Context, read txn.Reader, wanted []string, at int64) (map[string][]*mvccpb.KeyValue, error) {
	found := map[string][]*mvccpb.KeyValue{}
	for some := range slices.Chunk(wanted, txn.MaxReads) {
		var ops []clientv3.Op
		for _, key := range some {
			ops = append(ops, clientv3.OpGet(key, clientv3.WithRev(at)))
		}
		resp, err := read(ctx, ops...)
		if err != nil {
			return nil, err
		}
		for i, key := range some {
			if kv := txn.Key(resp, i); kv != nil && isEtcdLock(etcdPlace(kv)) {
				name, _, _, _ := keys.SplitEtcd(key)
				found[name] = append(found[name], kv)
			}
		}
	}
	return found, nil
}
