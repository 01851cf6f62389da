package coordapi

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/fence"
)

// lockMetrics scrapes the metrics of locks.
func (r *harness) lockMetrics(t *testing.T) lockSample {
	t.Helper()
	families, err := r.server.Metrics.Gather()
	testenv.Must(t, err)

	values := map[string]float64{}
	for _, family := range families {
		values[family.GetName()] = family.GetMetric()[0].GetGauge().GetValue()
	}
	return lockSample{
		values["coordd_lock_holders"], values["coordd_lock_waiters"], values["coordd_lock_blocked_seconds"], values["coordd_unowned_shards"],
	}
}

func TestMetricsShowALockThatKeepsItsHolders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newBubbleHarness(t, nil), t.Context()
		session, err := recipes.NewSession(ctx, r.Client, &recipes.SessionOptions{TTLSeconds: 600})
		testenv.Must(t, err)
		defer session.Close()

		hold := func(h *recipes.Hold, err error) *recipes.Hold {
			testenv.Must(t, err)
			return h
		}
		wantAfter := func(d time.Duration, want lockSample) {
			t.Helper()
			time.Sleep(d)
			if got := r.lockMetrics(t); got != want {
				t.Fatalf("the metrics are %+v, want %+v", got, want)
			}
		}
		time.Sleep(lockSampleInterval / 2) // all steps lie between two samples

		// Standbys of a job and of an election count for nothing. All waits end with the session.
		failJob(t, session, "job")
		for range 2 {
			go func() { _, _ = recipes.NewMutex(session, "job", nil).Lock(ctx) }()
			go func() { _, _ = recipes.NewElection(session, "election", nil).Campaign(ctx, "v") }()
			go func() { _, _ = recipes.NewElection(session, "etcd", recipes.LayoutEtcd.Election()).Campaign(ctx, "v") }()
		}
		mutex := recipes.NewMutex(session, "lock", &recipes.MutexOptions{BothLayouts: true})
		first := hold(mutex.Lock(ctx))
		wantAfter(0, lockSample{})
		wantAfter(2*lockSampleInterval, lockSample{holders: 1})

		// The time counts from the first sample of the holder, also for a waiter that comes later.
		go func() { _, _ = mutex.Lock(ctx) }()
		go func() { _, _ = recipes.NewMutex(session, "lock", &recipes.MutexOptions{EtcdLayout: true}).Lock(ctx) }()
		wantAfter(lockSampleInterval, lockSample{holders: 1, waiters: 2, blockedSeconds: 2 * lockSampleInterval.Seconds()})
		testenv.Must(t, first.Unlock(ctx))
		wantAfter(lockSampleInterval, lockSample{holders: 1, waiters: 1})
		wantAfter(lockSampleInterval, lockSample{holders: 1, waiters: 1, blockedSeconds: lockSampleInterval.Seconds()})
	})
}

func TestSemaphoreIsBlockedOnlyWhileAllHoldersStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, ctx := newBubbleHarness(t, nil), t.Context()
		session, err := recipes.NewSession(ctx, r.Client, &recipes.SessionOptions{TTLSeconds: 600})
		testenv.Must(t, err)
		defer session.Close()

		semaphore := recipes.NewSemaphore(session, "slots", &recipes.SemaphoreOptions{Limit: 2})
		_, err = semaphore.Acquire(ctx, 1)
		testenv.Must(t, err)
		second, err := semaphore.Acquire(ctx, 1)
		testenv.Must(t, err)
		go func() { _, _ = semaphore.Acquire(ctx, 1) }()
		go func() { _, _ = semaphore.Acquire(ctx, 1) }()

		time.Sleep(5 * lockSampleInterval / 2)
		before := r.lockMetrics(t)
		testenv.Must(t, second.Unlock(ctx))
		time.Sleep(lockSampleInterval)
		if after := r.lockMetrics(t); before != (lockSample{2, 2, lockSampleInterval.Seconds(), 0}) || after != (lockSample{2, 1, 0, 0}) {
			t.Errorf("the metrics are %+v before one of the holders leaves, and %+v after that", before, after)
		}
	})
}

func TestShardIsBlockedOnlySinceItsNextOwnerWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newBubbleHarness(t, nil)
		ctx, stop := context.WithCancel(t.Context())
		var workers sync.WaitGroup
		defer workers.Wait()
		defer stop()
		join := func() {
			workers.Go(func() {
				_ = recipes.Share(ctx, r.Client, "mail", 2, func(context.Context, int, fence.Token) error {
					<-ctx.Done() // it ignores the end of its own context
					return nil
				})
			})
		}

		join()
		time.Sleep(7 * lockSampleInterval / 2)
		join()
		for _, want := range []time.Duration{0, lockSampleInterval} {
			time.Sleep(lockSampleInterval)
			if got := r.lockMetrics(t); got.waiters != 1 || got.blockedSeconds != want.Seconds() {
				t.Fatalf("the metrics are %+v, want a waiter that is blocked for %v", got, want)
			}
		}
	})
}

// BenchmarkLockSample takes samples of 100,000 held locks. They have keys in both layouts, and 100 share a lease.
func BenchmarkLockSample(b *testing.B) {
	const locks, perLease, perTxn = 100_000, 100, 50
	r, ctx := newHarness(b, nil), context.Background()
	holder := recipes.Holder{Host: "web1", PID: 4711, Identity: "web1/4711", Since: time.Now().UTC(), BothLayouts: true}.String()

	var lease *clientv3.LeaseGrantResponse
	var puts []clientv3.Op
	for i := range locks {
		var err error
		if i%perLease == 0 {
			lease, err = r.Client.Grant(ctx, 3600)
			testenv.Must(b, err)
		}
		puts = append(puts,
			clientv3.OpPut(fmt.Sprintf("/coordd/locks/order-%d/q/w/%032x", i, i), holder, clientv3.WithLease(lease.ID)),
			clientv3.OpPut(fmt.Sprintf("order-%d/%x-%032x", i, lease.ID, i), "", clientv3.WithLease(lease.ID)))
		if len(puts) == 2*perTxn {
			_, err = r.Client.Txn(ctx).Then(puts...).Commit()
			testenv.Must(b, err)
			puts = nil
		}
	}

	sampler := newLockSampler(&service{Server: r.server})
	b.ReportAllocs()
	for b.Loop() {
		if sample, err := sampler.sample(ctx); err != nil || sample.holders != locks {
			b.Fatalf("the sample is %+v, %v", sample, err)
		}
	}
}
