package recipes

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// asReleased makes a session wait as those of earlier releases do: it never bypasses stalled waiters.
func (s *Session) asReleased(path string) {
	d := &bypassLock{inUse: make(chan struct{})}
	d.users.Add(1)
	stateOf[bypassState](s).locks.Store(path, d)
}

// A dead waiter is first, one of an earlier release is next, and a new one is last. The new one does not wait for the
// others. The earlier one keeps its position and gets the other slot when the lease of the dead one ends.
func TestBypassBesideAnEarlierRelease(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx, s, dead, old := f.Context(), f.semaphore(f.session, 2), openSession(f.T, f.client, 60), openSession(f.T, f.client, 60)
		all := f.mustHold(s.Acquire(ctx, 2))
		request := holderOf(dead, "")
		request.Weight = 1
		if _, err := f.client.Put(ctx, s.path+keys.QueueDir+keys.NewAttempt(), request.String(), clientv3.WithLease(dead.Lease())); err != nil {
			f.Fatal(err)
		}
		old.asReleased(s.path)
		earlier := f.later(acquire(f.semaphore(old, 2), 1))
		f.awaitWaiting(s, 2)
		later := f.later(acquire(f.semaphore(openSession(f.T, f.client, 60), 2), 1))
		f.awaitWaiting(s, 3)
		f.unlock(all)
		first := f.await(later)
		f.waits(earlier)
		if _, err := f.client.Revoke(ctx, dead.Lease()); err != nil {
			f.Fatal(err)
		}
		second := f.await(earlier)
		if order, err := first.Token().Compare(second.Token()); first.slots.String() == second.slots.String() || err == nil && order >= 0 {
			f.Errorf("%s was granted before %s", first.Token(), second.Token())
		}
	})
}
