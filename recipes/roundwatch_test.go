package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
)

// awaitConfirmed returns once n parties have put their key again.
func (f *fixture) awaitConfirmed(b *DoubleBarrier, n int) {
	f.Helper()
	ctx, cancel := context.WithCancel(f.Context())
	defer cancel()
	for range f.client.Watch(ctx, b.path, clientv3.WithPrefix(), clientv3.WithCreatedNotify()) {
		resp, err := f.client.Get(ctx, b.rounds(), clientv3.WithPrefix())
		if err != nil {
			f.Fatal(err)
		}
		if len(slices.DeleteFunc(resp.Kvs, func(kv *mvccpb.KeyValue) bool { return kv.Version == 1 })) == n {
			return
		}
	}
	f.Fatal("the watch of the barrier broke")
}

// crashWhileWaiting leaves the key of a party whose program has died, and returns its session.
func (f *fixture) crashWhileWaiting(parties int) *Session {
	f.Helper()
	s := openSession(f.T, f.client, 60)
	b := f.double(s, parties)
	before := len(f.members(b))
	waiting := enterLater(f.Context(), b)
	f.awaitMembers(b, before+1)
	s.Detach()
	<-waiting
	return s
}

func (f *fixture) expire(s *Session) {
	f.Helper()
	if _, err := f.client.Revoke(f.Context(), s.Lease()); err != nil {
		f.Fatal(err)
	}
}

// A worker crashes, and its supervisor starts it again before its lease has expired.
func TestDeadPartyDoesNotCount(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		b := f.double(f.session, 3)
		dead := f.crashWhileWaiting(3)
		restarted, second := enterLater(f.Context(), b), enterLater(f.Context(), b)
		f.awaitConfirmed(b, 2)
		third := enterLater(f.Context(), b)

		f.expire(dead)
		f.broken(restarted)
		f.broken(second)

		// The party that has found the round full waits on for the next one.
		restarted, second = enterLater(f.Context(), b), enterLater(f.Context(), b)
		f.left(f.entered(restarted), f.entered(second), f.entered(third))
		f.cleared(b)
	})
}

// The other party is frozen when the round becomes full, and wakes up after the first has crashed.
func TestDeathAfterConfirmingBreaksNothing(t *testing.T) {
	onEachStoreWithFaults(t, func(f *fixture, faults *faults) {
		b := f.double(f.session, 2)
		_, wake := faults.holdUp(isBegin)
		dying := openSession(f.T, dial(f.T, f.client.Endpoints()[0]), 60)
		frozen, confirmed := enterLater(f.Context(), b), enterLater(f.Context(), f.double(dying, 2))
		f.awaitConfirmed(b, 1)
		dying.Detach()
		if e := <-confirmed; !errors.Is(e.err, ErrLost) {
			f.Fatalf("Enter returned %v, %v before the other party had confirmed", e.round, e.err)
		}

		wake()
		round := f.entered(frozen)
		f.expire(dying)
		f.left(round)
		f.cleared(b)
	})
}

func TestResumedPartyConfirmsAFullRound(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		b := f.double(f.session, 2)
		crashed := f.crashWhileWaiting(2)
		other := enterLater(f.Context(), b)
		f.awaitConfirmed(b, 1)

		resumed := enterLater(f.Context(), f.double(f.restart(crashed), 2))
		f.left(f.entered(resumed), f.entered(other))
		f.cleared(b)
	})
}

// Such a party waits for the outcome, and never puts its key again.
func TestPartyOfAnEarlierReleaseCountsAsConfirmed(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		b := f.double(f.session, 2)
		earlier, err := b.gather(f.Context(), keys.NewAttempt())
		if err != nil {
			f.Fatal(err)
		}
		enter := []clientv3.Op{clientv3.OpPut(b.roundKey(), fmt.Sprint(2)), f.session.put(earlier.member, holderOf(f.session, "").String())}
		if _, err := f.client.Txn(f.Context()).Then(enter...).Commit(); err != nil {
			f.Fatal(err)
		}

		round := f.entered(enterLater(f.Context(), b))
		if keys, want := f.below(b.rounds()), 3; len(keys) != want {
			f.Errorf("the round has the keys %q, want only two parties and the outcome", keys)
		}
		f.left(round, earlier)
		f.cleared(b)
	})
}
