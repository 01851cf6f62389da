package keys

import (
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
)

// FuzzLeasesInKey checks that each key of a lock in etcd's layout is recognized, whatever its lease.
func FuzzLeasesInKey(f *testing.F) {
	f.Add("jobs", int64(-31))
	f.Add("a-r/1", int64(1))
	f.Fuzz(func(t *testing.T, name string, id int64) {
		path, lease := EtcdPath(name), clientv3.LeaseID(id)
		for _, attempt := range []string{LeaseAttempt(lease), NewAttempt()} {
			for _, mode := range []fence.Mode{fence.Exclusive, fence.Shared} {
				if key := EtcdKey(path, lease, attempt, mode); !slices.Contains(LeasesIn(path, key), id) {
					t.Errorf("%q is not taken for a key of the lease %x", key, id)
				}
			}
		}
	})
}
