package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// putKeys puts plain keys.
func (f *fixture) putKeys(keys []string, opts ...clientv3.OpOption) {
	f.Helper()
	for some := range slices.Chunk(keys, 128) {
		var ops []clientv3.Op
		for _, key := range some {
			ops = append(ops, clientv3.OpPut(key, "data", opts...))
		}
		if _, err := f.client.Txn(f.Context()).Then(ops...).Commit(); err != nil {
			f.Fatal(err)
		}
	}
}

func numbered(format string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf(format, i))
	}
	return keys
}

// listed returns the places of a name, as a client lists them.
func (f *fixture) listed(c *clientv3.Client, name string) []Place {
	f.Helper()
	all, err := Tools.ListNames(f.Context(), c, Tools.Kinds(), nil) // in etcd's layout, a place with a value counts as a candidate
	if err != nil {
		f.Fatal(err)
	}
	for _, of := range all {
		if i := slices.IndexFunc(of.Listings, func(l Listing) bool { return l.Name == name }); i >= 0 {
			return of.Listings[i].Places
		}
	}
	return nil
}

// awaitListed returns the places of a name once there are n.
func (f *fixture) awaitListed(name string, n int) (places []Place) {
	f.Helper()
	for len(places) != n {
		places = f.listed(f.client, name)
	}
	return places
}

// queuers are the ways to queue for a name. Each returns when it holds.
func (f *fixture) queuers() map[string]func(ctx context.Context, name string) error {
	etcds, err := concurrency.NewSession(f.client)
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { etcds.Close() })
	mutex := func(o MutexOptions) func(context.Context, string) error {
		return func(ctx context.Context, name string) error { return second(NewMutex(f.session, name, &o).Lock(ctx)) }
	}
	return map[string]func(context.Context, string) error{
		"recipes": mutex(MutexOptions{NoEtcdKey: true}),
		"both":    mutex(MutexOptions{BothLayouts: true}),
		"layout":  mutex(MutexOptions{EtcdLayout: true}),
		"reader": func(ctx context.Context, name string) error {
			return second(NewRWMutex(f.session, name, &MutexOptions{BothLayouts: true}).RLock(ctx))
		},
		"library": func(ctx context.Context, name string) error { return concurrency.NewMutex(etcds, name).Lock(ctx) },
		"candidate": func(ctx context.Context, name string) error {
			return concurrency.NewElection(etcds, name).Campaign(ctx, "v")
		},
	}
}

// The list says what the lock does, whatever key is there before it.
func TestListsShowWhoWaitsForAnotherKey(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		ctx, lease := f.Context(), f.session.Lease()
		const inEtcd, onlyInEtcd, byPrefix = "both layout reader library candidate", "layout library candidate", "library candidate"
		for n, c := range []struct {
			key    string // %s is the name
			lease  clientv3.LeaseID
			blocks string
		}{
			{"%s/state", clientv3.NoLease, onlyInEtcd},
			{"%s/state", lease, onlyInEtcd},
			{fmt.Sprintf("%%s/%x-state", int64(lease)), lease, onlyInEtcd},
			{fmt.Sprintf("%%s/leaf/%x", int64(lease)), lease, byPrefix},
			{"%s/42", clientv3.NoLease, onlyInEtcd},
			{"%s/42", lease, onlyInEtcd},
			{fmt.Sprintf("%%s/%d", int64(lease)), lease, inEtcd},
			{fmt.Sprintf("%%s/%020x", int64(lease)), lease, inEtcd},
			{"%s-state", clientv3.NoLease, ""},
			{DefaultLockPrefix + "/%s/q/note", clientv3.NoLease, "recipes both"},
			{DefaultLockPrefix + "/%s/q/w/note", clientv3.NoLease, "recipes both reader"},
			{DefaultLockPrefix + "/%s/q/w/" + strings.Repeat("0", 32) + keys.AskSuffix, clientv3.NoLease, "recipes both reader"},
		} {
			for way, queue := range f.queuers() {
				name := fmt.Sprint(way, n)
				key := fmt.Sprintf(c.key, name)
				f.putKeys([]string{key}, clientv3.WithLease(c.lease))
				held := later(func() error { return queue(ctx, name) })
				p := f.awaitListed(name, 1)[0]
				if strings.Contains(c.blocks, way) {
					if _, hasToken := p.Token(1, 0); p.State != Waiting || p.BlockedBy != key || hasToken || len(held) > 0 {
						f.Errorf("%s behind %s: the place is %+v, and %d hold", way, key, p, len(held))
					}
					if _, err := f.client.Delete(ctx, key); err != nil {
						f.Fatal(err)
					}
				}
				if err := <-held; err != nil {
					f.Fatal(err)
				}
				f.putKeys([]string{key, name + "/newer"})
				if p := f.listed(f.client, name)[0]; p.State != Holding || p.BlockedBy != "" {
					f.Errorf("%s holds beside %s, but its place is %+v", way, key, p)
				}
				if err := evict(ctx, f.client, p); err != nil {
					f.Fatal(err)
				}
			}
		}
	})
}

