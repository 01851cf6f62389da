package coordtest_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/fence"
)

const defaultTTL = recipes.DefaultTTLSeconds * time.Second

func listLeases(t *testing.T, c *coordtest.Client) (ids []clientv3.LeaseID) {
	t.Helper()
	list, err := c.Leases(t.Context())
	testenv.Must(t, err)
	for _, lease := range list.Leases {
		ids = append(ids, lease.ID)
	}
	return ids
}

// idleLease makes a call, and returns the lease that it leaves. That must be the only lease, and have no keys.
func idleLease(t *testing.T, c *coordtest.Client, call lockerCall) clientv3.LeaseID {
	t.Helper()
	testenv.Must(t, call(t.Context(), recipes.Locker{}, c, workFor(time.Second)))
	leases := listLeases(t, c)
	if len(leases) != 1 {
		t.Fatalf("the call has left the leases %x, want one", leases)
	}
	lease, err := c.TimeToLive(t.Context(), leases[0], clientv3.WithAttachedKeys())
	testenv.Must(t, err)
	if len(lease.Keys) > 0 {
		t.Errorf("the idle lease has the keys %q", lease.Keys)
	}
	return leases[0]
}

func TestSessionStaysForOneTTLAfterEachCall(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client := server.NewClient(t)
		first := idleLease(t, client, call)
		time.Sleep(defaultTTL - time.Second)
		testenv.Must(t, call(t.Context(), recipes.Locker{}, client, workFor(2*defaultTTL)))
		if last := idleLease(t, client, call); last != first {
			t.Errorf("the first call had the lease %x, and the last one %x", first, last)
		}
		time.Sleep(defaultTTL + time.Second)
		if leases := listLeases(t, client); len(leases) > 0 {
			t.Errorf("the leases %x have outlasted the idle time", leases)
		}
	})
}

func TestCallAtTheEndOfTheIdleTime(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client := server.NewClient(t)
		for range 10 {
			testenv.Must(t, call(t.Context(), recipes.Locker{}, client, workFor(time.Second)))
			time.Sleep(defaultTTL)
		}
	})
}

// The bubble fails the test if a goroutine of the session remains.
func TestIdleSessionEndsWithItsClient(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client := server.NewClient(t)
		testenv.Must(t, call(t.Context(), recipes.Locker{TTLSeconds: 3600}, client, workFor(time.Second)))
		client.Close()
		testenv.Must(t, call(t.Context(), recipes.Locker{Try: true}, server.NewClient(t), workFor(0)))
	})
}

func TestCallReplacesAnIdleSessionThatIsUnfit(t *testing.T) {
	partition := func(c *coordtest.Client, d time.Duration) {
		c.Partition()
		time.Sleep(d)
		c.Break()
		c.Heal()
	}
	for name, spoil := range map[string]func(*testing.T, *coordtest.Client, clientv3.LeaseID){
		"revoked": func(t *testing.T, c *coordtest.Client, lease clientv3.LeaseID) {
			testenv.Must(t, errOf(c.Revoke(t.Context(), lease)))
		},
		"restored": func(t *testing.T, c *coordtest.Client, _ clientv3.LeaseID) {
			testenv.Must(t, errOf(admin.BumpEpoch(t.Context(), c.Client)))
		},
		"nearly expired": func(_ *testing.T, c *coordtest.Client, _ clientv3.LeaseID) { partition(c, 7*time.Second) },
		"expired":        func(_ *testing.T, c *coordtest.Client, _ clientv3.LeaseID) { partition(c, 9*time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
				client := server.NewClient(t)
				spoil(t, client, idleLease(t, client, call))
				runs := 0
				err := call(t.Context(), recipes.Locker{Try: true}, client, func(ctx context.Context, token fence.Token) error {
					runs++
					left := recipes.HoldFromContext(ctx).Remaining()
					epoch, _, err := admin.ReadEpoch(ctx, client.Client)
					if left < defaultTTL/2 || token.Fields().Epoch != epoch {
						t.Errorf("in epoch %d, the hold has the token %v and lasts %v", epoch, token, left)
					}
					return err
				})
				if err != nil || runs != 1 {
					t.Errorf("the work has run %d times, and the error is %v", runs, err)
				}
			})
		})
	}
}

func TestRevocationEndsAWaitInAReusedSession(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		waiter := server.NewClient(t)
		lease := idleLease(t, waiter, call)
		testenv.Must(t, call(t.Context(), recipes.Locker{}, server.NewClient(t), func(context.Context, fence.Token) error {
			time.AfterFunc(time.Second, func() { server.ExpireLease(lease) })
			if err := call(within(t, time.Minute), recipes.Locker{}, waiter, nil); !errors.Is(err, recipes.ErrLost) {
				t.Errorf("the waiter got %v", err)
			}
			return nil
		}))
	})
}

// Each of these calls leaves a key on its lease. A clean call that ends later must not keep that lease.
func TestSessionWithLeftoversIsNotKept(t *testing.T) {
	for name, litter := range map[string]func(*testing.T, *coordtest.Client){
		"broken lock": func(t *testing.T, c *coordtest.Client) {
			err := recipes.WithLock(t.Context(), c.Client, "x", func(ctx context.Context, token fence.Token) error {
				return admin.Break(t.Context(), c.Client, recipes.HoldFromContext(ctx).Key(), token.Revision(), recipes.Holder{})
			})
			if !errors.Is(err, recipes.ErrLost) {
				t.Errorf("the holder got %v", err)
			}
		},
		"unanswered grant": func(t *testing.T, c *coordtest.Client) {
			c.DropReplies(1, coordtest.StaySilent)
			testenv.Must(t, recipes.WithLock(t.Context(), c.Client, "x", workFor(0)))
		},
		"unconfirmed release": func(t *testing.T, c *coordtest.Client) {
			defer c.Heal()
			testenv.Must(t, recipes.WithLock(within(t, time.Second), c.Client, "x", func(context.Context, fence.Token) error {
				c.Partition()
				return nil
			}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				client := coordtest.Start(t).NewClient(t)
				var lease clientv3.LeaseID
				testenv.Must(t, recipes.WithLock(t.Context(), client.Client, "outer", func(context.Context, fence.Token) error {
					time.Sleep(time.Second) // until the session sends no more requests of its own
					lease = listLeases(t, client)[0]
					litter(t, client)
					return nil
				}))
				if slices.Contains(listLeases(t, client), lease) {
					t.Error("the lease is kept")
				}
			})
		})
	}
}
