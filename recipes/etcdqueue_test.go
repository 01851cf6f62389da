package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/places"
)

// inBoth returns a lock in both layouts that no other test uses.
func (f *fixture) inBoth(s *Session, name string, etcdLayout bool) *Mutex {
	return NewMutex(s, name, &MutexOptions{BothLayouts: true, EtcdLayout: etcdLayout})
}

func (f *fixture) ownName() string { return f.options.Prefix[1:] }

// locker acquires a lock in one of the possible ways. try returns ErrLocked if another holder has it.
type locker struct {
	name string
	try  func() (release func(), err error)
}

// lockers returns one locker for each way, each with a separate session.
func (f *fixture) lockers(name string) []locker {
	take := func(try func(context.Context) (*Hold, error)) func() (func(), error) {
		return func() (func(), error) {
			h, err := try(f.Context())
			return func() { f.unlock(h) }, err
		}
	}
	session := func() *Session { return openSession(f.T, f.client, 60) }
	rw := func() *RWMutex { return NewRWMutex(session(), name, &MutexOptions{BothLayouts: true}) }
	etcds, err := concurrency.NewSession(f.client)
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { etcds.Close() })
	return []locker{
		{"both", take(f.inBoth(session(), name, false).TryLock)},
		{"both, key of etcd's layout", take(f.inBoth(session(), name, true).TryLock)},
		{"both, writer", take(rw().TryLock)},
		{"both, reader", take(rw().TryRLock)},
		{"both, second reader", take(rw().TryRLock)},
		{"default", take(NewMutex(session(), name, nil).TryLock)},
		{"recipes", take(NewMutex(session(), name, &MutexOptions{NoEtcdKey: true}).TryLock)},
		{"default writer", take(NewRWMutex(session(), name, nil).TryLock)},
		{"etcd's layout", take(NewMutex(session(), name, &MutexOptions{EtcdLayout: true}).TryLock)},
		{"etcd's library", func() (func(), error) {
			m := concurrency.NewMutex(etcds, name)
			if err := m.TryLock(f.Context()); errors.Is(err, concurrency.ErrLocked) {
				return nil, ErrLocked
			} else if err != nil {
				return nil, err
			}
			return func() {
				if err := m.Unlock(f.Context()); err != nil {
					f.Error(err)
				}
			}, nil
		}},
	}
}

// A lock in both layouts excludes every other way to lock the name. Readers do not exclude each other.
func TestBothLayoutsExcludeAll(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		all := f.lockers(f.ownName())
		own, etcds := []string{"recipes", "default writer"}, []string{"etcd's layout", "etcd's library"}
		for i, holder := range all {
			release, err := holder.try()
			if err != nil {
				f.Fatalf("%s: TryLock of a free lock: %v", holder.name, err)
			}
			for j, other := range all {
				if i == j {
					continue
				}
				readers := min(i, j) == 3 && max(i, j) == 4
				apart := slices.Contains(own, holder.name) && slices.Contains(etcds, other.name) ||
					slices.Contains(own, other.name) && slices.Contains(etcds, holder.name)
				second, err := other.try()
				if err == nil {
					second()
				}
				if want := readers || apart; want != (err == nil) || err != nil && !errors.Is(err, ErrLocked) {
					f.Errorf("%s: TryLock while held by %s: %v", other.name, holder.name, err)
				}
			}
			release()
		}
		f.empty(DefaultLockPrefix+"/"+keys.Escape(f.ownName()), keys.QueueDir, keys.TombstonesDir)
		f.empty(f.ownName(), "/")
	})
}

// Waiters get the lock in the order of their requests, whatever queues they are in.
func TestBothLayoutsAreFirstComeFirstServed(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		name := f.ownName()
		held := f.lock(f.inBoth(f.session, name, false))
		turns := make(chan int)
		var waiting sync.WaitGroup
		lock := func(turn int, m *Mutex) {
			waiting.Go(func() {
				h, err := m.Lock(f.Context())
				if err != nil {
					f.Error(err)
					return
				}
				turns <- turn
				if err := h.Unlock(f.Context()); err != nil {
					f.Error(err)
				}
			})
		}
		for turn := range 9 {
			s := openSession(f.T, f.client, 60)
			switch turn % 3 {
			case 0:
				lock(turn, f.inBoth(s, name, false))
			case 1:
				lock(turn, NewMutex(s, name, &MutexOptions{EtcdLayout: true}))
			case 2:
				lock(turn, f.inBoth(s, name, true))
			}
			f.awaitKeys(name+"/", turn+2)
		}
		f.unlock(held)
		for want := range 9 {
			if turn := <-turns; turn != want {
				f.Errorf("waiter %d got the lock after %d others", turn, want)
			}
		}
		waiting.Wait()
	})
}

