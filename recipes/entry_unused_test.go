package recipes

import (
	"context"
	"errors"
	"math"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// fastCalls are the calls with a fast path, on the name shopLock.
var fastCalls = map[string]func(ctx context.Context, l Locker, c *clientv3.Client, work func(context.Context, fence.Token) error) error{
	lockKind: func(ctx context.Context, l Locker, c *clientv3.Client, work func(context.Context, fence.Token) error) error {
		return l.WithLock(ctx, c, shopLock, work)
	},
	semaphoreKind: func(ctx context.Context, l Locker, c *clientv3.Client, work func(context.Context, fence.Token) error) error {
		return l.WithSemaphore(ctx, c, shopLock, 1, work)
	},
	electionKind: func(ctx context.Context, l Locker, c *clientv3.Client, work func(context.Context, fence.Token) error) error {
		return l.Lead(ctx, c, shopLock, "v", work)
	},
}

// call makes one of fastCalls with a session that stays open, and calls work with the hold.
func (s *shop) call(ctx context.Context, kind string, l Locker, work func(*Hold)) error {
	l.TTLSeconds = 600
	return fastCalls[kind](ctx, l, s.user, func(ctx context.Context, _ fence.Token) error {
		work(HoldFromContext(ctx))
		return nil
	})
}

// warmUp makes a first call, after which the session has a guess and a semaphore has its limit. It returns that session.
func (s *shop) warmUp(kind string) (session *Session) {
	s.Helper()
	testenv.Must(s, s.call(s.Context(), kind, Locker{}, func(h *Hold) { session = h.entry.session }))
	return session
}

func (s *shop) cost() *expectedCost {
	docs, err := os.ReadFile("COSTS.md")
	testenv.Must(s, err)
	return &expectedCost{s.fixture, s.calls, string(docs)}
}

// onNextWrite lets a fault act on the next request that puts a key.
func (s *shop) onNextWrite(fault txnFault) {
	var acted atomic.Bool
	s.faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if !isWrite(req) || acted.Swap(true) {
			return send(ctx)
		}
		return fault(ctx, req, send)
	})
}

func TestCostsOfFreeCalls(t *testing.T) {
	t.Parallel()
	for name, prefixes := range map[string][]string{"default": {"shop/"}, "lock-prefix": nil} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(realCoordd.ownFixture(t), append(prefixes, Tools.KeyPrefixes("shop/")...)...)
			cost := s.cost()
			for kind, row := range map[string]string{semaphoreKind: "`WithSemaphore`, free", electionKind: "`Lead`, free"} {
				s.warmUp(kind)
				cost.charge(row, 2, 0, func() error { return s.call(cost.Context(), kind, Locker{}, func(*Hold) {}) })
			}

			runs, due := 0, time.Now()
			runOnce := func() error {
				return second(Locker{TTLSeconds: 600}.RunOnce(cost.Context(), s.user, shopLock, due, func(context.Context, fence.Token) error {
					runs++
					return nil
				}))
			}
			cost.charge("`RunOnce`, due", 4, 0, runOnce)
			cost.charge("`RunOnce`, done", 2, 0, runOnce)
			if runs != 1 {
				t.Errorf("the job has run %d times, want once", runs)
			}
		})
	}
}

// Each of these makes one comparison of the fast path fail.
func TestFastPathPassesNobody(t *testing.T) {
	t.Parallel()
	etcds := func(s *shop, other *Session) error {
		key := keys.EtcdKey(keys.EtcdPath(shopLock), other.lease, keys.LeaseAttempt(other.lease), fence.Exclusive)
		return second(s.root.Put(s.Context(), key, "v", clientv3.WithLease(other.lease)))
	}
	waiter := func(prefix string) func(*shop, *Session) error {
		return func(s *shop, other *Session) error {
			key := must.Get(keys.Path(prefix, shopLock)) + keys.QueueDir + keys.NewAttempt()
			return second(s.root.Put(s.Context(), key, `{"weight":1}`, clientv3.WithLease(other.lease)))
		}
	}
	for name, c := range map[string]struct {
		kind   string
		occupy func(*shop, *Session) error
	}{
		"holder of a lock": {lockKind, func(s *shop, other *Session) error {
			return second(NewMutex(other, shopLock, &MutexOptions{NoEtcdKey: true}).Lock(s.Context()))
		}},
		"holder of a semaphore": {semaphoreKind, func(s *shop, other *Session) error {
			return second(NewSemaphore(other, shopLock, nil).Acquire(s.Context(), 1))
		}},
		"leader": {electionKind, func(s *shop, other *Session) error {
			return second(NewElection(other, shopLock, &ElectionOptions{NoEtcdKey: true}).Campaign(s.Context(), "v"))
		}},
		"holder of etcd":        {lockKind, etcds},
		"leader of etcd":        {electionKind, etcds},
		"waiter of a semaphore": {semaphoreKind, waiter(DefaultSemaphorePrefix)},
		"candidate":             {electionKind, waiter(DefaultElectionPrefix)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachOwnStore(t, func(f *fixture) {
				s := newShop(f, append(Tools.KeyPrefixes("shop/"), "shop/")...)
				s.warmUp(c.kind)
				testenv.Must(f, c.occupy(s, openSession(f, s.root, 60)))

				if err := s.call(f.Context(), c.kind, Locker{Try: true}, func(*Hold) {}); !errors.Is(err, ErrLocked) {
					f.Errorf("the try returns %v, want ErrLocked", err)
				}
			})
		})
	}
}

