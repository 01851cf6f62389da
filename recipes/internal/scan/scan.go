// Package scan reads all keys of many names at one revision, as far as the user's permissions allow.
package scan

import (
	"cmp"
	"context"
	"fmt"
	"iter"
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

// Parallel is how many requests of one scan are in flight.
const Parallel = 32

// PageKeys is how many keys one request reads.
const PageKeys = 1000

// Scanner reads the keys of some or all names, for one call.
type Scanner struct {
	KV    *txn.Reads
	Names []string // sorted; none means all

	// Covered has the prefixes that KeysBelow has read, by the prefix of their kind.
	Covered map[string][]string

	permissions func() ([]*authpb.Permission, error) // of the user; read once, after the first refusal
}

// New returns a Scanner for some names; none means all.
func New(ctx context.Context, kv clientv3.KV, names ...string) *Scanner {
	s := &Scanner{KV: txn.NewReads(kv), Names: slices.Compact(slices.Sorted(slices.Values(names))), Covered: map[string][]string{}}
	s.permissions = sync.OnceValues(func() ([]*authpb.Permission, error) { return ownPermissions(ctx, s.KV) })
	return s
}

// KeysBelow reads the keys of the wanted names of a kind's prefix that the user may read, at one revision. It fails if the
// user may read no name of the prefix. The revision is 0 if it has read nothing.
func (s *Scanner) KeysBelow(ctx context.Context, prefix string) (kvs []*mvccpb.KeyValue, revision int64, err error) {
	parts := s.wantedParts(prefix, []string{prefix + "/"})
	kvs, revision, err = Prefixes(ctx, s.KV, parts...)

	// Most users may read only some names, and their roles say which.
	if storeerr.Is(err, rpctypes.ErrPermissionDenied) {
		permissions, rolesErr := s.permissions()
		if rolesErr != nil {
			return nil, 0, fmt.Errorf("recipes: list %s: read the user's roles: %w", prefix, rolesErr)
		}
		if readable := readablePrefixes(permissions, prefix); len(readable) > 0 {
			parts = s.wantedParts(prefix, readable)
			kvs, revision, err = Prefixes(ctx, s.KV, parts...)
		}
	}
	if err != nil {
		return nil, 0, fmt.Errorf("recipes: list %s: %w", prefix, err)
	}

	s.Covered[prefix] = parts
	return kvs, revision, nil
}

// wantedParts narrows some parts of a kind's prefix to the keys of the wanted names. The result is sorted.
func (s *Scanner) wantedParts(prefix string, parts []string) (wanted []string) {
	if len(s.Names) == 0 {
		return parts
	}

	for _, name := range s.Names {
		if Covers(parts, prefix, name) {
			wanted = append(wanted, prefix+"/"+keys.Escape(name)+"/")
		}
	}
	slices.Sort(wanted)
	return wanted
}

// Covers reports whether some parts of a kind's prefix have all keys of a name.
func Covers(parts []string, prefix, name string) bool {
	below := prefix + "/" + keys.Escape(name) + "/"
	return slices.ContainsFunc(parts, func(part string) bool { return strings.HasPrefix(below, part) })
}

// Prefixes reads the keys with some prefixes, at one revision.
func Prefixes(ctx context.Context, kv clientv3.KV, prefixes ...string) (kvs []*mvccpb.KeyValue, revision int64, err error) {
	err = txn.RestartIfCompacted(func() (err error) {
		kvs, revision, err = prefixesOnce(ctx, kv, prefixes)
		return err
	})
	return kvs, revision, err
}

func prefixesOnce(ctx context.Context, kv clientv3.KV, prefixes []string) (kvs []*mvccpb.KeyValue, revision int64, err error) {
	if len(prefixes) == 0 {
		return nil, 0, nil
	}

	// The first read sets the revision for the others.
	byPrefix := make([][]*mvccpb.KeyValue, len(prefixes))
	byPrefix[0], revision, err = PrefixAt(ctx, kv, prefixes[0], 0)
	if err != nil {
		return nil, 0, err
	}

	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(Parallel)
	for i := 1; i < len(prefixes); i++ {
		reads.Go(func() (err error) {
			byPrefix[i], _, err = PrefixAt(ctx, kv, prefixes[i], revision)
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return nil, 0, err
	}
	return slices.Concat(byPrefix...), revision, nil
}

// PrefixAt reads the keys with a prefix at a revision, and returns that revision; 0 means the current one.
func PrefixAt(ctx context.Context, kv clientv3.KV, prefix string, at int64) (kvs []*mvccpb.KeyValue, revision int64, err error) {
	collect := func(kv *mvccpb.KeyValue) { kvs = append(kvs, kv) }
	revision, err = EachKey(ctx, kv, prefix, at, collect, clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix)), clientv3.WithLimit(PageKeys))
	return kvs, revision, err
}

// EachKey calls f for each key of a range at a revision, and returns that revision; 0 means the current one. opts give the
// end of the range and the limit of a page.
func EachKey(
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

// Directories groups sorted keys by the directory that follows a parent. It yields the paths without their last slash, and
// skips the keys that are in no such directory.
func Directories(parent string, kvs []*mvccpb.KeyValue) iter.Seq2[string, []*mvccpb.KeyValue] {
	return func(yield func(string, []*mvccpb.KeyValue) bool) {
		for first, end := 0, 1; first < len(kvs); first, end = end, end+1 {
			rest, isBelow := strings.CutPrefix(string(kvs[first].Key), parent)
			name, _, isDirectory := strings.Cut(rest, "/")
			if !isBelow || !isDirectory {
				continue
			}

			path := parent + name
			for end < len(kvs) && strings.HasPrefix(string(kvs[end].Key), path+"/") {
				end++
			}
			if !yield(path, kvs[first:end]) {
				return
			}
		}
	}
}
