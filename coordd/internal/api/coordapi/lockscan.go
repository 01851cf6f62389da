package coordapi

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/coordd/internal/api/rpc"
	"github.com/coordd/coordd/kvcore"
	"github.com/coordd/coordd/kvcore/lease"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

const (
	// maxLockScanBytes limits how much of the store one scan may read for semaphores and for locks that are not simple.
	maxLockScanBytes = 256 << 20
	// keysPerPage and namesPerList limit what a scan has in memory at a time.
	keysPerPage  = 1000
	namesPerList = 200
)

var errScanTooLarge = errors.New("coordapi: the locks and semaphores have too many keys")

// lockScan goes through all locks of a store that may have hundreds of thousands.
//
// Most locks are simple: all their keys belong to one contender, who therefore holds the lock. The scan sees that from the
// names of the keys. Who holds any other lock is for package recipes to say, which takes many times as long.
type lockScan struct {
	store *kvcore.Store
	visit lockVisitor

	seen      map[string]bool // the names of the locks so far
	notSimple []string
}

// lockVisitor gets the places of a lock or a semaphore. isShard is set for a shard of recipes.Share that is not simple.
type lockVisitor func(places []recipes.Place, isShard bool)

// scanLocks calls visit with the places of each semaphore and lock that has some, except for the locks of jobs. The places
// of a simple lock have only a key, a revision and a state. Different locks may be read at different revisions.
//
// It returns the names that workers may be sharing.
func (s *service) scanLocks(ctx context.Context, visit lockVisitor) (shared []string, err error) {
	scan := lockScan{store: s.Store, visit: visit, seen: map[string]bool{}}
	if err := scan.ownLayout(ctx); err != nil {
		return nil, fmt.Errorf("read the keys of locks: %w", err)
	}
	if err := scan.etcdLayout(ctx); err != nil {
		return nil, fmt.Errorf("read the keys of locks in etcd's layout: %w", err)
	}

	client := s.storeClient(ctx, kvcore.ReadOptions{Budget: rpc.BudgetOf(maxLockScanBytes, errScanTooLarge)})
	defer client.Close()
	for names := range slices.Chunk(scan.notSimple, namesPerList) {
		if err := scan.list(ctx, client, admin.Locks, names); err != nil {
			return nil, fmt.Errorf("list locks: %w", err)
		}
	}
	if err := scan.list(ctx, client, admin.Semaphores, nil); err != nil {
		return nil, fmt.Errorf("list semaphores: %w", err)
	}

	for lock := range scan.seen {
		if name, ok := sharedName(lock); ok {
			shared = append(shared, name)
		}
	}
	return shared, nil
}

// ownLayout goes through the locks that have keys below the prefix of recipes.
func (s *lockScan) ownLayout(ctx context.Context) error {
	const prefix = recipes.DefaultLockPrefix + "/"
	request := &pb.RangeRequest{
		Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix)), KeysOnly: true, Limit: keysPerPage,
	}

	for {
		page, err := s.store.Range(ctx, request)
		if err != nil {
			return err
		}

		for i, kv := range page.Kvs {
			escaped, below, ok := strings.Cut(string(kv.Key[len(prefix):]), "/")
			name, err := url.PathUnescape(escaped)
			if !ok || err != nil || name == "" || s.seen[name] {
				continue // another program's key, or not the first one of its lock
			}
			s.seen[strings.Clone(name)] = true

			// The keys of a lock are adjacent. After the last key of a page, more may follow.
			ofLock := kv.Key[:len(kv.Key)-len(below)]
			hasMore := page.More
			if i+1 < len(page.Kvs) {
				hasMore = bytes.HasPrefix(page.Kvs[i+1].Key, ofLock)
			}
			if hasMore || !isQueueEntry(below) {
				s.notSimple = append(s.notSimple, name)
			} else if err := s.visitIfSimple(ctx, name, kv); err != nil {
				return err
			}
		}

		if !page.More {
			return nil
		}
		request.Key = slices.Concat(page.Kvs[len(page.Kvs)-1].Key, []byte{0})
	}
}

