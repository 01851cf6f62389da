package recipes

import (
	"errors"
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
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