// A waiter behind the key of an unknown library is no holder for any call, and no call deletes the key.
func TestWaiterBehindAForeignKey(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx, name := f.Context(), f.ownName()
		rw, key := NewRWMutex(f.session, name, &MutexOptions{BothLayouts: true}), fmt.Sprintf("%s/%d", name, int64(f.session.Lease()))
		first := f.mustHold(rw.RLock(ctx))
		f.putKeys([]string{key}, clientv3.WithLease(f.session.Lease()))
		waiting := f.later(rw.RLock)
		f.awaitKeys(name+"/", 3)
		f.putKeys([]string{name + "/1"}) // not of the lease 1
		var p Place
		for _, l := range []lock{rw.lock, NewMutex(f.session, name, &MutexOptions{NoEtcdKey: true}).lock} {
			places, err := l.Places(ctx)
			if p = f.wantPlaces(places, err, "holding to read, waiting to read")[1]; p.BlockedBy != key {
				f.Errorf("the waiter is blocked by %q, want %q", p.BlockedBy, key)
			}
		}
		all, err := Tools.List(ctx, f.client, DefaultLockPrefix)
		if at := slices.IndexFunc(all, func(l Listing) bool { return l.Name == name }); at < 0 || all[at].Places[1].State != Waiting {
			f.Errorf("List = %+v, %v", all, err)
		}
		if err := f.session.AskToRelease(ctx, p, ""); err == nil {
			f.Error("a waiter was asked to release")
		}
		fields := first.Token().Fields()
		fields.Revision, fields.Key = p.Revision, p.Key[len(rw.path)+1:]
		token, err := fence.New(fields)
		if err != nil {
			f.Fatal(err)
		}
		if standing, _, err := f.claimOf(token, name).Standing(ctx); err != nil || standing != Stale {
			f.Errorf("the waiter's token has the standing %v, %v", standing, err)
		}
		kv, err := txn.ReadKey(ctx, f.session.store.read, key)
		if err != nil {
			f.Fatal(err)
		}
		if err := Tools.Break(ctx, f.client, key, kv.CreateRevision, Holder{}); !errors.Is(err, ErrKeyDeleted) || f.countKeys(key) != 1 {
			f.Errorf("Break of the foreign key: %v", err)
		}
		if _, err := f.client.Delete(ctx, key); err != nil {
			f.Fatal(err)
		}
		if got := f.await(waiting).Token(); got != token {
			f.Errorf("the waiter gets the token %s, want %s", got, token)
		}
	})
}

