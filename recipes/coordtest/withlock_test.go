package coordtest_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/fence"
)

type work = func(context.Context, fence.Token) error

// shortCall starts one of the calls that need no session, and delivers its result.
type shortCall func(*coordtest.Client, work) <-chan error

// forEachShortCall runs a test in a bubble, for each of those calls. Each admits one holder.
func forEachShortCall(t *testing.T, test func(*testing.T, *coordtest.Server, shortCall)) {
	for name, call := range map[string]func(context.Context, *clientv3.Client, work) error{
		"WithLock": func(ctx context.Context, c *clientv3.Client, f work) error { return recipes.WithLock(ctx, c, "x", f) },
		"WithSemaphore": func(ctx context.Context, c *clientv3.Client, f work) error {
			return recipes.WithSemaphore(ctx, c, "x", 1, f)
		},
		"Lead": func(ctx context.Context, c *clientv3.Client, f work) error { return recipes.Lead(ctx, c, "x", "me", f) },
		"RunOnce": func(ctx context.Context, c *clientv3.Client, f work) error {
			_, err := recipes.RunOnce(ctx, c, "x", time.Unix(1, 0), f)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test(t, coordtest.Start(t), func(c *coordtest.Client, f work) <-chan error {
					ctx, result := within(t, 5*time.Minute), make(chan error, 1)
					go func() { result <- call(ctx, c.Client, f) }()
					time.Sleep(time.Second) // until it holds or waits
					return result
				})
			})
		})
	}
}

// The holder hears of its loss and does not run again. The waiter, and a caller that starts in the outage, run after it.
func TestShortCallsThroughAnOutage(t *testing.T) {
	forEachShortCall(t, func(t *testing.T, server *coordtest.Server, start shortCall) {
		client := server.NewClient(t)
		held, followed := make(chan fence.Token, 10), make(chan fence.Token, 10)
		follow := func(_ context.Context, token fence.Token) error {
			followed <- token
			return nil
		}
		holder := start(client, func(ctx context.Context, token fence.Token) error {
			held <- token
			<-ctx.Done()
			return nil
		})
		waiter := start(client, follow)
		client.Partition()
		newcomer := start(client, follow)
		time.Sleep(time.Minute)
		if len(followed) > 0 {
			t.Fatal("a second caller has run before the end of the outage")
		}
		client.Heal()
		if err := <-holder; !errors.Is(err, recipes.ErrLost) || len(held) != 1 {
			t.Errorf("the holder has run %d times, and got %v", len(held), err)
		}
		if err := errors.Join(<-waiter, <-newcomer); err != nil || len(followed) == 0 {
			t.Errorf("the others have run %d times, and got %v", len(followed), err)
		}
	})
}

// A store that restarts gives each lease its whole TTL again. Here, another client keeps the lease alive instead.
func TestShortCallsReleaseAfterAnOutage(t *testing.T) {
	forEachShortCall(t, func(t *testing.T, server *coordtest.Server, start shortCall) {
		client, other := server.NewClient(t), server.NewClient(t)
		holder := start(client, func(ctx context.Context, _ fence.Token) error {
			<-ctx.Done()
			return nil
		})
		leases, err := other.Leases(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := other.KeepAlive(t.Context(), leases.Leases[0].ID); err != nil {
			t.Fatal(err)
		}
		client.Partition()
		<-holder
		client.Break()
		client.Heal()
		if err := <-start(client, func(context.Context, fence.Token) error { return nil }); err != nil {
			t.Errorf("the next call: %v", err)
		}
	})
}

func TestShortCallsDoNotRepeatFailedWork(t *testing.T) {
	forEachShortCall(t, func(t *testing.T, server *coordtest.Server, start shortCall) {
		client, runs := server.NewClient(t), 0
		err := <-start(client, func(context.Context, fence.Token) error {
			runs++
			return context.DeadlineExceeded // which looks like an outage
		})
		if !errors.Is(err, context.DeadlineExceeded) || runs != 1 {
			t.Errorf("the work has run %d times, and the error is %v", runs, err)
		}
		if leases, err := client.Leases(t.Context()); err != nil || len(leases.Leases) > 0 {
			t.Errorf("the call has left the leases %v, %v", leases, err)
		}
	})
}

func TestLeaderNeedsNoSession(t *testing.T) {
	client := coordtest.Start(t).NewClient(t).Client
	err := recipes.Lead(t.Context(), client, "x", "me", func(ctx context.Context, _ fence.Token) error {
		if err := recipes.Lead(ctx, client, "x", "nested", nil); !errors.Is(err, recipes.ErrAlreadyHeld) {
			t.Errorf("a nested call has returned %v", err)
		}
		leader, err := recipes.Leader(ctx, client, "x")
		if leader != "me" {
			t.Errorf("the leader is %q", leader)
		}
		return err
	})
	if _, after := recipes.Leader(t.Context(), client, "x"); err != nil || !errors.Is(after, recipes.ErrNoLeader) {
		t.Errorf("Lead returned %v, and Leader afterwards %v", err, after)
	}
}

// A burst of callers has one session and one waiter in the store, so another process need not wait for all of them.
func TestWithLockQueuesInTheProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		client := server.NewClient(t)
		var calls sync.WaitGroup
		var served atomic.Int64
		for range 20 {
			calls.Go(func() {
				err := recipes.WithLock(within(t, time.Minute), client.Client, "x", func(ctx context.Context, _ fence.Token) error {
					time.Sleep(time.Second)
					served.Add(1)
					return recipes.WithLock(ctx, client.Client, "x", nil)
				})
				if !errors.Is(err, recipes.ErrAlreadyHeld) {
					t.Errorf("a nested call has returned %v", err)
				}
			})
		}
		time.Sleep(time.Second / 2)
		if leases, err := client.Leases(t.Context()); err != nil || len(leases.Leases) != 1 {
			t.Errorf("the leases are %v, %v", leases, err)
		}
		hold := newUser(t, server, 10).lock(t, "x")
		if before, err := served.Load(), hold.Unlock(t.Context()); before != 2 || err != nil {
			t.Errorf("another process has waited for %d callers: %v", before, err)
		}
		calls.Wait()
	})
}

func TestManyNamesShareFewSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := coordtest.Start(t).NewClient(t)
		var calls, holding sync.WaitGroup
		end := make(chan struct{})
		for i := range 130 {
			holding.Add(1)
			calls.Go(func() {
				err := recipes.WithLock(t.Context(), client.Client, strconv.Itoa(i), func(context.Context, fence.Token) error {
					holding.Done()
					<-end
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			})
			holding.Wait()
		}
		if leases, err := client.Leases(t.Context()); err != nil || len(leases.Leases) != 2 {
			t.Errorf("the leases are %v, %v; want two", leases, err)
		}
		close(end)
		calls.Wait()
	})
}

func TestShortCallsStopWithTheirClient(t *testing.T) {
	forEachShortCall(t, func(t *testing.T, server *coordtest.Server, start shortCall) {
		client := server.NewClient(t)
		err := <-start(client, func(ctx context.Context, _ fence.Token) error {
			client.Close()
			time.Sleep(time.Millisecond)
			if ctx.Err() == nil {
				t.Error("the work may go on")
			}
			return nil
		})
		if err == nil {
			t.Error("the call reports a release")
		}
	})
}
