package recipes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/proto/storeerr"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// Listing lists the holders and waiters of one name.
type Listing struct {
	Name   string  `json:"name"`
	Path   string  `json:"-"`               // what its keys begin with, without the slash; "" if all are in etcd's layout
	Limit  *int64  `json:"limit,omitempty"` // of a semaphore that has one; see ListKinds for rounds and latches
	Places []Place `json:"places"`          // holders first, then waiters, in the order of their turns
}

// Kind is a kind of recipe that has holders and waiters, with the prefix of its keys.
type Kind struct{ Name, Prefix string }

// The values of Kind.Name.
const (
	lockKind      = "lock"
	semaphoreKind = "semaphore"
	electionKind  = "election"
	queueKind     = "queue"

	barrierKind       = "barrier"
	doubleBarrierKind = "double-barrier"
	latchKind         = "latch"
)

// Kinds returns the kinds that have holders and waiters: lock, semaphore, election and queue, with their default
// prefixes.
func Kinds() []Kind {
	return []Kind{
		{lockKind, DefaultLockPrefix}, {semaphoreKind, DefaultSemaphorePrefix}, {electionKind, DefaultElectionPrefix}, {queueKind, DefaultQueuePrefix},
	}
}

// KindListing lists the holders and waiters of one kind, by name.
type KindListing struct {
	Kind     Kind
	Listings []Listing
	Prefixes []string // of the keys that were read: all of the kind, or those that the user may read
}

// Covers reports whether the keys of a name were read. If not, the name may have holders that are not listed.
func (l KindListing) Covers(name string) bool {
	keys := l.Kind.Prefix + "/" + keys.Escape(name) + "/"
	return slices.ContainsFunc(l.Prefixes, func(prefix string) bool { return strings.HasPrefix(keys, prefix) })
}

// lister reads the keys for one list.
type lister struct {
	kv          *txn.Reads
	names       []string                             // to list; none means all
	permissions func() ([]*authpb.Permission, error) // of the user; read once, after the first refusal
	prefixes    map[string][]string                  // that keysBelow has read, by the prefix of their kind
}

func newLister(ctx context.Context, kv clientv3.KV) *lister {
	r := &lister{kv: txn.NewReads(kv), prefixes: map[string][]string{}}
	r.permissions = sync.OnceValues(func() ([]*authpb.Permission, error) { return ownPermissions(ctx, r.kv) })
	return r
}

// ListKinds returns the holders and waiters of the given kinds. Locks and elections with default prefixes include those
// of etcdctl and of etcd's library. ListKinds omits the kinds that the user may not read, and fails if the user may
// read none. Of a kind that the user may read in part, it lists that part, as List does.
//
// Besides those of Kinds, it knows three kinds that make programs wait:
//
//   - "barrier" lists the closed barriers, as ListBarriers does.
//   - "double-barrier" has a Listing for each round with parties, so a name can occur twice. Until the round opens, Limit is
//     the number of its parties. A party is Waiting, Unknown until it has confirmed a full round, and Holding in an open one.
//   - "latch" has the count as Limit. Each operation that is done is a Released place, with its id as Value.
func ListKinds(ctx context.Context, c *clientv3.Client, kinds []Kind) (all []KindListing, err error) {
	return ListNames(ctx, c, kinds, nil)
}

// ListNames is ListKinds for some names; none means all. It reads only the keys of these names, so its cost does not
// grow with the other locks and leases of the store.
func ListNames(ctx context.Context, c *clientv3.Client, kinds []Kind, names []string) (all []KindListing, err error) {
	var denied error
	r := newLister(ctx, c)
	r.names = slices.Compact(slices.Sorted(slices.Values(names)))
	locks := sync.OnceValues(func() ([]Listing, error) { return r.listLocks(ctx, c) })
	for _, k := range kinds {
		found, err := r.listKind(ctx, k, locks)
		switch {
		case storeerr.Is(err, rpctypes.ErrPermissionDenied):
			denied = err
		case err != nil:
			return nil, err
		default:
			onlyTombstones := func(l Listing) bool { return len(l.Places) == 0 && l.Limit == nil } // of finished attempts
			all = append(all, KindListing{k, slices.DeleteFunc(found, onlyTombstones), r.prefixes[k.Prefix]})
		}
	}
	if len(all) == 0 {
		return nil, denied
	}
	return all, nil
}

// listKind reads the holders and waiters of one kind. locks returns the locks of both layouts. etcd's programs queue
// for locks and elections in the same way, but only candidates have a value.
func (r *lister) listKind(ctx context.Context, k Kind, locks func() ([]Listing, error)) (found []Listing, err error) {
	if listingsOf, ok := barrierListings[k.Name]; ok {
		return r.listBarriers(ctx, k.Prefix, listingsOf)
	}

	isLock, isElection := k == Kind{lockKind, DefaultLockPrefix}, k == Kind{electionKind, DefaultElectionPrefix}
	if !isLock {
		found, err = r.list(ctx, k.Prefix)
	}
	if err != nil || !isLock && !isElection {
		return found, err
	}
	all, err := locks()
	if isElection && storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		return found, nil
	}
	for _, l := range all {
		switch hasCandidates := len(l.Places) > 0 && l.Places[0].Value != ""; {
		case isElection && hasCandidates:
			found = addCandidates(found, l)
		case isLock && !hasCandidates:
			found = append(found, l)
		}
	}
	return found, err
}

// List returns the listings of all names below a prefix, such as DefaultLockPrefix, sorted by name and at one revision.
// If kv is a client with a user name, and that user may read only some names (see KeyPrefixes), List returns those.
func List(ctx context.Context, kv clientv3.KV, prefix string) (all []Listing, err error) {
	return newLister(ctx, kv).list(ctx, prefix)
}

