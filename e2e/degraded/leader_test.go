//go:build long

package degraded

import (
	"context"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/connection"
)

// All clients that write call the leader, so its freeze hits all their requests and renewals.
func TestWritersAtAFrozenLeader(t *testing.T) {
	need(t)
	const writers, shortestTTLSeconds = 8, 5
	dir := t.TempDir()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()

	testenv.Must(t, experiment.Run(ctx, func(t *experiment.T) {
		r := startFixture(t, dir, false)
		leader := r.inRole(t, true)
		leaderID := must.Get(r.connect(t, leader).Get(t, "k")).Header.MemberId

		holds := make([]*recipes.Hold, writers)
		t.Each(writers, func(i int) {
			client := r.connectWith(t, connection.New, r.members...)
			writeUntilAt(t, client, leaderID)
			s := must.Get(recipes.NewSession(t, client, &recipes.SessionOptions{TTLSeconds: shortestTTLSeconds}))
			t.Cleanup(func() { go s.Detach() })
			holds[i] = must.Get(recipes.NewMutex(s, string(rune('a'+i)), nil).Lock(t))
		})

		// Half of them release at once, and the others after the leases would have expired.
		leader.Signal(syscall.SIGSTOP)
		t.Each(writers, func(i int) {
			t.Sleep(time.Duration(i%2) * 2 * shortestTTLSeconds * time.Second)
			t.Check(holds[i].Unlock(t))
		})
	}))
}

// writeUntilAt writes until a member has answered several times in a row.
func writeUntilAt(t *experiment.T, client *clientv3.Client, member uint64) {
	for inARow := 0; inARow < 5; inARow++ {
		if must.Get(client.Put(t, "k", "")).Header.MemberId != member {
			inARow = -1
		}
	}
}