// Locks with longer names are different locks, although etcd's layout puts the keys of both below the shorter name.
func TestLockBelowAnotherName(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		name := f.ownName()
		for n := range 3 * places.FirstEtcdPage {
			f.lock(f.inBoth(f.session, fmt.Sprintf("%s/leaf%d", name, n), n%2 == 0))
		}
		for _, o := range []MutexOptions{{BothLayouts: true}, {BothLayouts: true, EtcdLayout: true}, {EtcdLayout: true}} {
			m := NewMutex(f.session, name, &o)
			f.unlock(f.lock(m))
			f.unlock(f.mustHold(m.TryLock(f.Context())))
		}
		release, err := f.lockers(name)[6].try()
		if err != nil {
			f.Fatal(err)
		}
		if _, err := f.inBoth(f.session, name, false).TryLock(f.Context()); !errors.Is(err, ErrLocked) {
			f.Errorf("TryLock of a held lock with many locks below its name: %v", err)
		}
		release()
	})
}

// TryLock reads etcd's queue in pages. Another client locks in both layouts between two of them, so the later page has
// only its key in recipes' queue. That does not mean that its other key was deleted.
func TestTryLockBetweenPagesLeavesTheHolderAlone(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		name := f.ownName()
		for n := range places.FirstEtcdPage + 1 {
			f.lock(f.inBoth(f.session, fmt.Sprintf("%s/leaf%d", name, n), false))
		}
		var faults faults
		var holder *Hold
		m := f.inBoth(openSession(f.T, dial(f.T, f.client.Endpoints()[0], faults.option()), 60), name, false)
		faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
			err := send(ctx)
			if len(req.Success) == 2 { // the first page, and not the epoch
				faults.set(nil)
				holder = f.lock(f.inBoth(f.session, name, false))
			}
			return err
		})
		if _, err := m.TryLock(f.Context()); !errors.Is(err, ErrLocked) {
			f.Fatalf("TryLock of a held lock: %v", err)
		}
		if err := holder.Verify(f.Context()); err != nil {
			f.Errorf("the holder has lost the lock: %v", err)
		}
	})
}

// A lock that shows its key in etcd's layout ends when that key is deleted, for example by etcdctl del. So does a lock of
// an earlier release.
func TestDeletedEtcdKeyReleasesBothLayouts(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		shown, earlier := f.ownName()+"-shown", f.ownName()+"-earlier"
		for name, mutex := range map[string]*Mutex{
			shown:   NewMutex(openSession(f.T, f.client, 60), shown, &MutexOptions{BothLayouts: true, EtcdLayout: true}),
			earlier: mutexInBothLayouts(openSession(f.T, f.client, 60), earlier, "", true),
		} {
			first := f.lock(mutex)
			next := f.lockLater(f.Context(), NewMutex(f.session, name, &MutexOptions{NoEtcdKey: true}))
			if _, err := f.client.Delete(f.Context(), name+"/", clientv3.WithPrefix()); err != nil {
				f.Fatal(err)
			}
			<-first.Context().Done()
			if err := context.Cause(first.Context()); !errors.Is(err, ErrKeyDeleted) {
				f.Errorf("the hold ended with %v, want ErrKeyDeleted", err)
			}
			_ = first.Unlock(f.Context()) // its other key still exists
			f.unlock(f.await(next))
		}
	})
}

// etcd's lock service has one acquisition per lease. Its clients know only the key in etcd's layout.
func TestAttachedSessionInBothLayouts(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ctx, name := f.Context(), f.ownName()
		attached := AttachSession(ctx, f.client, openSession(f.T, f.client, 60).Lease())
		m := f.inBoth(attached, name, true)
		held := f.lock(m)
		if key := fmt.Sprintf("%s/%x", name, int64(attached.Lease())); held.Key() != key {
			f.Fatalf("the key is %s, want %s", held.Key(), key)
		}
		if again := f.lock(m); again.Key() != held.Key() {
			f.Errorf("the lease has two keys, %s and %s", again.Key(), held.Key())
		}
		waiting := f.lockLater(ctx, NewMutex(f.session, name, &MutexOptions{NoEtcdKey: true}))
		f.awaitKeys(DefaultLockPrefix+"/"+keys.Escape(name)+keys.QueueDir, 2)
		for _, key := range Tools.EtcdLockKeys(held.Key()) {
			if _, err := f.client.Delete(ctx, key); err != nil {
				f.Fatal(err)
			}
		}
		f.unlock(f.await(waiting))

		// A lock that lost only its key in etcd's layout blocks neither others nor the lease itself.
		for _, next := range []*Mutex{m, f.inBoth(f.session, name, false), f.inBoth(f.session, name, true)} {
			if _, err := f.client.Delete(ctx, f.lock(m).Key()); err != nil {
				f.Fatal(err)
			}
			f.unlock(f.lock(next))
		}
		f.empty(DefaultLockPrefix+"/"+keys.Escape(name), keys.QueueDir)
	})
}

