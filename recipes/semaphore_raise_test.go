package recipes

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

// raising has an idle semaphore whose first use has stored the limit 2.
type raising struct {
	*fixture
	faults *faults    // of raiser
	raiser *Semaphore // with the limit 5
}

func onEachStoreRaising(t *testing.T, test func(raising)) {
	onEachStore(t, func(f *fixture) {
		r := raising{fixture: f, faults: new(faults)}
		r.raiser = f.semaphore(openSession(f.T, dial(f.T, f.client.Endpoints()[0], r.faults.option()), 60), 5)
		f.unlock(r.take(2))
		test(r)
	})
}

// take acquires a slot as a caller with a limit of its own; 0 means none.
func (r raising) take(limit int64) *Hold {
	r.Helper()
	return r.mustHold(r.semaphore(r.session, limit).TryAcquire(r.Context(), 1))
}

func (r raising) storedKeys() (limit, grants *mvccpb.KeyValue) {
	r.Helper()
	resp, err := r.session.store.read(r.Context(), r.raiser.limitReads()...)
	testenv.Must(r, err)
	return txn.Key(resp, 0), txn.Key(resp, 1)
}

// wantStored checks the keys as programs of every release read them.
func (r raising) wantStored(value string, isFromFirstUse bool) {
	r.Helper()
	limit, grants := r.storedKeys()
	if got := limit.GetModRevision() == grants.GetCreateRevision(); string(limit.GetValue()) != value || got != isFromFirstUse {
		r.Errorf("the limit is %q, from the first use: %t; want %q, %t", limit.GetValue(), got, value, isFromFirstUse)
	}
}

func isReopening(req *pb.TxnRequest) bool {
	return isRemoval(req) && strings.HasPrefix(string(req.Success[0].GetRequestPut().GetValue()), keys.LimitReopened)
}

// around calls before and after around the next transaction of the raiser that which selects.
func (r raising) around(which func(*pb.TxnRequest) bool, before, after func()) {
	r.faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if !which(req) {
			return send(ctx)
		}
		r.faults.set(nil)
		before()
		defer after()
		return send(ctx)
	})
}

// reopenAndGiveUp leaves the keys as a caller does that crashes between the two steps.
func (r raising) reopenAndGiveUp(s *Semaphore) {
	r.Helper()
	ctx, giveUp := context.WithCancel(r.Context())
	defer giveUp()
	r.around(isReopening, func() {}, giveUp)
	if _, err := s.Acquire(ctx, 1); !errors.Is(err, context.Canceled) {
		r.Fatalf("Acquire: %v, want context.Canceled", err)
	}
}

func TestIdleSemaphoreTakesAHigherLimit(t *testing.T) {
	onEachStoreRaising(t, func(r raising) {
		ctx := r.Context()
		warn := func(err error) { r.Errorf("the caller that raises the limit is warned: %v", err) }
		session, err := NewSession(ctx, r.client, &SessionOptions{Warn: warn})
		testenv.Must(r, err)
		defer session.Close()

		if _, err := r.raiser.Acquire(ctx, 6); !errors.Is(err, ErrWeightExceedsLimit) {
			r.Errorf("Acquire of 6 with the limit 5: %v", err)
		}
		r.wantStored("2", true)

		heavy := r.mustHold(r.semaphore(session, 5).Acquire(ctx, 4))
		r.wantStored("5", true)
		if _, err := r.semaphore(r.session, 2).TryAcquire(ctx, 1); !errors.Is(err, ErrLocked) {
			r.Errorf("TryAcquire with the limit 2 while 4 slots are in use: %v", err)
		}
		r.unlock(r.take(0))
		r.unlock(heavy)

		r.unlock(r.take(1))
		r.wantStored("5", true)
		r.unlock(r.take(6))
		r.wantStored("6", true)
	})
}

func TestSemaphoreInUseKeepsItsLimit(t *testing.T) {
	for what, use := range map[string]func(raising){
		"holder": func(r raising) { r.take(2) },
		"waiter": func(r raising) { r.enqueueIdle(r.semaphore(r.session, 2), 1) },
		"lock delay": func(r raising) {
			crashing, err := NewSession(r.Context(), r.client, &SessionOptions{LockDelay: time.Minute})
			testenv.Must(r, err)
			r.mustHold(r.semaphore(crashing, 2).Acquire(r.Context(), 1))
			crashing.Detach()
			testenv.Must(r, second(r.client.Revoke(r.Context(), crashing.Lease())))
		},
	} {
		check := func(r raising) {
			r.mustHold(r.raiser.TryAcquire(r.Context(), 1))
			if _, err := r.raiser.TryAcquire(r.Context(), 1); !errors.Is(err, ErrLocked) {
				r.Errorf("TryAcquire of a third slot: %v", err)
			}
			r.wantStored("2", true)
		}

		t.Run(what, func(t *testing.T) {
			onEachStoreRaising(t, func(r raising) {
				use(r)
				check(r)
			})
		})
		t.Run(what+" after the decision", func(t *testing.T) {
			onEachStoreRaising(t, func(r raising) {
				r.around(isReopening, func() { use(r) }, func() {})
				check(r)
			})
		})
	}
}

