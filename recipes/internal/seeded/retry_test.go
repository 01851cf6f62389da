package seeded

import (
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
		wk.members[1].become(frozen, healthyLag)
		for range 30 {
			wk.sleep(wk.ctx, wk.upTo(time.Second))
			began := time.Now()
			wk.do("Verify", h.Verify)
			if took := time.Since(began); took > 2*ttlSeconds*time.Second {
				t.Errorf("Verify took %v on the virtual clock", took)
			}
		}
	})
	if complaint != "" {
		t.Error(complaint)
	}
}