func TestFastPathKeepsToALoweredLimit(t *testing.T) {
	t.Parallel()
	s := newShop(realCoordd.ownFixture(t), Tools.KeyPrefixes("shop/")...)
	s.warmUp(semaphoreKind)
	testenv.Must(t, NewSemaphore(openSession(t, s.root, 60), shopLock, nil).SetLimit(t.Context(), 0))

	if err := s.call(t.Context(), semaphoreKind, Locker{}, func(*Hold) {}); !errors.Is(err, ErrWeightExceedsLimit) {
		t.Errorf("with the limit 0, the call returns %v", err)
	}
}

func TestFastPathWarnsOfAnotherKind(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{semaphoreKind, electionKind} {
		s := newShop(realCoordd.ownFixture(t), Tools.KeyPrefixes("shop/")...)
		session := s.warmUp(kind)
		s.lock(NewMutex(openSession(t, s.root, 60), shopLock, &MutexOptions{NoEtcdKey: true}))
		s.warmUp(kind)

		warned := false
		for text := range stateOf[toldWarnings](session).Range {
			warned = strings.Contains(text.(string), "beside the lock")
		}
		if !warned {
			t.Errorf("the %s does not warn of the lock", kind)
		}
	}
}

// A try must not take its own key for that of a rival.
func TestFastPathSurvivesALostReply(t *testing.T) {
	t.Parallel()
	for kind := range fastCalls {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newShop(realCoordd.ownFixture(t), append(Tools.KeyPrefixes("shop/"), "shop/")...)
			s.warmUp(kind)
			s.onNextWrite(func(ctx context.Context, _ *pb.TxnRequest, send func(context.Context) error) error {
				return errors.Join(send(ctx), rpctypes.ErrGRPCTimeout)
			})

			testenv.Must(t, s.call(t.Context(), kind, Locker{Try: true}, func(h *Hold) { testenv.Must(t, h.Verify(t.Context())) }))
			if left := must.Get(s.root.Get(t.Context(), "shop/", clientv3.WithPrefix())); left.Count > 0 {
				t.Errorf("the release has left %v", left.Kvs)
			}
		})
	}
}

// The first request of a leader is applied without a leader key. Before it is repeated, the user may write that key.
func TestLeaderFollowsANewPermission(t *testing.T) {
	t.Parallel()
	for name, permit := range map[string]func(*shop){
		"between two terms": func(s *shop) { testenv.Must(s, s.permit("shop/")) },
		"after a try whose reply is lost": func(s *shop) {
			s.onNextWrite(func(ctx context.Context, _ *pb.TxnRequest, send func(context.Context) error) error {
				if err := errors.Join(send(ctx), s.permit("shop/")); err != nil {
					s.Error(err)
				}
				return rpctypes.ErrGRPCTimeout
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(realCoordd.ownFixture(t), Tools.KeyPrefixes("shop/")...)
			s.warmUp(electionKind)
			permit(s)

			testenv.Must(t, s.call(t.Context(), electionKind, Locker{}, func(h *Hold) {
				if must.Get(s.root.Get(t.Context(), keys.Leader(h.entry.path, h.entry.attempt()))).Count == 0 {
					t.Error("the leader does not exclude etcd's tools, although its user may write their keys")
				}
			}))
		})
	}
}

func TestNameInUseRarelyTakesTheFastPath(t *testing.T) {
	o := &object{session: new(Session), path: "/p"}
	var taken []int
	for i := range 600 {
		if o.isLikelyUnused() {
			taken = append(taken, i)
			stateOf[usedNames](o.session).note(o.path, 0)
		}
	}
	if want := []int{0, 1, 5, 21, 85, 341, 597}; !slices.Equal(taken, want) {
		t.Errorf("the acquisitions %v take the fast path, want %v", taken, want)
	}

	stateOf[usedNames](o.session).note(o.path, 7)
	if !o.isLikelyUnused() {
		t.Error("after a success, the next acquisition leaves out the fast path")
	}
}

// pretendRest makes the next Put use the end, however fast or slow the test is. end may be nil.
func (end *putEnd) pretendRest() {
	if end != nil {
		end.at, end.roundTrip = time.Now().Add(time.Hour), math.MinInt64
	}
}

// Another producer has moved the end that a queue remembers from its last Put.
func TestPutAfterAnotherProducer(t *testing.T) {
	onEachStore(t, func(f *fixture) {
		ours, theirs := f.workQueue(f.session), f.workQueue(openSession(f, dial(f, f.client.Endpoints()[0]), 60))
		producers := []*Queue{ours, theirs, ours, ours, theirs}
		for i, q := range producers {
			must.Get(q.Put(f.Context(), []byte{byte(i)}))
			q.lastPut.Load().pretendRest()
		}

		for i := range producers {
			d := must.Get(ours.TryClaim(f.Context()))
			if !slices.Equal(d.Value, []byte{byte(i)}) || d.Claims != 1 {
				f.Errorf("item %d is %v, with %d claims", i, d.Value, d.Claims)
			}
			must.Succeed(d.Ack(f.Context()))
		}
	})
}
