package coordapi

import (
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"

	"github.com/coordd/coordd/coordd/internal/api/apitest"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

func TestPlainLockOutlivesTheDataBelowItsName(t *testing.T) {
	for _, epoch := range []string{"0", "18446744073709551000"} {
		t.Run("epoch "+epoch, func(t *testing.T) { testPlainLockOutlivesTheData(t, epoch) })
	}
}

func testPlainLockOutlivesTheData(t *testing.T, epoch string) {
	const lock = `"lock": "prices"`
	r := newHarness(t, nil)
	r.Put(t, recipes.EpochKey, epoch)
	holder := r.open(t, t.Context(), 600)
	waiter := r.open(t, t.Context(), 600)
	grant := holder.granted(1, lock)
	waiter.waits(1, lock)
	_, err := r.Client.Delete(t.Context(), "prices/", clientv3.WithPrefix())
	testenv.Must(t, err)
	waiter.waits(1, lock)
	if renewed, err := holder.renew(grant); err != nil || len(renewed.GetLost()) > 0 {
		t.Errorf("the renewal returned %v, %v", renewed, err)
	}
	if !holder.release(1, lock) {
		t.Error("the hold had ended before its release")
	}
	waiter.granted(1, lock)
}

// A break by a user who may write only one layout leaves the key in etcd's layout, and the session of the holder stays open.
func TestPlainCallsRemoveALeftoverMirror(t *testing.T) {
	const lock = `"lock": "prices"`
	r := newHarness(t, nil)
	holder := r.open(t, t.Context(), 600)
	grant := holder.granted(1, lock)
	holder.waits(2, lock)
	locks, err := admin.ListKinds(t.Context(), r.Client, []recipes.Kind{admin.Locks})
	testenv.Must(t, err)
	for _, place := range locks[0].Listings[0].Places {
		_, err := r.Client.Delete(t.Context(), place.Key, clientv3.WithPrefix())
		testenv.Must(t, err)
	}
	mirrors := func() int64 {
		got, err := r.Client.Get(t.Context(), "prices/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		testenv.Must(t, err)
		return got.Count
	}
	holder.release(2, lock)
	if n := mirrors(); n != 1 {
		t.Fatalf("%d keys are left after the waiter's release, want that of the holder", n)
	}
	apitest.Eventually(apitest.Minute(t), t, func() bool {
		_, err := holder.renew(grant)
		return err == nil && mirrors() == 0
	})
}

func TestCandidateHasAKeyBelowItsNameUnlessItDeclines(t *testing.T) {
	r := newHarness(t, nil)
	elections, p := coordv1.NewElectionsClient(r.Conn), r.open(t, t.Context(), 600)
	for noEtcdKey, want := range map[bool]int64{false: 2, true: 0} {
		prefix := fmt.Sprint(noEtcdKey, "/")
		p.granted(prefix, fmt.Sprintf(`"election": "%splain", "no_etcd_key": %t`, prefix, noEtcdKey))

		stream, err := elections.Campaign(t.Context(), &coordv1.CampaignRequest{Name: prefix + "stream", TtlSeconds: 600, NoEtcdKey: noEtcdKey})
		testenv.Must(t, err)
		for event := new(coordv1.HoldEvent); event.GetGranted() == nil; {
			event, err = stream.Recv()
			testenv.Must(t, err)
		}

		got, err := r.Client.Get(t.Context(), prefix, clientv3.WithPrefix())
		testenv.Must(t, err)
		if got.Count != want {
			t.Errorf("with no_etcd_key %t, the two leaders have the keys %v, want %d", noEtcdKey, got.Kvs, want)
		}
	}

	p.refused(codes.InvalidArgument, "lock", `"lock": "n", "no_etcd_key": true`)
}
