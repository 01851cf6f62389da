package recipes

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
	"github.com/coordd/coordd/recipes/internal/scan"
)

// These tests check requests that arrive late. Each test holds back a transaction, lets its repetition succeed, and
// then delivers the first one.

// holdBack fails the next transaction that matches which, and keeps it. deliver sends it.
func (f *fixture) holdBack(faults *faults, which func(*pb.TxnRequest) bool) (deliver func()) {
	var held func(context.Context) error
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if !which(req) {
			return send(ctx)
		}
		held = send
		faults.set(nil)
		return lostReply()
	})
	return func() {
		f.Helper()
		if held == nil {
			f.Fatal("no transaction was held back")
		}
		if err := held(f.Context()); err != nil {
			f.Fatal(err)
		}
	}
}

// puts selects transactions that put a key below a directory.
func puts(dir string) func(*pb.TxnRequest) bool {
	return func(req *pb.TxnRequest) bool {
		for _, op := range req.Success {
			if key := string(op.GetRequestPut().GetKey()); len(key) > keys.AttemptDigits && keys.IsAttempt(key[len(key)-keys.AttemptDigits:]) {
				if at := len(key) - keys.AttemptDigits - len(dir); at > 0 && key[at:at+len(dir)] == dir {
					return true
				}
			}
		}
		return false
	}
}

func (f *fixture) empty(path string, dirs ...string) {
	f.Helper()
	for _, dir := range dirs {
		if n := f.countKeys(path + dir); n != 0 {
			f.Errorf("%d keys remain in %s", n, path+dir)
		}
	}
}

func TestLatePlaceInTheQueueOfASemaphore(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	s, ctx := f.semaphore(f.session, 1), t.Context()
	first := f.mustHold(s.Acquire(ctx, 1))
	deliver := f.holdBack(&faults, puts(keys.QueueDir))
	later := f.later(acquire(s, 1))
	f.awaitWaiting(s, 1)
	f.unlock(first)
	f.unlock(f.await(later))
	deliver()
	f.empty(s.path, keys.QueueDir, keys.HoldersDir)
}

func TestLateWriterAfterADowngrade(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	m, other, ctx := f.rw(f.session, "one"), f.rw(openSession(t, f.client, 60), "one"), t.Context()
	deliver := f.holdBack(&faults, puts(keys.WritersDir))
	reading := f.mustHold(m.Downgrade(ctx, f.mustHold(m.Lock(ctx))))
	beside := f.mustHold(other.RLock(ctx))
	deliver()
	if _, err := m.TryUpgrade(ctx, reading); !errors.Is(err, ErrLocked) {
		t.Fatalf("TryUpgrade with another reader: %v, want ErrLocked", err)
	}
	f.unlock(beside)
	f.unlock(reading)
	f.empty(m.path, keys.QueueDir)
}

func TestLateUpgradeAfterADowngrade(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	m, ctx := f.rw(f.session, "one"), t.Context()
	reading := f.mustHold(m.RLock(ctx))
	deliver := f.holdBack(&faults, puts(keys.WritersDir))
	reading = f.mustHold(m.Downgrade(ctx, f.mustHold(m.TryUpgrade(ctx, reading))))
	deliver()
	f.unlock(reading)
	f.empty(m.path, keys.QueueDir)
}

func TestLateReaderAfterAnUpgrade(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	m, ctx := f.rw(f.session, "one"), t.Context()
	deliver := f.holdBack(&faults, puts(keys.ReadersDir))
	f.unlock(f.mustHold(m.TryUpgrade(ctx, f.mustHold(m.RLock(ctx)))))
	deliver()
	f.empty(m.path, keys.QueueDir)
}

