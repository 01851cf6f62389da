package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/internal/export"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/scan"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Listing lists the holders and waiters of one name.
type Listing struct {
	Name   string          `json:"name"`
	Path   string          `json:"-"`               // what its keys begin with, without the slash; "" if all are in etcd's layout
	Limit  *int64          `json:"limit,omitempty"` // of a semaphore that has one; see ListKinds for rounds and latches
	Places []recipes.Place `json:"places"`          // holders first, then waiters, in the order of their turns
}

// listing is a Listing while it is put together.
type listing struct {
	Name, Path string
	Limit      *int64
	Places     []places.Place
}

func exportListings(found []listing) (all []Listing) {
	for _, l := range found {
		all = append(all, Listing{Name: l.Name, Path: l.Path, Limit: l.Limit, Places: export.Places(l.Places)})
	}
	return all
}

// lister reads the listings of one call.
type lister struct{ *scan.Scanner }

// KindListing lists the holders and waiters of one kind, by name.
type KindListing struct {
	Kind     recipes.Kind
	Listings []Listing
	Prefixes []string // of the keys that were read: all of the kind, or those that the user may read
}

// Covers reports whether the keys of a name were read. If not, the name may have holders that are not listed.
func (l KindListing) Covers(name string) bool { return scan.Covers(l.Prefixes, l.Kind.Prefix, name) }

// ListKinds returns the holders and waiters of the given kinds. Locks and elections with default prefixes include those
// of etcdctl and of etcd's library. ListKinds omits the kinds that the user may not read, and fails if the user may
// read none. Of a kind that the user may read in part, it lists that part, as List does. It omits idle semaphores, which have
// only a limit: ListNames lists them by name, and List lists all.
//
// Besides those of Kinds, it knows three kinds that make programs wait:
//
//   - "barrier" lists the closed barriers. Each has one place: who has closed it.
//   - "double-barrier" has a Listing for each round with parties, so a name can occur twice. Until the round opens, Limit is
//     the number of its parties. A party is Waiting, Unknown until it has confirmed a full round, and Holding in an open one.
//   - "latch" has the count as Limit. Each operation that is done is a Released place, with its id as Value.
func ListKinds(ctx context.Context, c *clientv3.Client, kinds []recipes.Kind) (all []KindListing, err error) {
	return ListNames(ctx, c, kinds, nil)
}

// ListNames is ListKinds for some names; none means all. It reads only the keys of these names, so its cost does not
// grow with the other locks and leases of the store.
func ListNames(ctx context.Context, c *clientv3.Client, kinds []recipes.Kind, names []string) (all []KindListing, err error) {
	r := lister{scan.New(ctx, c, names...)}
	locks := sync.OnceValues(func() ([]listing, error) { return r.listLocks(ctx, c) }) // elections need them too

	var denied error
	for _, k := range kinds {
		found, err := r.listKind(ctx, k, locks)
		if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
			denied = err
			continue
		}
		if err != nil {
			return nil, err
		}

		found = slices.DeleteFunc(found, func(l listing) bool { return !r.isListed(k, l) })
		all = append(all, KindListing{k, exportListings(found), r.Covered[k.Prefix]})
	}

	if len(all) == 0 {
		return nil, denied
	}
	return all, nil
}

// isListed reports whether ListNames returns a listing of a kind.
func (r lister) isListed(k recipes.Kind, l listing) bool {
	switch {
	case len(l.Places) > 0:
		return true
	case l.Limit == nil: // it has only tombstones
		return false
	}

	// A limit stays forever, so the semaphores that nobody uses would bury the others.
	return k.Name != Semaphores.Name || len(r.Names) > 0
}

// listKind reads the holders and waiters of one kind. locks returns the result of listLocks.
func (r lister) listKind(ctx context.Context, k recipes.Kind, locks func() ([]listing, error)) ([]listing, error) {
	switch k.Name {
	case Barriers.Name:
		return r.listBarriers(ctx, k.Prefix, closedBarrierListings)
	case DoubleBarriers.Name:
		return r.listBarriers(ctx, k.Prefix, roundListings)
	case Latches.Name:
		return r.listBarriers(ctx, k.Prefix, latchListings)
	}

	switch k {
	case Locks:
		all, err := locks()
		return slices.DeleteFunc(slices.Clone(all), listing.hasCandidates), err
	case Elections:
		return r.listElections(ctx, locks)
	}
	return r.list(ctx, k.Prefix)
}

// hasCandidates tells an election in etcd's layout from a lock. etcd's programs queue for both in the same way, but only
// candidates have a value.
func (l listing) hasCandidates() bool { return len(l.Places) > 0 && l.Places[0].Value != "" }

// listElections reads the elections of both layouts.
func (r lister) listElections(ctx context.Context, locks func() ([]listing, error)) ([]listing, error) {
	elections, err := r.list(ctx, Elections.Prefix)
	if err != nil {
		return nil, err
	}

	all, err := locks()
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return elections, nil
	}
	if err != nil {
		return nil, err
	}

	for _, l := range all {
		if l.hasCandidates() {
			elections = addCandidates(elections, l)
		}
	}
	return elections, nil
}

// List returns the listings of all names below a prefix, such as recipes.DefaultLockPrefix, sorted by name and at one revision.
// If kv is a client with a user name, and that user may read only some names (see KeyPrefixes), List returns those.
func List(ctx context.Context, kv clientv3.KV, prefix string) ([]Listing, error) {
	found, err := lister{scan.New(ctx, kv)}.list(ctx, prefix)
	return exportListings(found), err
}

func (r lister) list(ctx context.Context, prefix string) (all []listing, err error) {
	err = txn.RestartIfCompacted(func() error {
		kvs, revision, err := r.KeysBelow(ctx, prefix)
		if err != nil {
			return err
		}
		all, err = confirmed(ctx, r.KV, listings(prefix, kvs, nil), revision)
		return err
	})
	return all, err
}

// confirmed returns the listings after places.ConfirmHolders.
func confirmed(ctx context.Context, kv clientv3.KV, all []listing, at int64) ([]listing, error) {
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(scan.Parallel)
	for _, l := range all {
		reads.Go(func() error { return places.ConfirmHolders(ctx, txn.NewReads(kv).Read, l.Name, l.Places, at) })
	}
	if err := reads.Wait(); err != nil {
		return nil, fmt.Errorf("recipes: list the keys that locks wait for: %w", err)
	}
	return all, nil
}

// listings groups the sorted keys below a prefix by name. inEtcd has keys in etcd's layout by the names of their locks;
// listings removes the names that it finds.
func listings(prefix string, kvs []*mvccpb.KeyValue, inEtcd map[string][]*mvccpb.KeyValue) (all []listing) {
	for path, kvs := range scan.Directories(prefix+"/", kvs) {
		isOfJob := func(kv *mvccpb.KeyValue) bool { return strings.HasPrefix(string(kv.Key), path+keys.Ran) }
		kvs = slices.DeleteFunc(slices.Clone(kvs), isOfJob)
		if len(kvs) == 0 { // nobody holds the lock or waits for it
			continue
		}

		l := listing{Name: keys.Name(path), Path: path}
		l.Places = places.Build(kvs, inEtcd[l.Name])
		delete(inEtcd, l.Name)

		if kv := keyIn(kvs, path+keys.Limit); kv != nil {
			if limit, err := keys.ParseLimit(kv); err == nil {
				l.Limit = &limit
			}
		}
		all = append(all, l)
	}
	return all
}
