package coordtest_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/fence"
)

// lockerCall is a method of recipes.Locker, for something that admits one holder.
type lockerCall func(context.Context, recipes.Locker, *coordtest.Client, work) error

// forEachLockerCall runs a test for each method. It runs in a bubble, so its times are exact.
func forEachLockerCall(t *testing.T, test func(*testing.T, *coordtest.Server, lockerCall)) {
	for name, call := range map[string]lockerCall{
		"WithLock": func(ctx context.Context, l recipes.Locker, c *coordtest.Client, f work) error {
			return l.WithLock(ctx, c.Client, "x", f)
		},
		"WithSemaphore": func(ctx context.Context, l recipes.Locker, c *coordtest.Client, f work) error {
			return l.WithSemaphore(ctx, c.Client, "x", 1, f)
		},
		"Lead": func(ctx context.Context, l recipes.Locker, c *coordtest.Client, f work) error {
			return l.Lead(ctx, c.Client, "x", "me", f)
		},
		"RunOnce": func(ctx context.Context, l recipes.Locker, c *coordtest.Client, f work) error {
			return errOf(l.RunOnce(ctx, c.Client, "x", time.Now(), f))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, coordtest.Start(t), call) })
		})
	}
}

// workFor returns work that takes some time, and fails if it is told to stop.
func workFor(d time.Duration) work {
	return func(ctx context.Context, _ fence.Token) error {
		time.Sleep(d)
		return ctx.Err()
	}
}

func TestLockerLimitsOnlyTheWait(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client := server.NewClient(t)
		holder := make(chan error)
		go func() {
			holder <- call(t.Context(), recipes.Locker{MaxWait: time.Nanosecond}, client, workFor(10*time.Second))
		}()
		time.Sleep(time.Second)
		for _, c := range []*coordtest.Client{client, server.NewClient(t)} {
			for _, l := range []recipes.Locker{{Try: true}, {MaxWait: time.Nanosecond}, {MaxWait: 2 * time.Second}} {
				began := time.Now()
				err := call(t.Context(), l, c, nil)
				if late := time.Since(began) - l.MaxWait; !errors.Is(err, recipes.ErrLocked) || late < 0 || late > time.Second/2 {
					t.Errorf("%+v returned %v, %v after its limit", l, err, late)
				}
			}
		}
		waiter := call(t.Context(), recipes.Locker{MaxWait: 8 * time.Second}, client, workFor(5*time.Second))
		try := call(t.Context(), recipes.Locker{Try: true}, client, workFor(5*time.Second))
		if err := errors.Join(<-holder, waiter, try); err != nil {
			t.Error(err)
		}
	})
}

// A caller that hears ErrLocked skips its work, because it takes another host to do it.
func TestLockerTellsAnOutageFromAHolder(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client := server.NewClient(t)
		client.Partition()
		defer client.Heal()
		for _, l := range []recipes.Locker{{Try: true}, {MaxWait: time.Second}} {
			began := time.Now()
			err := call(t.Context(), l, client, nil)
			if took := time.Since(began); !recipes.IsOutage(err) || errors.Is(err, recipes.ErrLocked) || took > 4*time.Second {
				t.Errorf("%+v returned %v after %v", l, err, took)
			}
		}
	})
}

func TestLockerPassesItsOptionsToTheHold(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client := server.NewClient(t)
		inspect := func(ctx context.Context, token fence.Token) error {
			hold := recipes.HoldFromContext(ctx)
			if hold.Token() != token || hold.Remaining() < 50*time.Second {
				t.Errorf("the hold of %v has the token %v and lasts %v", token, hold.Token(), hold.Remaining())
			}
			kinds, err := admin.ListKinds(ctx, client.Client, admin.Kinds())
			for _, kind := range kinds {
				for _, l := range kind.Listings {
					if l.Name == "x" && l.Places[0].Holder.Reason == "why" {
						return nil
					}
				}
			}
			t.Errorf("no holder has the reason: %+v", kinds)
			return err
		}
		err := recipes.WithLock(t.Context(), client.Client, "outer", func(ctx context.Context, _ fence.Token) error {
			return call(ctx, recipes.Locker{TTLSeconds: 60, Reason: "why"}, client, inspect)
		})
		if err != nil {
			t.Error(err)
		}
		if err := call(t.Context(), recipes.Locker{TTLSeconds: 1}, client, workFor(3*time.Second)); err != nil {
			t.Errorf("with the shortest TTL: %v", err)
		}
		longIdentity := strings.Repeat("x", recipes.MaxIdentityBytes+1)
		for _, l := range []recipes.Locker{
			{TTLSeconds: -1}, {MaxWait: -1}, {Try: true, MaxWait: 1}, {Identity: longIdentity},
			{GracePeriod: -1}, {GracePeriod: defaultTTL/2 + 1},
		} {
			if err := call(t.Context(), l, client, nil); err == nil {
				t.Errorf("%+v is accepted", l)
			}
		}
	})
}

