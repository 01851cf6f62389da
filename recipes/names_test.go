package recipes

import (
	"errors"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// etcd keeps each key that ever existed until it is compacted, and a read of a queue passes all of them. So a lock that is
// taken again and again must not use a new key each time.
func TestLocksUseTheirKeysAgain(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		const rounds = 100
		lock, slots := f.mutex(f.session, "one"), f.semaphore(f.session, 1)
		begun := f.revision()
		for range rounds {
			f.unlock(f.lock(lock))
			f.unlock(f.must(slots.Acquire(f.Context(), 1)))
		}
		keys := map[string]bool{}
		now := f.revision()
		for resp := range f.client.Watch(f.Context(), f.options.Prefix, clientv3.WithPrefix(), clientv3.WithRev(begun+1)) {
			for _, event := range resp.Events {
				keys[string(event.Kv.Key)] = true
			}
			if resp.Header.Revision >= now {
				break
			}
		}
		if len(keys) > 10 { // those of one attempt, in the lock and in the semaphore
			f.Errorf("%d locks and %d slots had %d keys", rounds, rounds, len(keys))
		}
	})
}

// The token of an earlier hold is stale although a later hold has the same key, and a broken attempt's name is not used
// again.
func TestHoldsWithOneKey(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		ctx, lock := f.Context(), NewMutex(f.session, "one", nil)
		former := f.lock(lock)
		f.unlock(former)
		broken := f.lock(lock)
		for token, want := range map[*Hold]Standing{former: Stale, broken: Current} {
			claim, err := NewClaim(f.client, token.Token(), "")
			if err != nil {
				f.Fatal(err)
			}
			if got, _, err := claim.Standing(ctx); got != want || err != nil {
				f.Errorf("standing %v, %v; want %v", got, err, want)
			}
		}
		if err := Break(ctx, f.client, former.Key(), former.entry.revision, Holder{}); !errors.Is(err, ErrKeyDeleted) {
			f.Errorf("Break of the former hold: %v", err)
		}
		if err := Break(ctx, f.client, broken.Key(), broken.entry.revision, Holder{}); err != nil {
			f.Fatal(err)
		}
		if err := broken.Unlock(ctx); !errors.Is(err, ErrLost) {
			f.Errorf("Unlock of a broken hold: %v", err)
		}
		if next := f.lock(lock); next.Key() == broken.Key() {
			f.Error("the name of a broken attempt is used again")
		}
	})
}