func TestLateLeaderAfterATransfer(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	ctx := t.Context()
	e := NewElection(f.session, "one", &ElectionOptions{Prefix: f.options.Prefix})
	deliver := f.holdBack(&faults, puts(keys.HoldersDir))
	first, err := e.Campaign(ctx, "first")
	if err != nil {
		t.Fatal(err)
	}
	second := make(chan *Leadership, 1)
	go func() {
		l, err := e.Campaign(ctx, "second")
		if err != nil {
			t.Error(err)
		}
		second <- l
	}()
	f.awaitKeys(e.path+keys.QueueDir, 2) // a candidate has two keys
	places, err := e.Places(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := first.Transfer(ctx, places[1].Key); err != nil {
		t.Fatal(err)
	}
	if err := (<-second).Resign(ctx); err != nil {
		t.Fatal(err)
	}
	deliver()
	if now, err := e.Leader(ctx); !errors.Is(err, ErrNoLeader) {
		t.Errorf("the leader is %v, %v, want none", now.KV, err)
	}
}

func TestLateCandidateAfterATransfer(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	e := f.election(f.session)
	first := f.campaign(e, "first")
	deliver := f.holdBack(&faults, puts(keys.QueueDir))
	second := f.campaignLater(t.Context(), e, "second")
	if err := first.Transfer(t.Context(), f.awaitStanding(e, 1)[0].Key); err != nil {
		t.Fatal(err)
	}
	f.resign(f.awaitTerm(second))
	deliver()
	f.empty(e.path, keys.QueueDir, keys.HoldersDir)
}

func TestLateProclaimAndLateLimit(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	ctx := t.Context()
	e := NewElection(f.session, "one", &ElectionOptions{Prefix: f.options.Prefix})
	l, err := e.Campaign(ctx, "start")
	if err != nil {
		t.Fatal(err)
	}
	s := f.semaphore(f.session, 1)
	deliver := f.holdBack(&faults, func(*pb.TxnRequest) bool { return true })
	for _, value := range []string{"old", "new"} {
		if err := l.Proclaim(ctx, value); err != nil {
			t.Fatal(err)
		}
	}
	deliver()
	if now, err := e.Leader(ctx); err != nil || string(now.KV.Value) != "new" {
		t.Errorf("the proclaimed value is %v, %v, want new", now.KV, err)
	}
	deliver = f.holdBack(&faults, func(*pb.TxnRequest) bool { return true })
	for _, limit := range []int64{3, 5} {
		if err := s.SetLimit(ctx, limit); err != nil {
			t.Fatal(err)
		}
	}
	deliver()
	if limit, err := s.Limit(ctx); limit != 5 || err != nil {
		t.Errorf("Limit = %d, %v, want 5", limit, err)
	}
}

// If a consumer does not know whether it returned an item to the queue, two others must not get the item.
func TestReturningAnItemTwiceKeepsTheNextClaim(t *testing.T) {
	var faults faults
	f := newFixture(t)
	q, ctx := f.workQueue(f.session), t.Context()
	f.put(q, "a")
	first := f.claim(f.workQueue(openSession(t, dial(t, startServer(t), faults.option()), 60)))
	var once sync.Once
	var second *Delivery
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		err := send(ctx)
		once.Do(func() { second, err = f.claim(q), lostReply() })
		return err
	})
	f.unlock(first.Hold)
	if _, err := q.TryClaim(ctx); !errors.Is(err, ErrLocked) {
		t.Errorf("TryClaim of a claimed item: %v, want ErrLocked", err)
	}
	f.ack(second)
	f.empty(q.path, keys.ClaimsDir, keys.HoldersDir, keys.ItemsDir)
}

