package recipes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// callCounts counts a client's requests. Each request that may write counts as a commit, because the store replicates it even
// if its conditions do not hold. Reads count only if the context marks them as the caller's, because the session also
// reads sometimes to check its holds.
//
// Logins do not count: etcd's client makes one for each stream.
type callCounts struct{ commits, reads atomic.Int64 }

type callers struct{}

// read counts a read of the caller.
func (b *callCounts) read(ctx context.Context) {
	if ctx.Value(callers{}) != nil {
		b.reads.Add(1)
	}
}

func (b *callCounts) options() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if _, isLogin := req.(*pb.AuthenticateRequest); isLogin {
				return invoke(ctx, method, req, reply, cc, opts...)
			}
			_, isRange := req.(*pb.RangeRequest)
			if txn := transactionOf(req); isRange || txn != nil && !isWrite(txn) {
				b.read(ctx)
			} else {
				b.commits.Add(1)
			}
			return invoke(ctx, method, req, reply, cc, opts...)
		})}
}

// take returns the counts since the last call of take.
func (b *callCounts) take() (commits, reads int64) { return b.commits.Swap(0), b.reads.Swap(0) }

// expectedCost compares the cost of calls with COSTS.md, which has a row for each call.
type expectedCost struct {
	*fixture
	bill *callCounts
	docs string
}

// Context makes the reads of a call count.
func (f *expectedCost) Context() context.Context {
	return context.WithValue(f.fixture.Context(), callers{}, true)
}

// charge makes a call and compares its cost with the row "| what | commits | reads |" of COSTS.md. Negative reads mean
// that their number depends on timing and is not compared.
func (f *expectedCost) charge(what string, commits, reads int64, call func() error) {
	f.Helper()
	f.bill.take()
	if err := call(); err != nil {
		f.Fatalf("%s: %v", what, err)
	}
	madeCommits, madeReads := f.bill.take()
	if madeCommits != commits || reads >= 0 && madeReads != reads {
		f.Errorf("%s: %d commits and %d reads, want %d and %d", what, madeCommits, madeReads, commits, reads)
	}
	row := fmt.Sprintf("| %s | %d | ", what, commits)
	if reads >= 0 {
		row += fmt.Sprintf("%d |", reads)
	}
	if !strings.Contains(f.docs, row) {
		f.Errorf("COSTS.md lacks the row %s", row)
	}
}

// locked returns a call that must return ErrLocked.
func locked[T any](ctx context.Context, try func(context.Context) (T, error)) func() error {
	return func() error {
		if _, err := try(ctx); !errors.Is(err, ErrLocked) {
			return fmt.Errorf("the call must return ErrLocked, not: %w", err)
		}
		return nil
	}
}

// into stores the result of a call.
func into[T any](ctx context.Context, result *T, call func(context.Context) (T, error)) func() error {
	return func() (err error) {
		*result, err = call(ctx)
		return err
	}
}

func TestCosts(t *testing.T) {
	docs, err := os.ReadFile("COSTS.md")
	if err != nil {
		t.Fatal(err)
	}
	for name := range stores {
		t.Run(name, func(t *testing.T) {
			b := &callCounts{}
			f := &expectedCost{newFixtureOn(t, name, b.options()...), b, string(docs)}
			for what, charge := range map[string]func(*expectedCost){
				"session": chargeSessions, "locks": chargeLocks, "semaphore": chargeSemaphores, "election": chargeElections, "queue": chargeQueues,
				"gates": chargeGates,
			} {
				t.Run(what, func(t *testing.T) {
					g := *f.fixture
					g.T = t
					charge(&expectedCost{&g, b, f.docs})
				})
			}
		})
	}
}

// away returns a copy of the fixture with a client whose requests are not counted.
func (f *expectedCost) away() *fixture {
	uncounted := *f.fixture
	uncounted.client = dial(f.T, f.client.Endpoints()[0])
	return &uncounted
}

func chargeSessions(f *expectedCost) {
	for what, o := range map[string]*SessionOptions{"": nil, ", with a lock delay": {LockDelay: time.Second}} {
		leases := int64(1)
		if o != nil {
			leases = 2
		}
		var s *Session
		f.charge("`NewSession`"+what, leases, 1, func() (err error) {
			s, err = NewSession(f.Context(), f.client, o)
			return err
		})
		f.charge("`Session.Close`"+what, leases, 0, s.Close)
	}
}