// A listing shows the holder for every way to lock a name, without reading other keys.
func TestListLocks(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		ctx := f.Context()
		both := f.lock(f.inBoth(f.session, "nightly", false))
		etcds, err := concurrency.NewSession(f.client)
		if err != nil {
			f.Fatal(err)
		}
		defer etcds.Close()
		waits, stop := context.WithCancel(ctx)
		ended := later(func() error { return concurrency.NewMutex(etcds, "nightly").Lock(waits) })
		f.awaitKeys("nightly/", 2)
		alone := concurrency.NewMutex(etcds, "a/b")
		if err := alone.Lock(ctx); err != nil {
			f.Fatal(err)
		}
		if _, err := f.client.Put(ctx, "data/1", "v", clientv3.WithLease(etcds.Lease())); err != nil {
			f.Fatal(err)
		}
		var got []string
		all, err := listKind(ctx, f.client, lockKind, DefaultLockPrefix)
		if err != nil {
			f.Fatal(err)
		}
		for _, l := range all {
			for _, p := range l.Places {
				got = append(got, fmt.Sprintf("%s %s %s", l.Name, p.State, p.Key))
			}
		}
		etcdKey := func(name string) string { return fmt.Sprintf("%s/%x", name, int64(etcds.Lease())) }
		want := []string{"a/b holding " + etcdKey("a/b"), "nightly holding " + both.Key(), "nightly waiting " + etcdKey("nightly")}
		if !slices.Equal(got, want) {
			f.Errorf("locks are\n%q, want\n%q", got, want)
		}
		places, err := f.inBoth(f.session, "nightly", false).Places(ctx)
		if err != nil || len(places) != 2 || places[1].State != Waiting {
			f.Errorf("places are %v, %v", places, err)
		}
		if err := f.session.AskToRelease(ctx, all[0].Places[0], "noon"); err == nil {
			f.Error("AskToRelease succeeded for a holder that uses only etcd's layout")
		}
		for _, l := range all {
			if err := evict(ctx, f.client, l.Places[0]); err != nil {
				f.Error(err)
			}
		}
		if err := <-ended; err != nil { // it is first now
			f.Error(err)
		}
		stop()
		f.empty("a/b", "/")
		f.empty(DefaultLockPrefix+"/nightly", keys.QueueDir)
		<-both.Context().Done()
	})
}

// A token is enough to release in both layouts.
func TestClaimReleasesBothLayouts(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		name := f.ownName()
		h := f.lock(f.inBoth(f.session, name, false))
		if held, err := f.claimOf(h.Token(), name).Release(f.Context()); err != nil || !held {
			f.Fatal(held, err)
		}
		f.empty(name, "/")
	})
}

func TestBothLayoutsTakeOneCommit(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		for _, etcdLayout := range []bool{false, true} {
			m := f.inBoth(f.session, f.ownName(), etcdLayout)
			const pairs = 10
			before := f.revision()
			for range pairs {
				f.unlock(f.lock(m))
			}
			if commits := f.commitsSince(before); commits != 2*pairs {
				f.Errorf("%d locks and unlocks took %d commits, want %d", pairs, commits, 2*pairs)
			}
		}
	})
}

// Many programs of all kinds write under one lock while some give up.
func TestBothLayoutsUnderLoad(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		name := f.ownName()
		var working sync.WaitGroup
		var inside, visits atomic.Int64
		for n := range 6 {
			s := openSession(f.T, f.client, 60)
			m := f.inBoth(s, name, n%2 == 0)
			if n == 5 {
				m = NewMutex(s, name, &MutexOptions{EtcdLayout: true})
			}
			working.Go(func() {
				for range 30 {
					ctx, cancel := context.WithTimeout(f.Context(), time.Duration(n+1)*20*time.Millisecond)
					h, err := m.Lock(ctx)
					cancel()
					if err != nil {
						continue
					}
					if inside.Add(1) != 1 {
						f.Error("two clients hold the lock")
					}
					visits.Add(1)
					inside.Add(-1)
					if err := h.Unlock(f.Context()); err != nil {
						f.Error(err)
					}
				}
			})
		}
		working.Wait()
		if visits.Load() == 0 {
			f.Error("no client got the lock")
		}
		f.awaitKeys(name+"/", 0)
		f.awaitKeys(DefaultLockPrefix+"/"+keys.Escape(name)+keys.QueueDir, 0)
	})
}