// The same if the consumer does not know whether its claim succeeded.
func TestCancelledClaimKeepsTheNextClaim(t *testing.T) {
	var faults faults
	f := newFixture(t)
	q := f.workQueue(f.session)
	f.put(q, "a")
	ctx, cancel := context.WithCancel(t.Context())
	var second *Delivery
	var deliver func(context.Context) error
	faults.set(func(_ context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if puts(keys.HoldersDir)(req) {
			faults.set(nil)
			deliver, second = send, f.claim(q)
			cancel()
			return lostReply()
		}
		return send(ctx)
	})
	if _, err := f.workQueue(openSession(t, dial(t, startServer(t), faults.option()), 60)).Claim(ctx); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	if _, err := q.TryClaim(t.Context()); !errors.Is(err, ErrLocked) {
		t.Errorf("TryClaim of a claimed item: %v, want ErrLocked", err)
	}
	f.unlock(second.Hold)
	if err := deliver(t.Context()); err != nil {
		t.Fatal(err)
	}
	f.ack(f.claim(q))
	f.empty(q.path, keys.ClaimsDir, keys.HoldersDir, keys.ItemsDir)
}

// A released attempt cannot acquire again: a process that resumes it late must get an error at once.
func TestReleasedAttemptCannotAcquire(t *testing.T) {
	f := newFixture(t)
	ctx := t.Context()
	m, s, e := *f.options, SemaphoreOptions{Prefix: f.semaphores(), Limit: 1}, ElectionOptions{Prefix: f.options.Prefix + "-elections"}
	m.Attempt, s.Attempt, e.Attempt = keys.NewAttempt(), keys.NewAttempt(), keys.NewAttempt()
	campaign := func(ctx context.Context) (*Hold, error) {
		l, err := NewElection(f.session, "one", &e).Campaign(ctx, "")
		if err != nil {
			return nil, err
		}
		return l.hold, nil
	}
	for what, take := range map[string]func(context.Context) (*Hold, error){
		"lock": NewMutex(f.session, "one", &m).Lock, "try": NewMutex(f.session, "two", &m).TryLock, "read": NewRWMutex(f.session, "three", &m).RLock,
		"semaphore": acquire(NewSemaphore(f.session, "one", &s), 1), "election": campaign,
	} {
		f.unlock(f.mustHold(take(ctx)))
		if _, err := take(ctx); !errors.Is(err, ErrLost) || !errors.Is(err, ErrKeyDeleted) {
			t.Errorf("%s: second use of a released attempt: %v, want ErrLost", what, err)
		}
	}
	f.empty(f.options.Prefix, "/one"+keys.QueueDir, "/two"+keys.QueueDir, "/three"+keys.QueueDir, "-semaphores/one"+keys.QueueDir, "-elections/one"+keys.QueueDir)
	rw := NewRWMutex(f.session, "four", &m)
	f.mustHold(rw.RLock(ctx))
	if _, err := rw.Lock(ctx); !errors.Is(err, ErrKeyDeleted) {
		t.Errorf("Lock with a reader's attempt: %v, want ErrKeyDeleted", err)
	}
}

