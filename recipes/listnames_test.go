package recipes

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/recipes/internal/places"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// countingLeaseRequests returns a client of the fixture's store that counts its requests about leases.
func (f *fixture) countingLeaseRequests(count *atomic.Int64) *clientv3.Client {
	return dial(f.T, f.client.Endpoints()[0], grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
			if strings.Contains(method, "Lease") {
				count.Add(1)
			}
			return invoke(ctx, method, req, reply, cc, o...)
		}))
}

func (f *fixture) etcdSession() *concurrency.Session {
	f.Helper()
	s, err := concurrency.NewSession(f.client)
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { s.Close() })
	return s
}

func TestListNamesIsAPartOfListKinds(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		ctx, theirs := f.Context(), f.etcdSession()
		if err := errors.Join(
			second(NewMutex(f.session, "a", &MutexOptions{BothLayouts: true}).Lock(ctx)),
			second(NewMutex(f.session, "ab", nil).Lock(ctx)),
			second(NewSemaphore(f.session, "a", &SemaphoreOptions{Limit: 2}).Acquire(ctx, 1)),
			concurrency.NewMutex(theirs, "a/b").Lock(ctx),
			concurrency.NewElection(theirs, "e").Campaign(ctx, "value"),
			second(f.client.Put(ctx, "a/data", "")),
		); err != nil {
			f.Fatal(err)
		}
		all, err := Tools.ListNames(ctx, f.client, Tools.Kinds(), nil)
		if err != nil {
			f.Fatal(err)
		}

		var leaseRequests atomic.Int64
		client, listed := f.countingLeaseRequests(&leaseRequests), 0
		for _, names := range [][]string{{"a"}, {"a/b"}, {"e"}, {"free"}, {"e", "a/b", "a", "a"}} {
			some, err := Tools.ListNames(ctx, client, Tools.Kinds(), names)
			if err != nil {
				f.Fatal(err)
			}
			for i, of := range some {
				want := slices.DeleteFunc(slices.Clone(all[i].Listings), func(l Listing) bool { return !slices.Contains(names, l.Name) })
				if len(want)+len(of.Listings) > 0 && !reflect.DeepEqual(of.Listings, want) {
					f.Errorf("the %ss named %q are\n%+v, want\n%+v", of.Kind.Name, names, of.Listings, want)
				}
				listed += len(of.Listings)
			}
		}
		if listed != 8 || leaseRequests.Load() != 0 {
			f.Errorf("got %d listings with %d requests about leases, want 8 with none", listed, leaseRequests.Load())
		}
	})
}

// etcd's library ignores no key below the name, so its holder is older than the data.
func TestListNamesFindsAHolderAmongManyKeys(t *testing.T) {
	t.Parallel()
	f := realCoordd.ownFixture(t)
	if err := concurrency.NewMutex(f.etcdSession(), "a").Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	var puts []clientv3.Op
	for i := range 2*places.LastEtcdPage + 1 {
		puts = append(puts, clientv3.OpPut(fmt.Sprint("a/#", i), "")) // these sort before the holder
	}
	for some := range slices.Chunk(puts, txn.MaxOps) {
		if _, err := f.client.Txn(t.Context()).Then(some...).Commit(); err != nil {
			t.Fatal(err)
		}
	}

	all, err := Tools.ListNames(t.Context(), f.client, Tools.Kinds()[:1], []string{"a"})
	if err != nil || len(all[0].Listings) != 1 || len(all[0].Listings[0].Places) != 1 {
		t.Errorf("ListNames returned %+v, %v; want one lock with one place", all, err)
	}
}

// The round of a crashed party is full, and does not open.
func TestListShowsWhoHasNotConfirmed(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		b := f.double(f.session, 2)
		states := func() (states []State) {
			all, err := Tools.ListNames(f.Context(), f.client, []Kind{{"double-barrier", f.options.Prefix}}, []string{"one"})
			if err != nil {
				f.Fatal(err)
			}
			for _, round := range all[0].Listings {
				for _, p := range round.Places {
					states = append(states, p.State)
				}
			}
			return states
		}

		dead := f.crashWhileWaiting(2)
		live := enterLater(f.Context(), b)
		f.awaitConfirmed(b, 1)
		if got, want := states(), []State{Unknown, Waiting}; !slices.Equal(got, want) {
			f.Errorf("the parties are %v, want %v", got, want)
		}

		f.expire(dead)
		f.broken(live)
		if got := states(); len(got) != 0 {
			f.Errorf("after the round has broken, the parties are %v", got)
		}
	})
}
