package recipes

import (
	"context"
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// deleteData deletes all keys below a name, as a holder does that rebuilds them.
func (f *fixture) deleteData(name string) {
	f.Helper()
	testenv.Must(f, second(f.client.Delete(f.Context(), name+"/", clientv3.WithPrefix())))
}

func (f *fixture) wantLocked(m *Mutex) {
	f.Helper()
	if _, err := m.TryLock(f.Context()); !errors.Is(err, ErrLocked) {
		f.Fatalf("TryLock returned %v, want ErrLocked", err)
	}
}

func TestLockOutlivesItsMirror(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx := f.Context()
		name := f.ownName()
		mutex := f.inBoth(f.session, name, false)
		rw := NewRWMutex(f.session, name, &MutexOptions{BothLayouts: true})
		for _, lock := range []func(context.Context) (*Hold, error){mutex.Lock, rw.Lock, rw.RLock} {
			hold := f.mustHold(lock(ctx))
			waiter := f.lockLater(ctx, mutex)
			f.awaitKeys(name+"/", 2)
			f.deleteData(name)

			f.wantLocked(mutex)
			f.wantLocked(f.inBoth(f.session, name, true))
			f.wantLocked(NewMutex(f.session, name, &MutexOptions{NoEtcdKey: true}))
			f.waits(waiter)
			testenv.Must(f, hold.Verify(ctx))
			f.checkStanding(f.claimOf(hold.Token(), name), Current)
			places := f.listed(f.client, name)
			if len(places) != 2 || places[0].State != Holding || places[1].State != Waiting || !places[0].Holder.BothLayouts {
				f.Errorf("the places are %+v, want a holder in both layouts and a waiter", places)
			}

			f.unlock(hold)
			next := f.await(waiter)
			f.empty(name, "/") // no mirror is written again
			f.unlock(next)
		}
	})
}

// mutexInBothLayouts returns a lock that, with endsWithEtcdKey, stores the entry that earlier releases may have left: one that
// ends when its key in etcd's layout is deleted.
func mutexInBothLayouts(s *Session, name, attempt string, endsWithEtcdKey bool) *Mutex {
	m := NewMutex(s, name, &MutexOptions{BothLayouts: true, Attempt: attempt})
	m.outlivesMirror = !endsWithEtcdKey
	return m
}

// An attempt keeps the rule with which it has entered the queue, because other clients go by the stored one.
func TestContinuedAttemptKeepsItsRuleForTheMirror(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		for _, s := range []*Session{f.session, f.borrow(nil)} {
			for _, ends := range []bool{false, true} {
				attempt := keys.NewAttempt()
				name := f.ownName() + attempt
				f.lock(mutexInBothLayouts(s, name, attempt, ends))
				continued := f.lock(mutexInBothLayouts(s, name, attempt, !ends))
				f.deleteData(name)
				if err := continued.Verify(f.Context()); errors.Is(err, ErrLost) != ends {
					f.Errorf("begun with endsWithEtcdKey %t: Verify returned %v", ends, err)
				}
			}
		}
	})
}

func TestLeftoverMirrorOfADeadHolderBlocksNoLock(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		ctx := f.Context()
		for name, removeEntry := range map[string]func(Place) error{
			"deleted": func(p Place) error { return second(f.client.Delete(ctx, p.Key)) },
			"broken-after-compaction": func(p Place) error {
				f.store("other", "")
				testenv.Must(f, second(f.client.Compact(ctx, f.revision())))
				p.Holder.BothLayouts = false // as an earlier release reads the entry
				return evict(ctx, f.client, p)
			},
		} {
			dead := openSession(f.T, f.client, 3600)
			f.mustHold(NewRWMutex(dead, name, &MutexOptions{BothLayouts: true}).RLock(ctx))
			dead.Detach()
			waiter := f.lockLater(ctx, f.inBoth(f.session, name, false))
			testenv.Must(f, removeEntry(f.awaitListed(name, 2)[0]))
			f.unlock(f.await(waiter))
			f.empty(name, "/")
		}
	})
}

// A holder that hangs never calls Unlock, and etcd's tools do not know what a leftover mirror is.
func TestBrokenHolderRemovesItsMirror(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		hold := f.lock(f.inBoth(f.session, f.ownName(), false))
		testenv.Must(f, f.claimOf(hold.Token(), f.ownName()).RemoveMirror(f.Context(), f.session.Lease()))
		if f.countKeys(f.ownName()+"/") != 1 {
			f.Fatal("RemoveMirror has deleted the mirror of a hold that lasts")
		}
		testenv.Must(f, second(f.client.Delete(f.Context(), hold.Key())))
		f.awaitKeys(f.ownName()+"/", 0)
	})
}

// These keys look like a leftover mirror, but their holders may still work.
func TestHolderOfAnEtcdKeyIsNoLeftover(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		f.lock(NewMutex(f.session, "alone", &MutexOptions{EtcdLayout: true}))
		shown := f.lock(f.inBoth(f.session, "shown", true))
		testenv.Must(f, second(f.client.Delete(f.Context(), Tools.EtcdLockKeys(shown.Key())[1])))
		f.wantLocked(f.inBoth(f.session, "alone", false))
		f.wantLocked(f.inBoth(f.session, "shown", false))
		testenv.Must(f, second(f.client.Compact(f.Context(), f.revision())))
		f.wantLocked(f.inBoth(f.session, "alone", false))
	})
}

func TestWritesBelowAFreeNameDoNotStarveATry(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		var faults faults
		s := openSession(f.T, dial(f.T, f.client.Endpoints()[0], faults.option()), 60)
		faults.set(func(ctx context.Context, _ *pb.TxnRequest, send func(context.Context) error) error {
			if _, err := f.client.Put(ctx, f.ownName()+"/item-"+keys.NewAttempt(), "data"); err != nil {
				return err
			}
			return send(ctx)
		})
		for _, etcdLayout := range []bool{false, true} {
			f.unlock(f.mustHold(f.inBoth(s, f.ownName(), etcdLayout).TryLock(f.Context())))
		}
	})
}

func TestTryYieldsToAnEtcdLockThatCameAfterItsRead(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		var faults faults
		s := openSession(f.T, dial(f.T, f.client.Endpoints()[0], faults.option()), 60)
		rival := fmt.Sprintf("%s/%x", f.ownName(), int64(f.session.Lease()))
		faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
			if len(req.Compare) > 0 {
				if _, err := f.client.Put(ctx, rival, "", clientv3.WithLease(f.session.Lease())); err != nil {
					return err
				}
			}
			return send(ctx)
		})
		f.wantLocked(f.inBoth(s, f.ownName(), false))
		f.awaitKeys(f.ownName()+"/", 1)
		f.awaitKeys(DefaultLockPrefix+"/"+keys.Escape(f.ownName())+keys.QueueDir, 0)
	})
}