func TestFinishedWorkIsNoErrorWhenTheStoreFallsSilent(t *testing.T) {
	for name, c := range map[string]struct {
		ttlSeconds          int64
		deadline, returnsBy time.Duration
	}{
		"deadline":      {10, 3 * time.Second, 4500 * time.Millisecond},
		"lease expires": {10, time.Hour, 11 * time.Second},
		"long lease":    {3600, time.Hour, 11 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := coordtest.Start(t).NewClient(t)
				locker := recipes.Locker{TTLSeconds: c.ttlSeconds}
				began := time.Now()
				err := locker.WithLock(within(t, c.deadline), client.Client, "x", func(context.Context, fence.Token) error {
					client.Partition()
					return nil
				})
				if took := time.Since(began); err != nil || took > c.returnsBy {
					t.Errorf("WithLock returned %v after %v", err, took)
				}
				client.Break()
				client.Heal()
				if err := locker.WithLock(within(t, time.Minute), client.Client, "x", workFor(0)); err != nil {
					t.Errorf("after the outage: %v", err)
				}
			})
		})
	}
}

func TestUnrecordedRunIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := coordtest.Start(t).NewClient(t)
		defer client.Heal()
		began := time.Now()
		ran, err := recipes.RunOnce(within(t, 3*time.Second), client.Client, "x", began, func(context.Context, fence.Token) error {
			client.Partition()
			return nil
		})
		if took := time.Since(began); !ran || err == nil || took > 5500*time.Millisecond {
			t.Errorf("RunOnce returned %t, %v after %v", ran, err, took)
		}
	})
}

func TestDeadlineBoundsTheWaitButReleasesNothing(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		waiter := server.NewClient(t)
		defer waiter.Heal()
		overrun := func(ctx context.Context, _ fence.Token) error {
			time.Sleep(15 * time.Second)
			time.AfterFunc(time.Second, waiter.Partition)
			began := time.Now()
			err := call(within(t, 3*time.Second), recipes.Locker{}, waiter, nil)
			if took := time.Since(began); !errors.Is(err, context.DeadlineExceeded) || took > 4500*time.Millisecond {
				t.Errorf("the waiter got %v after %v", err, took)
			}
			return ctx.Err()
		}
		err := call(within(t, time.Second), recipes.Locker{}, server.NewClient(t), overrun)
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, recipes.ErrLost) {
			t.Errorf("the holder got %v", err)
		}
	})
}

// cutOffHolder starts a call whose work needs stopTime to stop, and cuts its client off. The network heals as soon as the work
// is told to stop. stopped is closed when the work has returned.
func cutOffHolder(t *testing.T, client *coordtest.Client, stopTime time.Duration, call func(work) error) (stopped <-chan struct{}) {
	t.Helper()
	began, returned := make(chan struct{}), make(chan struct{})
	var calling sync.WaitGroup
	t.Cleanup(calling.Wait)
	calling.Go(func() {
		_ = call(func(ctx context.Context, _ fence.Token) error {
			defer close(returned)
			close(began)
			<-ctx.Done()
			client.Heal()
			time.Sleep(stopTime)
			return nil
		})
	})

	<-began
	client.Partition()
	return returned
}

func TestGracePeriodGivesTheWorkTimeToStop(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client := server.NewClient(t)
		locker := recipes.Locker{TTLSeconds: 20, GracePeriod: 6 * time.Second}

		// This call leaves an idle session with the same TTL, and the default grace period.
		testenv.Must(t, recipes.Locker{TTLSeconds: 20}.WithLock(t.Context(), client.Client, "other", workFor(0)))
		stopped := cutOffHolder(t, client, locker.GracePeriod, func(f work) error { return call(t.Context(), locker, client, f) })

		// The successor in the same process must not cut the grace period short either, when it opens the next session.
		var successors sync.WaitGroup
		defer successors.Wait()
		for _, c := range []*coordtest.Client{client, server.NewClient(t)} {
			successors.Go(func() {
				err := call(t.Context(), locker, c, func(context.Context, fence.Token) error {
					select {
					case <-stopped:
						return nil
					default:
						return errors.New("the next holder starts before the former one has stopped")
					}
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
	})
}
