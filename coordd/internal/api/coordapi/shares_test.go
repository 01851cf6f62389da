package coordapi

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// startWorker starts a worker that shares a name, and returns the function that stops it.
func (r *harness) startWorker(name string, shards int) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var worker sync.WaitGroup
	worker.Go(func() {
		_ = recipes.Share(ctx, r.Client, name, shards, func(ctx context.Context, _ int, _ fence.Token) error {
			<-ctx.Done()
			return nil
		})
	})
	return func() {
		cancel()
		worker.Wait()
	}
}

func TestMetricsCountShardsThatStayUnowned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleHarness(t, nil)
		session := r.session(t)
		for _, lock := range []string{"mail/1", "mail/2", "index/0", "unshared/workers", "unshared/0"} {
			_, err := recipes.NewMutex(session, lock, nil).Lock(t.Context())
			testenv.Must(t, err)
		}
		defer r.startWorker("mail", 8)()
		defer r.startWorker("index", 2)()

		time.Sleep(3 * lockSampleInterval / 2)
		if got := r.lockMetrics(t).unownedShards; got != 3 {
			t.Errorf("another program holds 3 shards, and the metric is %v", got)
		}

		testenv.Must(t, session.Close())
		time.Sleep(lockSampleInterval)
		if got := r.lockMetrics(t).unownedShards; got != 0 {
			t.Errorf("the workers have all shards, and the metric is %v", got)
		}
	})
}

// A worker restarts every 0.5 s, so some shards are free most of the time, and each worker's shards every 3 s.
func TestMetricsCountNoShardsDuringADeploy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleHarness(t, nil)
		var stops []func()
		for range 6 {
			stops = append(stops, r.startWorker("mail", 16))
		}

		for i, end := 0, time.Now().Add(5*lockSampleInterval); time.Now().Before(end); i = (i + 1) % len(stops) {
			time.Sleep(500 * time.Millisecond)
			stops[i]()
			stops[i] = r.startWorker("mail", 16)
			if got := r.lockMetrics(t).unownedShards; got != 0 {
				t.Errorf("the metric is %v", got)
				break
			}
		}
		for _, stop := range stops {
			stop()
		}
	})
}

// Shard 0 has no owner when the count begins and when it ends, but it has one in between.
func TestShardThatMovesTwiceIsNotUnowned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleHarness(t, nil)
		const prefix, value = "/coordd/locks/mail%2F", `{"host": "web1", "shards": 2}`
		holder := fmt.Sprintf("%s0/q/w/%032x", prefix, 2)
		r.Put(t, fmt.Sprintf("%sworkers/q/r/%032x", prefix, 1), value)

		var counting sync.WaitGroup
		defer counting.Wait()
		counting.Go(func() {
			if n, err := (&service{Server: r.server}).countUnownedShards(t.Context(), []string{"mail"}); n != 1 || err != nil {
				t.Errorf("the count is %d, %v; want only shard 1", n, err)
			}
		})

		time.Sleep(time.Second)
		r.Put(t, holder, value)
		time.Sleep(time.Second)
		_, err := r.Client.Delete(t.Context(), holder)
		testenv.Must(t, err)
	})
}

func TestClaimedShardsExhaustNoMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleHarness(t, nil)
		const shards, names = 1024, maxReadShards/1024 + 1
		for i := range names {
			r.Put(t, fmt.Sprintf("/coordd/locks/%d%%2Fworkers/q/r/%032x", i, i), fmt.Sprintf(`{"host": "web1", "shards": %d}`, shards))
		}

		time.Sleep(3 * lockSampleInterval / 2)
		if got := r.lockMetrics(t); got.holders != names || !math.IsNaN(got.unownedShards) {
			t.Errorf("the metrics are %+v, want all holders and an unknown number of shards", got)
		}

		view, err := (&service{Server: r.server}).readAll(t.Context())
		testenv.Must(t, err)
		summarized := 0
		for _, listing := range view.listings {
			summarized += int(listing.GetShare().GetShards())
		}
		if len(view.listings) != names || summarized != maxReadShards {
			t.Errorf("the view has %d locks, and summarizes %d shards", len(view.listings), summarized)
		}
	})
}

// The summary tells who holds each shard, so the permission for the lock of the workers is not enough.
func TestObserverSeesAShareOnlyIfItMayReadAllShards(t *testing.T) {
	r := newHarness(t, nil)
	const prefix, value = "/coordd/locks/mail%2F", `{"host": "web1", "identity": "ada", "shards": 3}`
	r.Put(t, fmt.Sprintf("%sworkers/q/r/%032x", prefix, 1), value)
	r.Put(t, fmt.Sprintf("%s1/q/w/%032x", prefix, 2), value)
	r.Put(t, fmt.Sprintf("%sw%%6Frkers/q/r/%032x", prefix, 3), `{"host": "web2"}`) // another spelling of that name
	r.EnableAuth(t)
	_, alice := r.WithAlice(t)
	seen := r.observePlaces(t, alice)
	grant := func(keys string) {
		read := clientv3.PermissionType(clientv3.PermRead)
		_, err := r.Client.RoleGrantPermission(r.Login(t, "root", "r"), "role", keys, clientv3.GetPrefixRangeEnd(keys), read)
		testenv.Must(t, err)
	}

	grant(prefix + "w")
	seen.await("lock mail/workers holding ", "lock mail/workers holding ")
	for path, listing := range seen.all {
		if listing.GetShare() != nil {
			t.Errorf("alice may not read the shards, and sees %v at %s", listing.GetShare(), path)
		}
	}

	grant(prefix)
	seen.await("lock mail/1 holding ", "lock mail/workers holding ", "lock mail/workers holding ")
	share := seen.all[prefix+"workers"].GetShare()
	if share.GetShards() != 3 || !slices.Equal(share.GetUnowned(), []int32{0, 2}) || len(share.GetWorkers()) != 1 {
		t.Fatalf("the summary is %v", share)
	}
	if w := share.GetWorkers()[0]; w.GetIdentity() != "ada" || !slices.Equal(w.GetShards(), []int32{1}) {
		t.Errorf("the worker is %v", w)
	}
}