// isQueueEntry reports whether a key below the path of a lock is that of a writer or a reader.
func isQueueEntry(below string) bool {
	return (strings.HasPrefix(below, "q/w/") || strings.HasPrefix(below, "q/r/")) && strings.Count(below, "/") == 2
}

// visitIfSimple visits a lock with one key below the prefix of recipes, unless others have keys in etcd's queue.
func (s *lockScan) visitIfSimple(ctx context.Context, name string, entry *mvccpb.KeyValue) error {
	queue, err := s.etcdQueue(ctx, name)
	if err != nil {
		return err
	}

	// One transaction puts a contender's keys in both layouts.
	if queue.Count == 0 || queue.Count == 1 && queue.Kvs[0].CreateRevision == entry.CreateRevision {
		s.visitHolder(entry)
	} else {
		s.notSimple = append(s.notSimple, name)
	}
	return nil
}

// etcdLayout goes through the remaining locks. Their keys can be anywhere, but each is named after its lease.
func (s *lockScan) etcdLayout(ctx context.Context) error {
	leases := s.store.Leases()
	for _, id := range leases.List() {
		for _, key := range leases.Keys(id) {
			name := key[:max(strings.LastIndexByte(key, '/'), 0)]
			if s.seen[name] || !isEtcdLockKey(key, id) {
				continue
			}
			s.seen[name] = true

			queue, err := s.etcdQueue(ctx, name)
			switch {
			case err != nil:
				return err
			case queue.Count != 1 || string(queue.Kvs[0].Key) != key:
				s.notSimple = append(s.notSimple, name)
			case len(queue.Kvs[0].Value) == 0: // with a value, it is the candidate of an election
				s.visitHolder(queue.Kvs[0])
			}
		}
	}
	return nil
}

// isEtcdLockKey reports whether a key of a lease has the form <name>/<lease> or <name>/<lease>-<attempt>.
func isEtcdLockKey(key string, id lease.ID) bool {
	digits, _, _ := strings.Cut(key[strings.LastIndexByte(key, '/')+1:], "-")
	return digits == strconv.FormatInt(int64(id), 16) && len(admin.EtcdLockKeys(key)) > 1
}

// etcdQueue counts the keys below <name>/, and reads the first one.
func (s *lockScan) etcdQueue(ctx context.Context, name string) (*pb.RangeResponse, error) {
	prefix := name + "/"
	return s.store.Range(ctx, &pb.RangeRequest{Key: []byte(prefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(prefix)), Limit: 1})
}

func (s *lockScan) visitHolder(kv *mvccpb.KeyValue) {
	s.visit([]recipes.Place{{Key: string(kv.Key), Revision: kv.CreateRevision, State: recipes.Holding}}, false)
}

// list visits some names of a kind as package recipes lists them. No names means all.
func (s *lockScan) list(ctx context.Context, client *clientv3.Client, kind recipes.Kind, names []string) error {
	kinds, err := admin.ListNames(ctx, client, []recipes.Kind{kind}, names)
	if err != nil {
		return err
	}

	for _, l := range kinds[0].Listings {
		if len(l.Places) == 0 {
			continue
		}
		if kind == admin.Locks {
			_, err := recipes.ReadJob(ctx, client, l.Name)
			if err == nil {
				continue
			}
			if !errors.Is(err, recipes.ErrNoJob) && !errors.Is(err, recipes.ErrInvalidName) {
				return err
			}
		}
		s.visit(l.Places, kind == admin.Locks && s.isShard(l.Name))
	}
	return nil
}

// isShard reports whether a lock has the name <name>/<number>, beside the lock <name>/workers of recipes.Share.
func (s *lockScan) isShard(name string) bool {
	parent, number := path.Split(name)
	_, err := strconv.Atoi(number)
	return err == nil && s.seen[parent+workersLock]
}