func chargeLocks(f *expectedCost) {
	ctx, m, rw := f.Context(), NewMutex(f.session, f.ownName(), nil), f.rw(f.session, "two")
	var h, r *Hold
	own := NewMutex(f.session, f.ownName(), &MutexOptions{NoEtcdKey: true})
	f.charge("`TryLock`, free, without etcd's key", 1, 0, into(ctx, &h, own.TryLock))
	f.charge("`TryLock`, held, after the fast path has failed", 1, 1, locked(ctx, own.TryLock))
	f.unlock(h)
	f.charge("`TryLock`, free, first in its session", 1, 1, into(ctx, &h, m.TryLock))
	f.unlock(h)
	f.charge("`TryLock`, free", 1, 0, into(ctx, &h, m.TryLock))
	f.unlock(h)
	f.charge("`Lock`, free, with an `Attempt`", 1, 1, into(ctx, &h, NewMutex(f.session, f.ownName(), &MutexOptions{Attempt: keys.NewAttempt()}).Lock))
	f.unlock(h)
	f.charge("`Lock`, free", 1, 0, into(ctx, &h, m.Lock))
	for range 2 {
		f.charge("`TryLock`, held, after the fast path has failed", 1, 1, locked(ctx, m.TryLock))
	}
	f.charge("`TryLock`, held", 0, 1, locked(ctx, m.TryLock))
	f.charge("`Verify`", 0, 1, func() error { return h.Verify(ctx) })
	f.charge("`Unlock`", 1, 0, func() error { return h.Unlock(ctx) })
	f.charge("`RWMutex.Lock`, free", 1, 0, into(ctx, &h, rw.Lock))
	f.charge("`Downgrade`", 1, 0, func() (err error) { r, err = rw.Downgrade(ctx, h); return err })
	f.charge("`TryUpgrade`", 1, 0, func() (err error) { h, err = rw.TryUpgrade(ctx, r); return err })
	f.unlock(h)
	f.charge("`RLock`, free", 1, 0, into(ctx, &h, rw.RLock))
	f.unlock(h)

	due := time.Now()
	runOnce := func() error { return second(m.RunOnce(ctx, due, func(context.Context, *Hold) error { return nil })) }
	f.charge("`Mutex.RunOnce`, due", 4, 2, runOnce)
	f.charge("`Mutex.RunOnce`, done", 0, 1, runOnce)

	away := f.away()
	held := f.lock(NewMutex(openSession(f.T, away.client, 60), m.name(), nil))
	f.charge("`Lock`, one ahead", 1, -1, func() error {
		later := f.lockLater(ctx, m)
		away.awaitKeys(m.path+keys.QueueDir, 2)
		f.unlock(held)
		h = f.await(later)
		return nil
	})
	f.unlock(h)
}

func chargeSemaphores(f *expectedCost) {
	ctx, s, away := f.Context(), f.semaphore(f.session, 2), f.away()
	var h *Hold
	f.charge("`Acquire`, first use of the semaphore", 2, 1, into(ctx, &h, acquire(s, 2)))
	f.unlock(h)
	another := func(limit int64) *Semaphore {
		return NewSemaphore(f.session, "raised", &SemaphoreOptions{Prefix: f.semaphores(), Limit: limit})
	}
	f.unlock(f.mustHold(another(1).Acquire(ctx, 1)))
	f.charge("`Acquire`, to raise the limit", 3, 2, into(ctx, &h, acquire(another(2), 1)))
	f.unlock(h)
	f.charge("`Acquire`, nobody holds", 1, 0, into(ctx, &h, acquire(s, 1)))
	for range 2 { // then the session leaves out the fast path three times
		f.unlock(f.mustHold(s.Acquire(ctx, 1)))
	}
	var other *Hold
	f.charge("`Acquire`, enough free", 1, 1, into(ctx, &other, acquire(s, 1)))
	f.charge("`TryAcquire`, too little free", 0, 1, locked(ctx, func(ctx context.Context) (*Hold, error) { return s.TryAcquire(ctx, 1) }))
	f.charge("`SetLimit`", 1, 1, func() error { return s.SetLimit(ctx, 2) })
	f.unlock(other)
	f.unlock(h)
	held := f.mustHold(f.semaphore(openSession(f.T, away.client, 60), 2).Acquire(ctx, 2))
	f.charge("`Acquire`, to wait", 2, -1, func() error {
		later := f.later(acquire(s, 1))
		away.awaitKeys(s.path+keys.QueueDir, 1)
		f.unlock(held)
		h = f.await(later)
		return nil
	})
	f.unlock(h)
}