func TestAskedReaderUpgrades(t *testing.T) {
	f := newFixture(t)
	m, ctx := f.rw(f.session, "one"), t.Context()
	reading := f.mustHold(m.RLock(ctx))
	places, err := m.Places(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.session.AskToRelease(ctx, places[0], "please"); err != nil {
		t.Fatal(err)
	}
	<-reading.ReleaseAsked()
	f.unlock(f.mustHold(m.TryUpgrade(ctx, reading)))
	f.empty(m.path, keys.QueueDir)
}

func TestChangedEpochEndsUpgradesAndTransfers(t *testing.T) {
	f := newOwnStoreFixture(t)
	ctx := t.Context()
	m := f.rw(f.session, "one")
	reading := f.mustHold(m.RLock(ctx))
	if _, err := f.client.Put(ctx, EpochKey, "7"); err != nil {
		t.Fatal(err)
	}
	if _, err := m.TryUpgrade(ctx, reading); !errors.Is(err, ErrEpochChanged) {
		t.Errorf("TryUpgrade after a change of the epoch: %v", err)
	}
}

func TestAttachedSessionsHaveEtcdsLayoutOnly(t *testing.T) {
	f := newFixture(t)
	attached := AttachSession(t.Context(), f.client, f.session.Lease())
	defer attached.Close()
	if _, err := f.mutex(attached, "one").Lock(t.Context()); !errors.Is(err, errAttached) {
		t.Errorf("Lock with an attached session: %v", err)
	}
	if _, err := f.semaphore(attached, 1).Acquire(t.Context(), 1); !errors.Is(err, errAttached) {
		t.Errorf("Acquire with an attached session: %v", err)
	}
}

// A waiter of etcd's lock service may learn of its loss while it reads the queue. Its error must say so.
func TestAttachedWaiterLosesItsPlaceDuringARead(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	name, lease := f.ownName(), openSession(t, f.client, 60).Lease()
	attached := AttachSession(t.Context(), f.client, lease)
	defer attached.Close()
	held := f.lock(f.inBoth(f.session, name, true))
	reading := make(chan struct{})
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if isEnqueue(req) || len(req.Success) == 0 || req.Success[0].GetRequestRange().GetRangeEnd() == nil {
			return send(ctx)
		}
		close(reading)
		<-ctx.Done()
		return status.FromContextError(ctx.Err()).Err()
	})
	waiting := f.lockLater(t.Context(), f.inBoth(attached, name, true))
	f.awaitKeys(name+"/", 2)
	f.unlock(held)
	<-reading
	if _, err := f.client.Revoke(t.Context(), lease); err != nil {
		t.Fatal(err)
	}
	if err := (<-waiting).err; !errors.Is(err, ErrLost) {
		t.Errorf("Lock returned %v, want ErrLost", err)
	}
}

// Permanent errors must not be retried until ctx ends.
func TestTooLargeIsNotRetried(t *testing.T) {
	f := newFixture(t)
	for _, megabytes := range []int{1, 3} { // the client itself refuses the second
		if _, err := f.workQueue(f.session).Put(t.Context(), make([]byte, megabytes<<20+700<<10)); err == nil {
			t.Errorf("Put of more than %d MiB succeeded", megabytes)
		}
	}
}

// etcd also returns "no space" for a transaction that it has applied: the one that exceeded the quota.
func TestNoSpaceMayHaveBeenApplied(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	m := f.mutex(f.session, "one")
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if err := send(ctx); err != nil || !isEnqueue(req) {
			return err
		}
		faults.set(nil)
		return rpctypes.ErrGRPCNoSpace
	})
	if _, err := m.Lock(t.Context()); !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Fatal(err)
	}
	f.empty(m.path, keys.QueueDir)
}

// There is no space for the mark of an attempt in doubt. Its lock is released nevertheless, and the mark follows when
// there is space, together with the removal of what the late request has put.
func TestNoSpaceForTheTombstone(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	m := f.mutex(f.session, "one")
	deliver := f.holdBack(&faults, isEnqueue)
	h := f.lock(m)
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if puts(keys.TombstonesDir)(req) {
			return status.Error(codes.ResourceExhausted, "coordd: the prefix has 1 of at most 1 keys")
		}
		return send(ctx)
	})
	f.unlock(h)
	f.empty(m.path, keys.QueueDir)
	deliver()
	faults.set(nil)
	f.awaitKeys(m.path+keys.TombstonesDir, 1)
	f.empty(m.path, keys.QueueDir)
}

func TestTooManyRequestsIsRetried(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	faults.set(func(context.Context, *pb.TxnRequest, func(context.Context) error) error {
		faults.set(nil)
		return rpctypes.ErrGRPCRequestTooManyRequests
	})
	f.unlock(f.lock(f.mutex(f.session, "one")))
}

