package recipes

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/txn"
)

func TestSemaphoreGrantsNoMoreThanIsLeft(t *testing.T) {
	f := newFixture(t)
	s := f.semaphore(f.session, 3)
	h := f.mustHold(s.Acquire(t.Context(), 2))
	if _, err := s.TryAcquire(t.Context(), 2); !errors.Is(err, ErrLocked) {
		t.Errorf("TryAcquire of 2 with 1 of 3 slots free: %v, want ErrLocked", err)
	}
	f.unlock(f.mustHold(s.TryAcquire(t.Context(), 1)))
	f.unlock(h)
}

func TestTryAcquireDoesNotOvertakeAWaiter(t *testing.T) {
	f := newFixture(t)
	s := f.semaphore(f.session, 2)
	h := f.mustHold(s.Acquire(t.Context(), 1))
	large := f.later(acquire(s, 2))
	f.awaitWaiting(s, 1)
	if _, err := s.TryAcquire(t.Context(), 1); !errors.Is(err, ErrLocked) {
		t.Fatalf("TryAcquire of a slot that a waiter needs: %v, want ErrLocked", err)
	}
	f.unlock(h)
	f.unlock(f.await(large))
}

// enqueueIdle puts waiters into the queue of a semaphore that do not take their turn, like ones that are slow.
func (f *fixture) enqueueIdle(s *Semaphore, weights ...int64) {
	f.Helper()
	for some := range slices.Chunk(weights, txn.MaxOps) {
		var puts []clientv3.Op
		for _, weight := range some {
			puts = append(puts, f.session.put(s.path+keys.QueueDir+keys.NewAttempt(), Holder{Weight: weight}.String()))
		}
		if _, err := f.client.Txn(f.Context()).Then(puts...).Commit(); err != nil {
			f.Fatal(err)
		}
	}
}

func TestTryAcquireTakesWhatHoldersAndWaitersLeave(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		s, ctx := f.semaphore(f.session, 10), f.Context()
		f.mustHold(s.Acquire(ctx, 2))
		f.enqueueIdle(s, 1, 3)

		at := f.revision()
		if _, err := s.TryAcquire(ctx, 5); !errors.Is(err, ErrLocked) || f.commitsSince(at) != 0 {
			f.Errorf("TryAcquire of 5 with 4 left: %v after %d commits, want ErrLocked and none", err, f.commitsSince(at))
		}
		f.mustHold(s.TryAcquire(ctx, 4))
		if commits, waiters := f.commitsSince(at), f.countKeys(s.path+keys.QueueDir); commits != 1 || waiters != 2 {
			f.Errorf("the try took %d commits and left %d waiters, want 1 and 2", commits, waiters)
		}
	})
}

func TestTryAcquireRefusesWaitersThatItHasNotRead(t *testing.T) {
	f := newFixture(t)
	s := f.semaphore(f.session, 1000)
	f.enqueueIdle(s, slices.Repeat([]int64{1}, maxWaitersRead)...)
	f.unlock(f.mustHold(s.TryAcquire(t.Context(), 1)))

	f.enqueueIdle(s, 500)
	if _, err := s.TryAcquire(t.Context(), 1); !errors.Is(err, ErrLocked) {
		t.Errorf("TryAcquire of a slot that the last waiter needs: %v, want ErrLocked", err)
	}
}

// isGrant recognises transactions that put a holder's key.
func isGrant(req *pb.TxnRequest) bool {
	for _, op := range req.Success {
		if strings.Contains(string(op.GetRequestPut().GetKey()), keys.HoldersDir) {
			return true
		}
	}
	return false
}

// If the holders or the limit change between the read for a grant and the grant, the grant fails.
func TestSemaphoreGrantRestsOnWhatIs(t *testing.T) {
	for what, happens := range map[string]func(f *fixture, s *Semaphore) error{
		"another grant": func(f *fixture, s *Semaphore) error {
			_, err := s.Acquire(f.Context(), 1)
			return err
		},
		"a lower limit": func(f *fixture, s *Semaphore) error { return s.SetLimit(f.Context(), 0) },
	} {
		t.Run(what+", unused", func(t *testing.T) { testChangeBeforeGrant(t, 0, happens) })
		t.Run(what+", in use", func(t *testing.T) { testChangeBeforeGrant(t, 1, happens) })
	}
}

// testChangeBeforeGrant lets something happen just before the grant of the last free slot, while other slots are held.
func testChangeBeforeGrant(t *testing.T, held int64, happens func(f *fixture, s *Semaphore) error) {
	f := newFixture(t)
	other := f.semaphore(f.session, held+1)
	if err := other.SetLimit(t.Context(), held+1); err != nil {
		t.Fatal(err)
	}
	for range held {
		if _, err := other.Acquire(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
	}

	var faults faults
	s := f.semaphore(openSession(t, dial(t, startServer(t), faults.option()), 60), held+1)
	fastPathWillFail := held > 0
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if !isGrant(req) {
			return send(ctx)
		}
		if fastPathWillFail {
			fastPathWillFail = false
			return send(ctx)
		}

		faults.set(nil)
		if err := happens(f, other); err != nil {
			return err
		}
		return send(ctx)
	})

	_, err := s.TryAcquire(t.Context(), 1)
	if !errors.Is(err, ErrLocked) && !errors.Is(err, ErrWeightExceedsLimit) {
		t.Errorf("TryAcquire after the change: %v, want a refusal", err)
	}
}

// If another candidate is elected between the read for a grant and the grant, the grant fails.
func TestElectionGrantChecksTheLeader(t *testing.T) {
	f := newFixture(t)
	options := &ElectionOptions{Prefix: f.options.Prefix}
	var faults faults
	e := NewElection(openSession(t, dial(t, startServer(t), faults.option()), 60), "one", options)
	other := NewElection(f.session, "one", options)
	leaders := make(chan int64, 1)
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if !isGrant(req) {
			return send(ctx)
		}
		faults.set(nil)
		if _, err := other.Campaign(ctx, ""); err != nil {
			return err
		}
		err := send(ctx)
		all, counting := f.client.Get(ctx, other.leaders, clientv3.WithPrefix())
		if counting == nil {
			leaders <- countHolders(all)
		}
		return errors.Join(err, counting)
	})
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	done := f.campaignLater(ctx, e, "")
	if n := <-leaders; n != 1 {
		t.Errorf("%d candidates lead, want 1", n)
	}
	giveUp()
	<-done
}

// countHolders counts the holders' keys, without the keys below them.
func countHolders(resp *clientv3.GetResponse) (n int64) {
	for _, kv := range resp.Kvs {
		if !strings.HasSuffix(string(kv.Key), keys.AboutSuffix) {
			n++
		}
	}
	return n
}

// Somebody deletes the whole queue in one transaction. A waiter that is deleted together with the holder does not get
// the lock.
func TestWaiterDeletedWithTheHolderHasLost(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		m := f.mutex(f.session, "one")
		f.lock(m)
		later := f.lockLater(f.Context(), f.mutex(openSession(f.T, f.client, 60), "one"))
		f.awaitQueue(m, 2)
		if _, err := f.client.Delete(f.Context(), m.path+keys.QueueDir, clientv3.WithPrefix()); err != nil {
			f.Fatal(err)
		}
		if o := <-later; !errors.Is(o.err, ErrKeyDeleted) {
			f.Fatalf("the deleted waiter got %v, %v, want ErrKeyDeleted", o.hold, o.err)
		}
	})
}
