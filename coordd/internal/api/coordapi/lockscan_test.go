package coordapi

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

// outline describes the places of a lock by what the sampler reads of them.
func outline(places []recipes.Place) (text string) {
	for _, p := range places {
		text += fmt.Sprintf("%s %d %s; ", p.Key, p.Revision, p.State)
	}
	return text
}

// The scan knows the keys of simple locks by itself. It must agree with package recipes on them, and take no other lock
// for simple.
func TestScanAgreesWithTheListOfLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newBubbleHarness(t, nil), t.Context()
		session := must.Get(recipes.NewSession(ctx, r.Client, &recipes.SessionOptions{TTLSeconds: 600}))
		defer session.Close()

		lockIn := func(layout recipes.Layout) func(string) {
			return func(name string) {
				_, _ = recipes.NewMutex(session, name, layout.Mutex(recipes.MutexOptions{})).Lock(ctx)
			}
		}
		campaignIn := func(layout recipes.Layout) func(string) {
			return func(name string) { _, _ = recipes.NewElection(session, name, layout.Election()).Campaign(ctx, "v") }
		}
		put := func(key string, options ...clientv3.OpOption) { _, _ = r.Client.Put(ctx, key, "", options...) }
		leased := clientv3.WithLease(session.Lease())
		uses := []func(name string){
			lockIn(recipes.LayoutBoth), lockIn(recipes.LayoutOwn), lockIn(recipes.LayoutEtcd),
			campaignIn(recipes.LayoutBoth), campaignIn(recipes.LayoutEtcd),
			func(name string) { _, _ = recipes.NewRWMutex(session, name, nil).RLock(ctx) },
			func(name string) { _, _ = recipes.NewRWMutex(session, name, nil).Lock(ctx) },
			func(name string) {
				_, _ = recipes.NewSemaphore(session, name, &recipes.SemaphoreOptions{Limit: 1}).Acquire(ctx, 1)
			},
			func(name string) { lockIn(recipes.LayoutBoth)(name + "/longer") },
			func(name string) { put(fmt.Sprintf("%s/%x", name, int64(session.Lease())), leased) }, // etcdctl lock
			func(name string) { put(name+"/data", leased) },
			func(name string) { put(recipes.DefaultLockPrefix+"/"+name+"/x/abandoned", leased) },
		}

		// Enough names for several pages and lists. Every twentieth is a job's.
		random := rand.New(rand.NewPCG(1, 2))
		for i := range keysPerPage {
			name := fmt.Sprint("lock-", i)
			if i%20 == 0 {
				failJob(t, session, name)
			}
			for range 1 + random.IntN(3) {
				go uses[random.IntN(len(uses))](name)
				synctest.Wait()
			}
		}

		want := map[string]int{}
		jobs := must.Get(recipes.ListJobs(ctx, r.Client))
		for _, of := range must.Get(admin.ListKinds(ctx, r.Client, []recipes.Kind{admin.Locks, admin.Semaphores})) {
			for _, l := range of.Listings {
				isJob := of.Kind == admin.Locks && slices.ContainsFunc(jobs, func(j recipes.Job) bool { return j.Name == l.Name })
				if len(l.Places) > 0 && !isJob {
					want[outline(l.Places)]++
				}
			}
		}
		if len(want) < keysPerPage/2 {
			t.Fatalf("the store has only %d locks", len(want))
		}

		_, err := (&service{Server: r.server}).scanLocks(ctx, func(places []recipes.Place, _ bool) { want[outline(places)]-- })
		testenv.Must(t, err)
		maps.DeleteFunc(want, func(_ string, missing int) bool { return missing == 0 })
		if len(want) > 0 {
			t.Errorf("the scan lacks the locks with 1, and invents those with -1: %v", want)
		}
	})
}
