// Package defects reproduces known defects of lock libraries on real servers. Each scenario runs with etcd's own
// packages, which must show the defect, and with package recipes, which must not.
//
//	D1  two locks of one session: both have the lock
//	D2  a failed TryLock deletes the queue entry of another waiter of its session; two sessions get the lock
//	D3  a candidate whose session ended is elected, besides another one
//	D4  of two writers, one has no session any more; both write
//	D5  a barrier opens when its watch is cancelled or compacted
//	D6  Lock returns an error but holds the lock, after a lost reply or a cancelled call
//	D7  the lock jobs waits for jobs/nightly
//	D8  behind a partition, the old holder still believes in the lock when the next one gets it
package defects

import (
	"context"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// In etcd's library, the key of a queue entry is the lease. So two locks of one session share an entry, and both hold
// the lock.
func TestD1TwoLocksOfOneSession(t *testing.T) {
	onEachArm(t, func(r *rig) (defect string) {
		s := r.open()
		first := r.must(s.lock(r.Context(), r.name))
		second := r.enter(r.library.lockDir(r.name), s.lock)
		select {
		case o := <-second:
			r.must(o.hold, o.err)
			return "two attempts of one session hold the lock at the same time"
		default:
		}
		if r.free(s, r.name) {
			return "a third attempt of the session also gets the lock"
		}
		r.release(first)
		o := await(r, second)
		r.must(o.hold, o.err)
		return ""
	})
}

// A TryLock that fails deletes the queue entry of another waiter in its session. A later Lock creates the key again,
// behind other sessions. The first waiter then takes that key for its own and believes that it is first.
func TestD2LosingTryLock(t *testing.T) {
	onEachArm(t, func(r *rig) (defect string) {
		dir := r.library.lockDir(r.name)
		holder, session, other := r.open(), r.open(), r.open()
		first := r.must(holder.lock(r.Context(), r.name))
		second := r.enter(dir, session.lock)
		if r.free(session, r.name) {
			r.Fatal("the lock was free")
		}
		third := r.enter(dir, other.lock)
		r.enter(dir, session.lock)
		r.release(first)
		got := await(r, second)
		r.must(got.hold, got.err)
		if owner := r.keys(dir)[0]; owner == got.hold.key() {
			return ""
		}
		o := await(r, third)
		r.must(o.hold, o.err)
		return "two sessions hold the lock"
	})
}

// A candidate does not check its own key when no other candidate is ahead. So a candidate whose session has ended is
// elected.
func TestD3PhantomLeader(t *testing.T) {
	onEachArm(t, func(r *rig) (defect string) {
		dir := r.library.electionDir(r.name)
		campaign := func(s session) acquirer {
			return func(ctx context.Context, name string) (hold, error) { return s.campaign(ctx, name, "") }
		}
		leader, dead := r.open(), r.open()
		first := r.must(leader.campaign(r.Context(), r.name, ""))
		second := r.enter(dir, campaign(dead))
		r.kill(dead)
		r.release(first)
		if o := await(r, second); o.err != nil {
			return ""
		}
		if keys := r.keys(dir); len(keys) != 0 {
			r.Fatalf("the keys of candidates are %v, want none", keys)
		}
		r.must(r.open().campaign(r.Context(), r.name, ""))
		return "a candidate whose session has ended leads beside another leader"
	})
}

// A writer of a read-write lock does not check its own key either.
func TestD4TwoWriters(t *testing.T) {
	onEachArm(t, func(r *rig) (defect string) {
		dir := r.library.lockDir(r.name)
		holder, dead, other := r.open(), r.open(), r.open()
		first := r.must(holder.lockForWriting(r.Context(), r.name))
		second := r.enter(dir, dead.lockForWriting)
		r.kill(dead)
		third := r.enter(dir, other.lockForWriting)
		r.release(first)
		o := await(r, third)
		r.must(o.hold, o.err)
		if o := await(r, second); o.err != nil {
			return ""
		}
		return "two sessions hold the lock for writing"
	})
}

// A client that waits at a barrier passes when its watch ends, whatever the reason.
func TestD5BarrierWithoutWatch(t *testing.T) {
	t.Run("cancelled", func(t *testing.T) {
		onEachArm(t, func(r *rig) (defect string) {
			w := newWatches(2)
			return passes(r, w, r.open(w.option()))
		})
	})
	// The client watches from the revision that it has read, but that revision is compacted first.
	t.Run("compacted", func(t *testing.T) {
		onEachArm(t, func(r *rig) (defect string) {
			w := newWatches(0)
			compact := r.afterFirst(reads(r.name), func() error {
				revision, err := r.put()
				if err != nil {
					return err
				}
				w.compactedTo(revision)
				_, err = r.operator.Compact(r.Context(), revision)
				return err
			})
			return passes(r, w, r.open(w.option(), compact))
		})
	})
}

// passes lets a session wait at a closed barrier, until it passes or has a watch that lasts.
func passes(r *rig, w *watches, s session) (defect string) {
	open, err := r.open().holdBarrier(r.Context(), r.name)
	if err != nil {
		r.Fatal(err)
	}
	passed := make(chan error, 1)
	go func() { passed <- s.awaitBarrier(r.Context(), r.name) }()
	select {
	case err := <-passed:
		if err == nil {
			return "passed the barrier while it was closed"
		}
		r.Fatal(err)
	case <-w.lasting:
	}
	if err := open(); err != nil {
		r.Fatal(err)
	}
	if err := await(r, passed); err != nil {
		r.Fatal(err)
	}
	return ""
}

// The store creates the key, but the client does not receive the reply. Lock returns an error, and the key keeps the
// lock until the session ends.
func TestD6GhostHolder(t *testing.T) {
	ghost := func(ctx context.Context, r *rig, s session) (defect string) {
		if h, err := s.lock(ctx, r.name); err == nil {
			r.release(h)
		}
		if !r.free(r.open(), r.name) {
			return "a Lock that returned an error holds the lock"
		}
		return ""
	}
	t.Run("reply lost", func(t *testing.T) {
		onEachArm(t, func(r *rig) (defect string) {
			return ghost(r.Context(), r, r.open(r.afterFirst(enters, lostReply)))
		})
	})
	t.Run("caller gone", func(t *testing.T) {
		onEachArm(t, func(r *rig) (defect string) {
			ctx, cancel := context.WithCancel(r.Context())
			return ghost(ctx, r, r.open(r.afterFirst(enters, func() error {
				cancel()
				return ctx.Err()
			})))
		})
	})
}

// The keys of the lock "jobs/nightly" are in the range of the lock "jobs", so one waits for the other.
func TestD7NameWithSlash(t *testing.T) {
	onEachArm(t, func(r *rig) (defect string) {
		r.must(r.open().lock(r.Context(), r.name+"/nightly"))
		if !r.free(r.open(), r.name) {
			return "a lock waits for the holder of another lock"
		}
		return ""
	})
}

// In a partition, the holder learns that its lease has ended only after the next holder has the lock. etcd's client
// counts the TTL from the last reply, not from the request, and checks it once a second.
func TestD8HolderKnowsTooLate(t *testing.T) {
	const trials = 16
	onEachArm(t, func(r *rig) (defect string) {
		r.Parallel()
		link, next := newLink(), r.open()
		defer link.set(false)
		var holders [trials]session
		var answered [trials]<-chan clientv3.LeaseID
		lock := func(i int) string { return fmt.Sprintf("%s-%d", r.name, i) }
		for i := range trials {
			answers := make(chan clientv3.LeaseID, 64)
			answered[i] = answers
			c := r.client(link.option(), keptAlive(answers))
			r.openOn(c, 2) // etcd's client checks its deadlines once a second, from its first session on
			holders[i] = r.openOn(c, 2)
			r.must(holders[i].lock(r.Context(), lock(i)))
			time.Sleep(500 * time.Millisecond / trials) // etcd looks for expired leases every 500 ms
		}
		for i, holder := range holders {
			for await(r, answered[i]) != holder.lease() {
			}
		}
		link.set(true)
		late := make(chan bool, trials)
		for i, holder := range holders {
			go func() {
				_, err := next.lock(r.Context(), lock(i))
				late <- err == nil && !holder.ended()
			}()
		}
		n := 0
		for range holders {
			if await(r, late) {
				n++
			}
		}
		if n == 0 {
			return ""
		}
		return fmt.Sprintf("in %d of %d trials, the old holder was still valid when the next one got the lock", n, trials)
	})
}

// Unlock deletes by name, so it can delete another waiter's key.
func TestUnlockDeletesByName(t *testing.T) {
	onEachArm(t, func(r *rig) (defect string) {
		dir := r.library.lockDir(r.name)
		s := r.open()
		first := r.must(s.lock(r.Context(), r.name))
		if _, err := r.operator.Delete(r.Context(), first.key()); err != nil {
			r.Fatal(err)
		}
		r.must(r.open().lock(r.Context(), r.name))
		r.enter(dir, s.lock)
		queued := len(r.keys(dir))
		first.release(r.Context()) // the next test checks its error
		if len(r.keys(dir)) < queued {
			return "Unlock of a lost lock deleted the key of a waiter"
		}
		return ""
	})
}

// Unlock returns no error if the lock was lost before.
func TestUnlockOfLostLock(t *testing.T) {
	onEachArm(t, func(r *rig) (defect string) {
		first := r.must(r.open().lock(r.Context(), r.name))
		if _, err := r.operator.Delete(r.Context(), first.key()); err != nil {
			r.Fatal(err)
		}
		r.must(r.open().lock(r.Context(), r.name))
		if err := first.release(r.Context()); err == nil {
			return "Unlock succeeded although another session holds the lock"
		}
		return ""
	})
}

// A waiter continues to wait after its session has ended.
func TestWaiterOfEndedSession(t *testing.T) {
	onEachArm(t, func(r *rig) (defect string) {
		s := r.open()
		r.must(r.open().lock(r.Context(), r.name))
		waiter := r.enter(r.library.lockDir(r.name), s.lock)
		r.kill(s)
		select {
		case o := <-waiter:
			if o.err == nil {
				r.Fatal("a waiter without a session got the lock")
			}
			return ""
		case <-time.After(r.eventTimeout):
			return "a waiter without a queue entry still waits"
		}
	})
}

// A Campaign that returns an error leaves its key in the queue. The key leads when it is the oldest.
func TestFailedCampaignLeads(t *testing.T) {
	onEachArm(t, func(r *rig) (defect string) {
		first := r.must(r.open().campaign(r.Context(), r.name, ""))
		w := newWatches(1)
		s := r.open(w.option())
		second := r.enter(r.library.electionDir(r.name), func(ctx context.Context, name string) (hold, error) {
			return s.campaign(ctx, name, "")
		})
		select {
		case o := <-second:
			if o.err == nil {
				r.Fatal("there are two leaders")
			}
			r.release(first)
			if keys := r.keys(r.library.electionDir(r.name)); len(keys) != 0 {
				return "the key of a failed campaign leads"
			}
			return ""
		case <-w.lasting:
		}
		r.release(first)
		o := await(r, second)
		r.must(o.hold, o.err)
		return ""
	})
}

// Observers do not learn that there is no leader.
func TestObserverWithoutLeader(t *testing.T) {
	onEachArm(t, func(r *rig) (defect string) {
		leaders := r.open().observe(r.Context(), r.name)
		first := r.must(r.open().campaign(r.Context(), r.name, "leader"))
		for await(r, leaders) != "leader" {
		}
		r.release(first)
		select {
		case now := <-leaders:
			if now != "" {
				r.Fatalf("the observer sees the leader %s", now)
			}
			return ""
		case <-time.After(r.eventTimeout):
			return "an observer still sees the former leader"
		}
	})
}