func (r *lister) list(ctx context.Context, prefix string) ([]Listing, error) {
	kvs, revision, err := r.keysBelow(ctx, prefix)
	if err != nil {
		return nil, err
	}
	return confirmed(ctx, r.kv, listings(prefix, kvs, nil), revision)
}

// parallelReads is how many requests of a list are in flight.
const parallelReads = 32

// confirmed returns the listings after confirmHolders.
func confirmed(ctx context.Context, kv clientv3.KV, all []Listing, at int64) ([]Listing, error) {
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(parallelReads)
	for _, l := range all {
		reads.Go(func() error { return confirmHolders(ctx, txn.NewReads(kv).Read, l.Name, l.Places, at) })
	}
	if err := reads.Wait(); err != nil {
		return nil, fmt.Errorf("recipes: list the keys that locks wait for: %w", err)
	}
	return all, nil
}

const listPage = 1000

// keysBelow reads the keys of the wanted names of a prefix that the user may read, at one revision. It fails if the user
// may read no name of the prefix. The revision is 0 if it has read nothing.
func (r *lister) keysBelow(ctx context.Context, prefix string) (kvs []*mvccpb.KeyValue, revision int64, err error) {
	parts := r.wantedParts(prefix, []string{prefix + "/"})
	kvs, revision, err = readPrefixes(ctx, r.kv, parts)
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		permissions, rolesErr := r.permissions()
		if rolesErr != nil {
			return nil, 0, fmt.Errorf("recipes: list %s: read the user's roles: %w", prefix, rolesErr)
		}
		if readable := readablePrefixes(permissions, prefix); len(readable) > 0 {
			parts = r.wantedParts(prefix, readable)
			kvs, revision, err = readPrefixes(ctx, r.kv, parts)
		}
	}
	if err != nil {
		return nil, 0, fmt.Errorf("recipes: list %s: %w", prefix, err)
	}
	r.prefixes[prefix] = parts
	return kvs, revision, nil
}

// wantedParts narrows some parts of a kind's prefix to the keys of the wanted names. The result is sorted.
func (r *lister) wantedParts(prefix string, parts []string) (wanted []string) {
	if len(r.names) == 0 {
		return parts
	}
	for _, name := range r.names {
		if (KindListing{Kind: Kind{Prefix: prefix}, Prefixes: parts}).Covers(name) {
			wanted = append(wanted, prefix+"/"+keys.Escape(name)+"/")
		}
	}
	slices.Sort(wanted)
	return wanted
}

// readPrefixes reads the keys with the prefixes, at one revision.
func readPrefixes(ctx context.Context, kv clientv3.KV, prefixes []string) (kvs []*mvccpb.KeyValue, revision int64, err error) {
	if len(prefixes) == 0 {
		return nil, 0, nil
	}
	byPrefix := make([][]*mvccpb.KeyValue, len(prefixes))
	read := func(ctx context.Context, i int, at int64) (int64, error) {
		collect := func(kv *mvccpb.KeyValue) { byPrefix[i] = append(byPrefix[i], kv) }
		end := clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefixes[i]))
		return eachKey(ctx, kv, prefixes[i], at, collect, end, clientv3.WithLimit(listPage))
	}

	// The first read sets the revision for the others.
	if revision, err = read(ctx, 0, 0); err != nil {
		return nil, 0, err
	}
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(parallelReads)
	for i := 1; i < len(prefixes); i++ {
		reads.Go(func() error {
			_, err := read(ctx, i, revision)
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return nil, 0, err
	}
	return slices.Concat(byPrefix...), revision, nil
}

// eachKey calls f for each key of a range at a revision, and returns that revision; 0 means the current one. opts give the
// end of the range and the limit of a page.
func eachKey(
	ctx context.Context, kv clientv3.KV, from string, revision int64, f func(*mvccpb.KeyValue), opts ...clientv3.OpOption,
) (int64, error) {
	for {
		resp, err := kv.Get(ctx, from, append(opts, clientv3.WithRev(revision))...)
		if err != nil {
			return 0, err
		}
		revision = cmp.Or(revision, resp.Header.Revision) // the header of a later page has the present revision
		for _, kv := range resp.Kvs {
			f(kv)
		}
		if !resp.More {
			return revision, nil
		}
		from = string(resp.Kvs[len(resp.Kvs)-1].Key) + "\x00"
	}
}

// listings groups the sorted keys below a prefix by name. inEtcd has keys in etcd's layout by the names of their locks;
// listings removes the names that it finds.
func listings(prefix string, kvs []*mvccpb.KeyValue, inEtcd map[string][]*mvccpb.KeyValue) (all []Listing) {
	byPath := map[string][]*mvccpb.KeyValue{}
	for _, kv := range kvs {
		escaped, below, isName := strings.Cut(string(kv.Key[len(prefix)+1:]), "/")
		if !isName || strings.HasPrefix("/"+below, keys.Ran) {
			continue // another program's key, or a lock that nobody holds or waits for
		}
		path := prefix + "/" + escaped
		if byPath[path] == nil {
			all = append(all, Listing{Name: keys.Unescape(escaped), Path: path})
		}
		byPath[path] = append(byPath[path], kv)
		if "/"+below != keys.Limit {
			continue
		}
		if limit, err := parseLimit(kv); err == nil {
			all[len(all)-1].Limit = &limit
		}
	}
	for i, l := range all {
		all[i].Places = buildPlaces(byPath[l.Path], inEtcd[l.Name])
		delete(inEtcd, l.Name)
	}
	return all
}
