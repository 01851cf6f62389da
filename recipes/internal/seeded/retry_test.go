package seeded

import (
	"strconv"
	"testing"
	"time"

	"github.com/coordd/coordd/recipes"
)

// TestTriesLeaveAFrozenMember has two sessions on one client. On etcd, their renewals send two reads between two tries of
// a request. That brings the round robin back to the member of the previous try.
func TestTriesLeaveAFrozenMember(t *testing.T) {
	complaint := inHealthyWorld(t, etcd, func(wk *worker, h *hold) {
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
			wk.do("Verify", h.Verify)
			wk.lock(strconv.Itoa(i), recipes.DefaultLockPrefix)
		}
	})
	if complaint != "" {
		t.Error(complaint)
	}
}

// TestWaiterLeavesAFrozenMember lets a waiter ask coordd for its turn, sooner or later at the member that is frozen.
func TestWaiterLeavesAFrozenMember(t *testing.T) {
	complaint := inHealthyWorld(t, coordd, func(wk *worker, h *hold) {
		wk.members[1].become(frozen, healthyLag)
		for i := 0; i < 40 && h != nil; i++ {
			former := h
			wk.spawn(&wk.tasks, func() {
				wk.sleep(wk.ctx, wk.upTo(2*time.Second)+2*time.Second)
				wk.do("Unlock", former.Unlock)
			})
			h = nil
			if given := wk.lock("it", recipes.DefaultLockPrefix); given != nil {
				h = wk.granted(given)
			}
		}
	})
	if complaint != "" {
		t.Error(complaint)
	}
}
