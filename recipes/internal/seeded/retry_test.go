package seeded

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
)

// TestTriesLeaveAFrozenMember has two sessions on one client. On etcd, their renewals send two reads between two tries of
// a request. That brings the round robin back to the member of the previous try.
func TestTriesLeaveAFrozenMember(t *testing.T) {
	violation := inHealthyWorld(t, etcd, func(wk *worker, h *hold) {
		second := wk.open(recipes.SessionOptions{TTLSeconds: ttlSeconds})
		defer wk.outside(second.Detach)
		wk.spawn(&wk.tasks, func() {
			for wk.sleep(wk.ctx, time.Second) {
				wk.step()
			}
		})
		wk.members[1].become(frozen, healthyLag)
		for i := range 30 {
			wk.sleep(wk.ctx, wk.upTo(time.Second))
			_ = wk.do("Verify", h.Verify)
			wk.lock(strconv.Itoa(i), recipes.DefaultLockPrefix)
		}
	})
	if violation != "" {
		t.Error(violation)
	}
}

// TestWaiterLeavesAFrozenMember lets a waiter ask coordd for its turn, sooner or later at the member that is frozen.
func TestWaiterLeavesAFrozenMember(t *testing.T) {
	violation := inHealthyWorld(t, coordd, func(wk *worker, h *hold) {
		wk.members[1].become(frozen, healthyLag)
		for i := 0; i < 40 && h != nil; i++ {
			former := h
			wk.spawn(&wk.tasks, func() {
				wk.sleep(wk.ctx, wk.upTo(2*time.Second)+2*time.Second)
				_ = wk.do("Unlock", former.Unlock)
			})
			h = nil
			if given := wk.lock("it", recipes.DefaultLockPrefix); given != nil {
				h = wk.granted(given)
			}
		}
	})
	if violation != "" {
		t.Error(violation)
	}
}

// TestShortProgramsLeaveASilentMember does what commands do: each has a new session with a long TTL, and little time for
// each step. No hedged step may wait for the timeout of a request.
func TestShortProgramsLeaveASilentMember(t *testing.T) {
	for _, ill := range []health{frozen, stalled} {
		violation := inHealthyWorld(t, etcd, func(wk *worker, _ *hold) {
			wk.members[1].become(ill, healthyLag)
			for i := range 20 {
				wk.outside(func() {
					if err := runShortProgram(wk.ctx, wk.client, strconv.Itoa(i)); err != nil {
						t.Errorf("beside a member that is %s: %v", ill, err)
					}
				})
				wk.step()
			}
		})
		if violation != "" {
			t.Error(violation)
		}
	}
}

func runShortProgram(ctx context.Context, client *clientv3.Client, name string) error {
	var s *recipes.Session
	var locks []admin.Listing
	const prefix = "/short"
	for _, step := range []func(context.Context) error{
		func(ctx context.Context) (err error) {
			s, err = recipes.NewSession(ctx, client, &recipes.SessionOptions{TTLSeconds: 60})
			return err
		},
		func(context.Context) error { // a creation has one try at a time, and any number of them can reach the same member
			_, err := recipes.NewMutex(s, name, &recipes.MutexOptions{Prefix: prefix}).TryLock(ctx)
			return err
		},
		func(ctx context.Context) error { return recipes.NewBarrier(s, name, nil).Hold(ctx) },
		func(ctx context.Context) (err error) {
			if locks, err = admin.List(ctx, client, prefix); err == nil && (len(locks) != 1 || len(locks[0].Places) != 1) {
				return fmt.Errorf("while %s is held, the locks are %+v", name, locks)
			}
			return err
		},
		func(ctx context.Context) error { return s.Break(ctx, locks[0].Places[0], "enough") },
		func(context.Context) error { return s.Close() },
	} {
		ctx, cancel := context.WithTimeout(ctx, 4500*time.Millisecond) // on the virtual clock; a request's timeout is 5 s
		err := step(ctx)
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}
