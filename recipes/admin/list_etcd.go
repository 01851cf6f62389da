package admin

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
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/scan"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// listLocks returns all locks, by name and as of one revision: those of recipes, and those of etcdctl lock, etcd's lock
// library and its lock service. Elections in etcd's layout look the same, but their places have a Value.
//
// In etcd's layout a lock's key can have any name, so listLocks finds these keys by their leases. It omits locks whose lease
// has keys that the user may not read. Of other keys it reads only the names of those that a lock may wait for.
func (r lister) listLocks(ctx context.Context, leases clientv3.Lease) (all []listing, err error) {
	etcdKeys, err := r.etcdKeys(ctx, leases)
	if err != nil && !storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return nil, fmt.Errorf("recipes: find the locks in etcd's layout: %w", err)
	}

	err = txn.RestartIfCompacted(func() (err error) {
		all, err = r.readLocks(ctx, etcdKeys)
		return err
	})
	return all, err
}

// readLocks reads the locks of recipes and those that have one of etcdKeys, as of one revision.
func (r lister) readLocks(ctx context.Context, etcdKeys []string) ([]listing, error) {
	kvs, revision, err := r.KeysBelow(ctx, recipes.DefaultLockPrefix)
	if err != nil {
		return nil, err
	}

	found, err := txn.ReadKeys(ctx, r.KV.Read, etcdKeys, revision)
	if err != nil {
		return nil, fmt.Errorf("recipes: list locks in etcd's layout: %w", err)
	}
	inEtcd := map[string][]*mvccpb.KeyValue{}
	for _, kv := range places.OnlyEtcds(found) {
		name, _, _, _ := keys.SplitEtcd(string(kv.Key))
		inEtcd[name] = append(inEtcd[name], kv)
	}

	all := listings(recipes.DefaultLockPrefix, kvs, inEtcd)
	for name, kvs := range inEtcd {
		all = append(all, listing{Name: name, Places: places.Build(nil, kvs)})
	}
	slices.SortFunc(all, func(a, b listing) int { return cmp.Compare(a.Name, b.Name) })
	return confirmed(ctx, r.KV, all, revision)
}

// errTooManyKeys says that a name has more keys below it than places.ReadEtcdKeys reads.
var errTooManyKeys = errors.New("recipes: too many keys below the name")

// etcdKeys returns the keys in etcd's layout that may be places of the wanted names.
func (r lister) etcdKeys(ctx context.Context, leases clientv3.Lease) ([]string, error) {
	if len(r.Names) == 0 {
		return etcdLockKeys(ctx, r.KV, leases)
	}

	found, err := r.keysBelowNames(ctx)
	if errors.Is(err, errTooManyKeys) { // then only the leases lead to the places
		found, err = etcdLockKeys(ctx, r.KV, leases)
	}
	return slices.DeleteFunc(found, func(key string) bool {
		name, _, _, ok := keys.SplitEtcd(key)
		return !ok || !slices.Contains(r.Names, name)
	}), err
}

// keysBelowNames returns the keys below <name>/ for each wanted name that the user may read there.
func (r lister) keysBelowNames(ctx context.Context) ([]string, error) {
	byName := make([][]string, len(r.Names))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(scan.Parallel)
	for i, name := range r.Names {
		reads.Go(func() error {
			kvs, complete, err := places.ReadEtcdKeys(ctx, r.KV.Read, keys.EtcdPath(name), 0)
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

	found := slices.Concat(byName...)
	slices.Sort(found)
	return slices.Compact(found), nil // the keys of "a/b" are below "a/" too
}

// etcdLockKeys returns the keys that are named after their lease, as locks in etcd's layout are.
func etcdLockKeys(ctx context.Context, h *txn.Reads, c clientv3.Lease) ([]string, error) {
	leases, err := txn.HedgeRead(ctx, h, c.Leases)
	if err != nil {
		return nil, err
	}

	byLease := make([][]string, len(leases.Leases))
	asked, ctx := errgroup.WithContext(ctx)
	asked.SetLimit(scan.Parallel)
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
				if keys.IsEtcdKey(string(key), lease.ID) {
					byLease[i] = append(byLease[i], string(key))
				}
			}
			return nil
		})
	}
	err = asked.Wait()
	return slices.Concat(byLease...), err
}

// addCandidates adds a listing in etcd's layout to the elections. A candidate that has a key in both layouts makes them one election,
// and stays one place. It waits for as long as its key in etcd's layout does. Without such a candidate, the two do not exclude each other.
func addCandidates(elections []listing, inEtcd listing) []listing {
	i := slices.IndexFunc(elections, func(l listing) bool { return l.Name == inEtcd.Name })
	if i < 0 {
		return append(elections, inEtcd)
	}

	own := elections[i].Places
	var others []places.Place
	for _, candidate := range inEtcd.Places {
		_, _, attempt, _ := keys.SplitEtcd(candidate.Key)
		j := slices.IndexFunc(own, func(p places.Place) bool { return p.Key == elections[i].Path+keys.HoldersDir+attempt })
		if keys.IsLeader(inEtcd.Name, candidate.BlockedBy) { // that key belongs to one of the places
			candidate.BlockedBy = ""
		}
		if j < 0 {
			others = append(others, candidate)
			continue
		}
		own[j].State, own[j].BlockedBy = candidate.State, candidate.BlockedBy
	}

	hasLeaderKey := slices.ContainsFunc(own, func(p places.Place) bool { return p.OutlivesMirror })
	if len(others) == len(inEtcd.Places) && !hasLeaderKey {
		return append(elections, inEtcd)
	}
	elections[i].Places = append(own, others...)
	places.Sort(elections[i].Places)
	return elections
}