// What a list cannot know, it does not claim.
func TestListsDoNotGuessTheHolder(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		ctx := f.Context()
		// A lock with a reason and a candidate look the same, and only the candidate would wait.
		f.putKeys([]string{"tree/leaf/state"})
		f.lock(NewMutex(f.session, "tree", &MutexOptions{EtcdLayout: true, Reason: "why"}))
		f.wantPlaces(f.listed(f.client, "tree"), nil, "unknown")

		// The lock service leaves the other key when a client deletes the one that it knows.
		attached := AttachSession(ctx, f.client, f.session.Lease())
		if _, err := f.client.Delete(ctx, f.lock(f.inBoth(attached, "deleted", true)).Key()); err != nil {
			f.Fatal(err)
		}
		f.lock(NewMutex(f.session, "deleted", &MutexOptions{EtcdLayout: true}))
		f.wantPlaces(f.listed(f.client, "deleted"), nil, "delayed, holding")

		all := clientv3.PermissionType(clientv3.PermReadWrite)
		if err := errors.Join(
			second(f.client.RoleAdd(ctx, "locks")), second(f.client.RoleGrantPermission(ctx, "locks", "/coordd/", "/coordd0", all)),
			second(f.client.UserAdd(ctx, "operator", "pw")), second(f.client.UserGrantRole(ctx, "operator", "locks")),
		); err != nil {
			f.Fatal(err)
		}

		// With users, the store would refuse all watches of this session at once. etcd's client v3.7 can then deadlock in Close:
		// it ends the stream while the goroutine of a refused watch still has to report to it.
		f.session.Detach()
		s := openSession(f.T, f.withUsers(), 60)
		f.lock(f.inBoth(s, "both", false))
		f.lock(NewMutex(s, "own", &MutexOptions{NoEtcdKey: true}))
		config := cluster.Config(f.client.Endpoints()...)
		config.Username, config.Password = "operator", "pw"
		operator, err := clientv3.New(config)
		if err != nil {
			f.Fatal(err)
		}
		defer operator.Close()
		f.wantPlaces(f.listed(operator, "own"), nil, "holding")
		if token, ok := f.wantPlaces(f.listed(operator, "both"), nil, "unknown")[0].Token(1, 0); ok {
			f.Errorf("a place that may wait has the token %s", token)
		}
	})
}

// A name may have any number of keys below it. A list reads few of them.
func TestListsReadFewKeysBelowAName(t *testing.T) {
	testenv.Sequential(t)
	f := newOwnStoreFixture(t)
	f.putKeys(numbered("flat/item-%d", 1000))
	f.putKeys(append(numbered("nested/data/%d", 1000), "nested/state"))
	f.putKeys(numbered("wide/%d/data", 2*places.LastEtcdPage))
	for _, name := range []string{"flat", "nested", "wide", "newer"} {
		f.lockLater(f.Context(), f.inBoth(f.session, name, false))
		f.awaitKeys(DefaultLockPrefix+"/"+name+keys.QueueDir, 1)
	}
	f.putKeys(numbered("newer/%d", 1000))
	for name, c := range map[string]struct {
		state string
		most  int64
	}{"flat": {"holding", 2000}, "nested": {"holding", 100}, "newer": {"holding", 100}, "wide": {"unknown", 2 * places.LastEtcdPage}} {
		var faults faults
		var keys atomic.Int64
		s := openSession(t, dial(t, f.client.Endpoints()[0], faults.option()), 60)
		faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
			for _, op := range req.Success {
				if r := op.GetRequestRange(); strings.HasPrefix(string(r.GetKey()), name+"/") {
					if keys.Add(r.Limit); r.Limit == 0 || !r.KeysOnly {
						t.Errorf("%s: a read has no limit, or has values: %v", name, r)
					}
				}
			}
			return send(ctx)
		})
		places, err := NewMutex(s, name, &MutexOptions{NoEtcdKey: true}).Places(f.Context())
		if f.wantPlaces(places, err, c.state); keys.Load() == 0 || keys.Load() > c.most {
			t.Errorf("%s: Places asked for %d keys, want 1 to %d", name, keys.Load(), c.most)
		}
	}
}