// A user who may write only the keys of recipes can break a lock in both layouts.
func TestEvictWithPermissionForOneLayout(t *testing.T) {
	onEachOwnStore(t, func(f *fixture) {
		ctx := f.Context()
		all := clientv3.PermissionType(clientv3.PermReadWrite)
		for _, err := range []error{
			second(f.client.RoleAdd(ctx, "locks")), second(f.client.RoleGrantPermission(ctx, "locks", "/coordd/", "/coordd0", all)),
			second(f.client.UserAdd(ctx, "operator", "pw")), second(f.client.UserGrantRole(ctx, "operator", "locks")),
		} {
			if err != nil {
				f.Fatal(err)
			}
		}
		root := f.withUsers()
		config := cluster.Config(f.client.Endpoints()...)
		config.Username, config.Password = "operator", "pw"
		operator, err := clientv3.New(config)
		if err != nil {
			f.Fatal(err)
		}
		defer operator.Close()
		s := openSession(f.T, root, 60)
		for name, release := range map[string]func(*Hold) error{
			"evicted": func(h *Hold) error {
				places, err := NewMutex(s, "evicted", nil).Places(ctx)
				if err != nil {
					return err
				}
				return evict(ctx, operator, places[0])
			},
			"released": func(h *Hold) error {
				c, err := NewRemoteHold(operator, h.Token(), "released")
				if err != nil {
					return err
				}
				_, err = c.Release(ctx)
				return err
			},
		} {
			h := f.lock(f.inBoth(s, name, false))
			if err := release(h); err != nil {
				f.Errorf("the lock was not %s: %v", name, err)
			}
			<-h.Context().Done()
			_ = h.Unlock(ctx) // its other key still exists
			f.unlock(f.lock(f.inBoth(s, name, true)))
		}
	})
}

// Breaking a lock first asks for its release and then deletes its keys. The holder learns who did it, whichever key's
// deletion it notices first.
func TestBrokenHolderKnowsWhoDidIt(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		var holders sync.WaitGroup
		for n := range 16 {
			m := f.inBoth(openSession(f.T, f.client, 60), fmt.Sprint(f.ownName(), n), n%2 == 0)
			holders.Go(func() {
				for range 20 {
					if err := f.breakHeld(m); err != nil {
						f.Error(err)
						return
					}
				}
			})
		}
		holders.Wait()
	})
}

// breakHeld acquires a lock and breaks it with a reason that the holder must see.
func (f *fixture) breakHeld(m *Mutex) error {
	h, err := m.Lock(f.Context())
	if err != nil {
		return err
	}
	own := h.Key()
	if keys := Tools.EtcdLockKeys(own); len(keys) > 1 {
		own = keys[1]
	}
	p := Place{Key: own, Revision: h.Token().Revision(), Lease: m.session.Lease(), State: Holding, Holder: Holder{BothLayouts: true}}
	if err := f.session.AskToRelease(f.Context(), p, "please"); err != nil {
		return err
	}
	<-h.ReleaseAsked()
	if err := errors.Join(f.session.AskToRelease(f.Context(), p, "noon"), evict(f.Context(), f.client, p)); err != nil {
		return err
	}
	<-h.Context().Done()
	if why := h.Asker().Reason; why != "noon" {
		return fmt.Errorf("the reason of the last request to release is %q, want noon", why)
	}
	return nil
}

// A resumed hold in both layouts keeps its rule for the deletion of its key in etcd's layout.
func TestResumedHoldInBothLayouts(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		for ends, want := range map[bool]error{true: ErrLost, false: nil} {
			name := fmt.Sprint(f.ownName(), ends)
			s := openSession(f.T, f.client, 60)
			saved := f.lock(mutexInBothLayouts(s, name, "", ends)).Save()
			s.Detach()
			resumed, h, err := ResumeHold(f.Context(), f.client, saved, nil)
			if err != nil {
				f.Fatal(err)
			}
			f.Cleanup(func() { resumed.Close() })
			f.deleteData(name)
			if err := h.Verify(f.Context()); !errors.Is(err, want) {
				f.Errorf("Verify after the deletion of etcd's key: %v, want %v", err, want)
			}
		}
	})
}
