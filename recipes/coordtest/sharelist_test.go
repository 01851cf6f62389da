package coordtest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
)

// checkState compares ReadShare with an outline that counts the shards of each worker.
func (m *team) checkState(want string) {
	m.Helper()
	state, err := recipes.ReadShare(m.Context(), m.admin.Client, "mail")
	testenv.Must(m, err)

	got := fmt.Sprintf("%d shards, unowned %v", state.Shards, state.Unowned)
	for _, w := range state.Workers {
		got += fmt.Sprintf(", %s has %d", w.Holder.Identity, len(w.Shards))
		if w.Stopping {
			got += " and stops"
		}
		if running := m.shares()[w.Holder.Identity]; fmt.Sprint(running) != fmt.Sprint(w.Shards) {
			m.Errorf("%s is listed with the shards %v, and works on %v", w.Holder.Identity, w.Shards, running)
		}
	}
	if got != want {
		m.Errorf("the state is %q, want %q", got, want)
	}
}

func TestReadShareFollowsTheWorkers(t *testing.T) {
	inTeam(t, 4, func(m *team) {
		other := newUser(m.T, m.server, 600)
		testenv.Must(m, errOf(recipes.NewRWMutex(other.session, "mail/workers", nil).RLock(m.Context())))
		other.lock(m.T, "mail/07")
		m.checkState("0 shards, unowned []")

		stuck := m.start("stuck", m.ignoreContext)
		time.Sleep(100 * time.Millisecond)
		m.checkState("4 shards, unowned [0 1 2 3], stuck has 0")

		parked := other.lock(m.T, "mail/3")
		m.start("next", untilStopped)
		time.Sleep(rebalance)
		m.checkState("4 shards, unowned [3], stuck has 2, next has 1")

		testenv.Must(m, parked.Unlock(m.Context()))
		stuck.stop()
		time.Sleep(rebalance)
		m.checkState("4 shards, unowned [], next has 2, stuck has 2 and stops")
	})
}
