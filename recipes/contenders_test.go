package recipes

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
)

// A holder of another library is found among older and newer data whose names look like leases.
func TestLockWaitsForContendersAmongData(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx, name, lease := f.Context(), f.ownName(), f.session.Lease()
		holder := fmt.Sprintf("%s/%x", name, int64(lease))
		f.putKeys(numbered(name+"/%d", 150))
		f.putKeys([]string{holder}, clientv3.WithLease(lease))
		f.putKeys(numbered(name+"/a%d", 150))
		mutex := f.inBoth(f.session, name, false)
		if _, err := mutex.TryLock(ctx); !errors.Is(err, ErrLocked) {
			f.Fatalf("beside a holder, TryLock returned %v", err)
		}
		if _, err := f.client.Delete(ctx, holder); err != nil {
			f.Fatal(err)
		}
		hold := f.mustHold(mutex.TryLock(ctx))
		if standing, _, err := f.claimOf(hold.Token(), name).Standing(ctx); err != nil || standing != Current {
			f.Errorf("beside data, the holder's token has the standing %v, %v", standing, err)
		}
	})
}

// FuzzLeasesInKey checks that each key of a lock in etcd's layout is recognized, whatever its lease.
func FuzzLeasesInKey(f *testing.F) {
	f.Add("jobs", int64(-31))
	f.Add("a-r/1", int64(1))
	f.Fuzz(func(t *testing.T, name string, id int64) {
		path, lease := etcdPath(name), clientv3.LeaseID(id)
		for _, attempt := range []string{leaseAttempt(lease), newAttemptID()} {
			for _, mode := range []fence.Mode{fence.Exclusive, fence.Shared} {
				if key := etcdKey(path, lease, attempt, mode); !slices.Contains(leasesInKey(path, key), id) {
					t.Errorf("%q is not taken for a key of the lease %x", key, id)
				}
			}
		}
	})
}