func TestLimitThatWasSetIsNotRaised(t *testing.T) {
	set := func(r raising) func() {
		return func() { testenv.Must(r, r.semaphore(r.session, 0).SetLimit(r.Context(), 2)) }
	}
	for when, prepare := range map[string]func(raising){
		"before":             func(r raising) { set(r)() },
		"after the decision": func(r raising) { r.around(isReopening, set(r), func() {}) },
		"between the steps":  func(r raising) { r.around(isReopening, func() {}, set(r)) },
		"across the first step": func(r raising) {
			client, paused, resume := r.pausedBeforeWrite()
			done := make(chan error)
			go func() {
				done <- r.semaphore(AttachSession(r.Context(), client, clientv3.NoLease), 0).SetLimit(r.Context(), 2)
			}()
			<-paused
			r.reopenAndGiveUp(r.raiser)
			resume()
			testenv.Must(r, <-done)
		},
	} {
		t.Run(when, func(t *testing.T) {
			onEachStoreRaising(t, func(r raising) {
				prepare(r)
				r.unlock(r.mustHold(r.raiser.Acquire(r.Context(), 1)))
				r.wantStored("2", false)
			})
		})
	}
}

// pausedBeforeWrite returns a client whose first transaction that writes waits for resume.
func (r raising) pausedBeforeWrite() (client *clientv3.Client, paused <-chan struct{}, resume func()) {
	var faults faults
	arrived, resumed := make(chan struct{}), make(chan struct{})
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if isWrite(req) {
			faults.set(nil)
			close(arrived)
			<-resumed
		}
		return send(ctx)
	})
	return dial(r.T, r.client.Endpoints()[0], faults.option()), arrived, func() { close(resumed) }
}

func TestCallerWithoutALimitBetweenTheSteps(t *testing.T) {
	onEachStoreRaising(t, func(r raising) {
		var other *Hold
		r.around(isReopening, func() {}, func() { other = r.take(0) })
		own := r.mustHold(r.raiser.Acquire(r.Context(), 1))
		if slots := other.Token().Fields().Slot + own.Token().Fields().Slot; slots != "01" {
			r.Errorf("the slots are %s, want 0 and 1", slots)
		}
		r.wantStored("2", true)
	})
}

// An earlier release compares the mod revisions of both keys, and leaves the sign in the limit.
func TestEarlierReleaseBetweenTheSteps(t *testing.T) {
	onEachStoreRaising(t, func(r raising) {
		ctx, path := r.Context(), r.raiser.path
		r.reopenAndGiveUp(r.raiser)
		limit, grants := r.storedKeys()
		if n, err := keys.ParseLimit(limit); n != 2 || err != nil || grants != nil {
			r.Fatalf("between the steps, the limit is %d, %v, and the grants are %v", n, err, grants)
		}

		holder := path + keys.HoldersDir + keys.NewAttempt()
		grant := txn.Txn{
			If:   []clientv3.Cmp{txn.Unchanged(limit), txn.ModifiedAt(path+keys.Grants, 0)},
			Then: []clientv3.Op{clientv3.OpPut(path+keys.Grants, "0"), clientv3.OpPut(holder, keys.Holder{Weight: 1, Slots: "0"}.String())},
		}
		testenv.Must(r, second(grant.Commit(ctx, r.client)))
		if _, err := r.semaphore(r.session, 1).TryAcquire(ctx, 1); !errors.Is(err, ErrLocked) {
			r.Errorf("TryAcquire with the limit 1 while a slot is in use: %v", err)
		}
		beside := r.take(5)
		if slot := beside.Token().Fields().Slot; slot != "1" {
			r.Errorf("the slot is %s, want 1", slot)
		}
		r.unlock(beside)
		testenv.Must(r, second(r.client.Delete(ctx, holder)))

		// The keys have the same values as at the decision, but that must not apply again.
		r.reopenAndGiveUp(r.raiser)
		if applied, err := txn.Applied(grant.Commit(ctx, r.client)); applied || err != nil {
			r.Errorf("a late copy of the grant: applied is %t, %v", applied, err)
		}

		r.unlock(r.take(1))
		r.wantStored("2", true)
	})
}

func TestRaiseWithLostReplies(t *testing.T) {
	onEachStoreRaising(t, func(r raising) {
		r.faults.set(everyWriteAnsweredLate())
		r.mustHold(r.raiser.Acquire(r.Context(), 4))
		r.wantStored("5", true)
		if n := r.countKeys(r.raiser.path + keys.HoldersDir); n != 1 {
			r.Errorf("there are %d holders, want 1", n)
		}
	})
}

func TestLateCopyOfTheFirstStepChangesNothing(t *testing.T) {
	onEachStoreRaising(t, func(r raising) {
		deliver := r.holdBack(r.faults, isReopening)
		r.unlock(r.mustHold(r.raiser.Acquire(r.Context(), 1)))
		deliver()
		r.wantStored("5", true)
	})
}

// The waiter has read its own limit as the stored one, and enters the queue only after that was raised.
func TestNobodyAdmitsAWaiterAboveALimitThatWasRaised(t *testing.T) {
	onEachStoreRaising(t, func(r raising) {
		ctx, five := r.Context(), r.semaphore(r.session, 5)
		full := r.mustHold(r.semaphore(r.session, 2).Acquire(ctx, 2))
		arrived, resumed := make(chan struct{}), make(chan struct{})
		r.around(isEnqueue, func() { close(arrived); <-resumed }, func() {})
		strict := r.later(acquire(r.semaphore(r.raiser.session, 2), 1))
		<-arrived

		r.unlock(full)
		full = r.mustHold(five.Acquire(ctx, 5))
		ahead := r.later(acquire(five, 2))
		r.awaitWaiting(five, 1)
		close(resumed)
		r.awaitWaiting(five, 2)

		r.unlock(full)
		held := r.await(ahead)
		r.awaitWaiting(five, 1) // an admission would have removed it from the queue in the same transaction
		r.waits(strict)
		r.unlock(held)
		r.unlock(r.await(strict))
	})
}
