package recipes

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
)

func TestDefaultMutexWaitsForEtcdsLibrary(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx, name := f.Context(), f.ownName()
		theirs, m := concurrency.NewMutex(f.etcdSession(), name), NewMutex(f.session, name, nil)
		testenv.Must(f, theirs.Lock(ctx))
		waiting := f.lockLater(ctx, m)
		f.awaitQueue(m, 1)

		places, err := m.Places(ctx)
		testenv.Must(f, err)
		if len(places) != 2 || places[0].Key != theirs.Key() || places[1].State != Waiting || len(waiting) > 0 {
			f.Fatalf("the places are %+v, want etcd's holder and a waiter", places)
		}

		testenv.Must(f, theirs.Unlock(ctx))
		f.unlock(f.await(waiting))
		f.empty(name, "/")
	})
}

func TestLockerLeavesOutEtcdsKey(t *testing.T) {
	f := newFixture(t)
	name := f.ownName()
	for locker, want := range map[Locker]int{{}: 1, {NoEtcdKey: true}: 0} {
		count := func(context.Context, fence.Token) error {
			if keys := f.countKeys(keys.EtcdPath(name)); keys != want {
				t.Errorf("%+v has %d keys below its name, want %d", locker, keys, want)
			}
			return nil
		}
		testenv.Must(t, locker.WithLock(t.Context(), f.client, name, count))
		testenv.Must(t, second(locker.RunOnce(t.Context(), f.client, name, time.Now(), count)))
	}
}

func TestDefaultMutexWithoutThePermissionForEtcdsKey(t *testing.T) {
	t.Parallel()
	onEachOwnStore(t, func(f *fixture) {
		ctx, s := f.Context(), newShop(f, Tools.KeyPrefixes("shop/")...)
		events := make(chan State, 10)
		session, err := NewSession(ctx, s.user, &SessionOptions{TTLSeconds: 600, Notify: func(e Event) { events <- e.State }})
		testenv.Must(f, err)
		defer session.Close()

		m := NewMutex(session, shopLock, nil)
		hold := f.lock(m)
		f.wantLocked(m)
		if got := []State{<-events, <-events}; !slices.Equal(got, []State{Holding, Busy}) {
			f.Errorf("the events are %q, want one for each call", got)
		}
		if places, err := m.Places(ctx); err != nil || len(places) != 1 || places[0].State != Holding {
			f.Errorf("Places = %+v, %v; want the holder", places, err)
		}
		f.unlock(hold)

		for !session.store.isKnown.Load() {
			testenv.Must(f, session.Valid())
			time.Sleep(time.Millisecond)
		}
		s.calls.take()
		f.unlock(f.lock(m))
		if commits, _ := s.calls.take(); session.store.isCoordd.Load() && commits != 2 {
			f.Errorf("a further lock and its release take %d commits, want 2", commits)
		}

		// The request with etcd's key has no answer before it is denied. That must not use up the attempt's name.
		s.onNextEnqueue(func(context.Context, *pb.TxnRequest, func(context.Context) error) error {
			return rpctypes.ErrGRPCTimeout
		})
		f.unlock(f.lock(NewMutex(session, shopLock, &MutexOptions{Attempt: keys.NewAttempt()})))
	})
}

// A program that resumes its session may have other options, other permissions or another release than before.
func TestAttemptContinuesInItsLayout(t *testing.T) {
	f := newFixture(t)
	ctx, name := f.Context(), f.ownName()
	for _, beganWithout := range []bool{false, true} {
		attempt := keys.NewAttempt()
		began := f.lock(NewMutex(f.session, name, &MutexOptions{Attempt: attempt, NoEtcdKey: beganWithout}))
		next := NewMutex(f.session, name, &MutexOptions{NoEtcdKey: true})
		waiting := f.lockLater(ctx, next)
		f.awaitQueue(next, 2)

		var continued *Hold
		for _, without := range []bool{beganWithout, !beganWithout} {
			continued = f.mustHold(NewMutex(f.session, name, &MutexOptions{Attempt: attempt, NoEtcdKey: without}).TryLock(ctx))
			testenv.Must(t, continued.Verify(ctx))
			if continued.Token() != began.Token() {
				t.Errorf("the attempt continues with the token %s, want %s", continued.Token(), began.Token())
			}
		}

		f.unlock(continued)
		f.unlock(f.await(waiting))
		f.empty(name, "/")
	}
}

func TestAttemptEndsIfItsCallerGivesUpTheSearch(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	m := NewMutex(f.session, f.ownName(), &MutexOptions{Attempt: keys.NewAttempt()})
	began := f.lock(m)

	ctx, giveUp := context.WithCancel(context.WithValue(t.Context(), callers{}, true))
	defer giveUp()
	faults.set(func(ctx context.Context, _ *pb.TxnRequest, send func(context.Context) error) error {
		if ctx.Value(callers{}) == nil {
			return send(ctx)
		}
		giveUp()
		return context.Canceled
	})
	if _, err := m.Lock(ctx); !errors.Is(err, context.Canceled) {
		t.Fatalf("Lock = %v, want that it was canceled", err)
	}
	<-began.Context().Done()
}