func chargeElections(f *expectedCost) {
	ctx, e, away := f.Context(), f.election(f.session), f.away()
	other := f.election(openSession(f.T, away.client, 60))
	var l *Leadership
	f.charge("`Campaign`, nobody leads", 1, 0, func() (err error) { l, err = e.Campaign(ctx, "v"); return err })
	f.charge("`Proclaim`", 1, 0, func() error { return l.Proclaim(ctx, "w") })
	var state LeaderState
	f.charge("`Leader`", 0, 1, into(ctx, &state, e.Leader))
	f.charge("`Resign`", 1, 0, func() error { return l.Resign(ctx) })
	held := f.campaign(other, "v")
	f.charge("`Campaign`, to wait, after the fast path has failed", 3, -1, func() error {
		later := f.campaignLater(ctx, e, "v")
		away.awaitKeys(e.path+keys.QueueDir, 2)
		f.resign(held)
		l = f.awaitTerm(later)
		return nil
	})
	later := f.campaignLater(ctx, other, "v")
	waiting := away.awaitStanding(other, 1)
	f.charge("`Transfer`", 1, 1, func() error { return l.Transfer(ctx, waiting[0].Key) })
	f.resign(f.awaitTerm(later))
}

func chargeQueues(f *expectedCost) {
	ctx, q := f.Context(), f.workQueue(f.session)
	var d *Delivery
	f.charge("`Put`", 1, 1, func() error { _, err := q.Put(ctx, []byte("v")); return err })
	f.charge("`Claim`, an item is there", 1, 1, into(ctx, &d, q.Claim))
	f.charge("`Delivery.Unlock`", 1, 1, func() error { return d.Unlock(ctx) })
	f.charge("`Claim`, an item is there", 1, 1, into(ctx, &d, q.Claim))
	f.charge("`Ack`", 1, 0, func() error { return d.Ack(ctx) })
	f.charge("`TryClaim`, the queue is empty", 0, 1, locked(ctx, q.TryClaim))

	put := func() error { return second(q.Put(ctx, []byte("v"))) }
	for range 2 { // the first may lose a race, because the item that was given back has moved the end
		testenv.Must(f, put())
	}
	q.lastPut.Load().pretendRest()
	f.charge("`Put`, after a rest of up to a second", 1, 0, put)
}

func chargeGates(f *expectedCost) {
	ctx, b, l := f.Context(), f.barrier(f.session, "one"), f.latch(f.session, "one")
	d := NewDoubleBarrier(f.session, "one", 1, &DoubleBarrierOptions{Prefix: f.options.Prefix})
	bind := func(call func(context.Context) error) func() error { return func() error { return call(ctx) } }
	f.charge("`Barrier.Hold`", 2, 0, bind(b.Hold))
	f.charge("`Barrier.Release`", 1, 1, bind(b.Release))
	f.charge("`Barrier.Wait`, open", 0, 1, bind(b.Wait))
	var round *Round
	f.charge("`Enter`, alone", 3, 2, into(ctx, &round, d.Enter))
	f.charge("`Leave`, the last", 1, 0, func() error { return round.Leave(ctx) })
	f.charge("`Latch.Set`", 2, 0, func() error { return l.Set(ctx, 1) })
	f.charge("`CountDown`", 1, 1, func() error { return l.CountDown(ctx, "a") })
	f.charge("`CountDown`, again", 0, 1, func() error { return l.CountDown(ctx, "a") })
	f.charge("`Latch.Wait`, open", 0, 1, bind(l.Wait))
	f.charge("`Latch.Delete`", 1, 1, bind(l.Delete))
}

// watchSpy counts the watches that a stream creates below a prefix.
type watchSpy struct {
	grpc.ClientStream
	prefix  string
	created *atomic.Int64
}

func (s watchSpy) SendMsg(m any) error {
	if r, ok := m.(*pb.WatchRequest); ok && strings.HasPrefix(string(r.GetCreateRequest().GetKey()), s.prefix) {
		s.created.Add(1)
	}
	return s.ClientStream.SendMsg(m)
}

func TestCostsOfAnOpenBarrierOrLatchHaveNoWatch(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		var created atomic.Int64
		client := dial(f.T, f.client.Endpoints()[0], grpc.WithChainStreamInterceptor(func(
			ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			stream, err := open(ctx, desc, cc, method, opts...)
			return watchSpy{stream, f.options.Prefix, &created}, err
		}))
		s := openSession(f.T, client, 60)
		latch := f.latch(s, "latch")
		testenv.Must(f, latch.Set(f.Context(), 1))
		testenv.Must(f, latch.CountDown(f.Context(), "a"))

		testenv.Must(f, latch.Wait(f.Context()))
		testenv.Must(f, f.barrier(s, "barrier").Wait(f.Context()))
		if created.Load() != 0 {
			f.Errorf("the waits have opened %d watches, want none", created.Load())
		}
	})
}