// The store may grant a longer TTL than requested. The lock delay must begin after the granted TTL.
func TestLockDelayBeginsAfterTheGrantedTTL(t *testing.T) {
	f := newFixture(t)
	s, err := NewSession(t.Context(), f.client, &SessionOptions{TTLSeconds: 1, LockDelay: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	delayed, err := f.client.TimeToLive(t.Context(), s.delayLease)
	if err != nil {
		t.Fatal(err)
	}
	if s.ttl.Seconds() <= 1 {
		t.Fatalf("the store granted %v, want more than the requested second", s.ttl)
	}
	if float64(delayed.GrantedTTL) <= s.ttl.Seconds() {
		t.Errorf("the lease of the lock delay has %d s, the session's lease %v", delayed.GrantedTTL, s.ttl)
	}
}

// growingKV puts a new key after each page that is read.
type growingKV struct {
	clientv3.KV
	key string
}

func (kv growingKV) Get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	resp, err := kv.KV.Get(ctx, key, opts...)
	if err == nil {
		_, err = kv.Put(ctx, kv.key, "")
	}
	return resp, err
}

func TestListReadsOneRevision(t *testing.T) {
	f := newFixture(t)
	prefix := f.options.Prefix
	var ops []clientv3.Op
	for range 2*scan.PageKeys + 100 {
		ops = append(ops, clientv3.OpPut(prefix+"/one"+keys.WritersDir+keys.NewAttempt(), ""))
		if len(ops) == 100 {
			if _, err := f.client.Txn(t.Context()).Then(ops...).Commit(); err != nil {
				t.Fatal(err)
			}
			ops = nil
		}
	}
	all, err := Tools.List(t.Context(), growingKV{f.client, prefix + "/two" + keys.WritersDir + keys.NewAttempt()}, prefix)
	if err != nil || len(all) != 1 || len(all[0].Places) != 2*scan.PageKeys+100 {
		t.Errorf("List returned %d names, %v, want one with all places", len(all), err)
	}
}

func TestLockAllLosesALock(t *testing.T) {
	f := newFixture(t)
	a, b := f.mutex(f.session, "a"), f.mutex(f.session, "b")
	held := f.lock(b)
	done := make(chan error, 1)
	go func() {
		_, err := LockAll(t.Context(), b, a)
		done <- err
	}()
	f.awaitQueue(b, 2)
	if _, err := f.client.Delete(t.Context(), f.queue(a)[0]); err != nil {
		t.Fatal(err)
	}
	if err := <-done; !errors.Is(err, ErrLost) {
		t.Errorf("LockAll after the loss of a lock: %v, want ErrLost", err)
	}
	f.unlock(held)
	f.empty(b.path, keys.QueueDir)
}

func TestAttemptOfAnotherSessionStays(t *testing.T) {
	var faults faults
	f := newFixture(t)
	m, s, ctx := *f.options, SemaphoreOptions{Prefix: f.semaphores(), Limit: 1}, t.Context()
	m.Attempt, s.Attempt = keys.NewAttempt(), keys.NewAttempt()
	lock, slot := f.mustHold(NewMutex(f.session, "one", &m).Lock(ctx)), f.mustHold(NewSemaphore(f.session, "one", &s).Acquire(ctx, 1))
	other := openSession(t, dial(t, startServer(t), faults.option()), 60)
	for what, take := range map[string]func(context.Context) (*Hold, error){
		"lock": NewMutex(other, "one", &m).Lock, "semaphore": acquire(NewSemaphore(other, "one", &s), 1),
	} {
		f.holdBack(&faults, func(req *pb.TxnRequest) bool { return puts(keys.WritersDir)(req) || puts(keys.HoldersDir)(req) })
		if _, err := take(ctx); !errors.Is(err, ErrAttemptTaken) {
			t.Errorf("%s with another session's attempt: %v", what, err)
		}
	}
	for what, err := range map[string]error{"lock": lock.Verify(ctx), "semaphore": slot.Verify(ctx)} {
		if err != nil {
			t.Errorf("%s: the first session lost its hold: %v", what, err)
		}
	}
}

func TestTryLockOfAnAttemptThatWaits(t *testing.T) {
	f := newFixture(t)
	options, ctx := *f.options, t.Context()
	options.Attempt = keys.NewAttempt()
	m := NewMutex(f.session, "one", &options)
	held := f.lock(f.mutex(f.session, "one"))
	waiting := f.lockLater(ctx, m)
	f.awaitQueue(m, 2)
	if _, err := m.TryLock(ctx); !errors.Is(err, ErrLocked) {
		t.Errorf("TryLock with an attempt that waits: %v, want ErrLocked", err)
	}
	if o := <-waiting; !errors.Is(o.err, ErrKeyDeleted) {
		t.Errorf("Lock returned %v after TryLock removed its entry", o.err)
	}
	f.unlock(held)
}

// If several goroutines upgrade one hold concurrently, exactly one succeeds.
func TestConcurrentUpgrades(t *testing.T) {
	f := newFixture(t)
	m, ctx := f.rw(f.session, "one"), t.Context()
	for range 20 {
		reading := f.mustHold(m.RLock(ctx))
		var turned [4]<-chan outcome
		for i := range turned {
			turned[i] = f.later(func(ctx context.Context) (*Hold, error) { return m.TryUpgrade(ctx, reading) })
		}
		var holds []*Hold
		for _, later := range turned {
			if o := <-later; o.err == nil {
				holds = append(holds, o.hold)
			} else if !errors.Is(o.err, ErrUnlocked) {
				t.Error(o.err)
			}
		}
		if len(holds) != 1 {
			t.Fatalf("%d upgrades of one hold succeeded, want 1", len(holds))
		}
		if err := holds[0].Verify(ctx); err != nil {
			t.Error(err)
		}
		f.unlock(holds[0])

		reading = f.mustHold(m.RLock(ctx))
		later := f.later(func(ctx context.Context) (*Hold, error) { return m.TryUpgrade(ctx, reading) })
		unlocked := reading.Unlock(ctx)
		if o := <-later; o.err == nil {
			f.unlock(o.hold)
		} else if unlocked != nil {
			t.Errorf("Unlock and TryUpgrade both failed: %v, %v", unlocked, o.err)
		}
		f.empty(m.path, keys.QueueDir)
	}
}

// A waiter must not assume that a later read of its own key also saw the key ahead.
func TestWaiterReadsTheKeyAhead(t *testing.T) {
	f := newFixture(t)
	m := f.mutex(f.session, "one")
	held := f.lock(m)
	e := m.newWaiter(fence.Exclusive)
	ahead, err := e.enqueue(t.Context(), mayWait, e.commit)
	if err != nil {
		t.Fatal(err)
	}
	f.unlock(held)
	e.recheck()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := e.awaitGone(ctx, *ahead); err != nil {
		t.Errorf("the waiter did not see that the key ahead is gone: %v", err)
	}
	e.abandon()
}

// An upgrade arrives when its caller has long been told the result. It must not keep other readers out.
func TestLateUpgrade(t *testing.T) {
	var faults faults
	f := newFixture(t, faults.option())
	rw, ctx := f.rw(f.session, "one"), t.Context()
	reader, other := f.mustHold(rw.RLock(ctx)), f.mustHold(rw.RLock(ctx))
	deliver := f.holdBack(&faults, puts(keys.WritersDir))
	if _, err := rw.TryUpgrade(ctx, reader); !errors.Is(err, ErrLocked) {
		t.Fatalf("TryUpgrade beside another reader: %v, want ErrLocked", err)
	}
	f.unlock(other)
	deliver()
	f.unlock(f.mustHold(rw.TryRLock(ctx)))
	f.unlock(f.mustHold(rw.TryUpgrade(ctx, reader)))

	fresh := f.rw(f.session, "two")
	reader = f.mustHold(fresh.RLock(ctx))
	deliver = f.holdBack(&faults, puts(keys.WritersDir))
	f.mustHold(fresh.Downgrade(ctx, f.mustHold(fresh.TryUpgrade(ctx, reader))))
	deliver()
	f.unlock(f.mustHold(fresh.TryRLock(ctx)))
}
