package recipes

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/cluster"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// shopLock is a name that credentials from --lock-prefix shop/ permit.
const shopLock = "shop/orders"

// shop is a program that calls WithLock as a user with few permissions, on a store of its own.
type shop struct {
	*fixture
	root, user *clientv3.Client
	faults     *faults
	calls      *callCounts
}

// newShop creates a user who may read the epoch, and read and write the prefixes.
//
// Its client has one endpoint, so it does not hedge. Otherwise a slow answer would cost a further request. It would also
// leave a creation unanswered, after which WithLock closes the session, and the next one has no guess.
func newShop(f *fixture, prefixes ...string) *shop {
	s := &shop{fixture: f, root: f.withUsers(), faults: new(faults), calls: new(callCounts)}
	ctx := f.Context()
	testenv.Must(f, second(s.root.RoleAdd(ctx, "shop")))
	testenv.Must(f, second(s.root.RoleGrantPermission(ctx, "shop", EpochKey, "", clientv3.PermissionType(clientv3.PermRead))))
	for _, prefix := range prefixes {
		testenv.Must(f, s.permit(prefix))
	}
	testenv.Must(f, second(s.root.UserAdd(ctx, "shop", "secret")))
	testenv.Must(f, second(s.root.UserGrantRole(ctx, "shop", "shop")))

	config := cluster.Config(f.client.Endpoints()[0])
	config.Username, config.Password = "shop", "secret"
	config.DialOptions = append([]grpc.DialOption{s.faults.option()}, s.calls.options()...)
	user, err := clientv3.New(config)
	testenv.Must(f, err)
	f.Cleanup(func() { user.Close() })
	s.user = user
	return s
}

func (s *shop) permit(prefix string) error {
	end := clientv3.GetPrefixRangeEnd(prefix)
	return second(s.root.RoleGrantPermission(s.Context(), "shop", prefix, end, clientv3.PermissionType(clientv3.PermReadWrite)))
}

// withLock calls work under shopLock. The long TTL keeps the session open between the calls of a test.
func (s *shop) withLock(ctx context.Context, work func(*Hold)) error {
	return Locker{TTLSeconds: 600}.WithLock(ctx, s.user, shopLock, func(ctx context.Context, _ fence.Token) error {
		work(HoldFromContext(ctx))
		return nil
	})
}

// excludesEtcd takes the lock, and reports whether it had a key in etcd's layout. It must be alone in its queue.
func (s *shop) excludesEtcd() (excludes bool) {
	s.Helper()
	count := func(prefix string) int64 {
		resp, err := s.root.Get(s.Context(), prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		testenv.Must(s, err)
		return resp.Count
	}
	testenv.Must(s, s.withLock(s.Context(), func(h *Hold) {
		excludes = count(keys.EtcdPath(shopLock)) > 0
		if n := count(h.entry.path + keys.QueueDir); n != 1 {
			s.Errorf("the queue has %d keys, want only that of the holder", n)
		}
	}))
	return excludes
}

// onNextEnqueue lets a fault act on the next request that enters a queue.
func (s *shop) onNextEnqueue(fault txnFault) {
	var acted atomic.Bool
	s.faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		if !isEnqueue(req) || acted.Swap(true) {
			return send(ctx)
		}
		return fault(ctx, req, send)
	})
}

// chargeLock compares the requests of one call with a row of COSTS.md, and returns the call's session.
func (s *shop) chargeLock(row string, commits, reads int64) (session *Session) {
	s.Helper()
	cost := s.cost()
	cost.charge(row, commits, reads, func() error {
		return s.withLock(cost.Context(), func(h *Hold) { session = h.entry.session })
	})
	return session
}

func TestCostsOfWithLock(t *testing.T) {
	t.Parallel()
	t.Run("both layouts", func(t *testing.T) {
		onEachOwnStore(t, func(f *fixture) {
			s := newShop(f, append(Tools.KeyPrefixes("shop/"), "shop/")...)
			s.chargeLock("`WithLock`, free, opening a session", 3, 2)
			s.chargeLock("`WithLock`, free", 2, 0)
			if !s.excludesEtcd() {
				f.Error("the lock has no key in etcd's layout")
			}
		})
	})

	t.Run("own layout", func(t *testing.T) {
		onEachOwnStore(t, func(f *fixture) {
			s := newShop(f, Tools.KeyPrefixes("shop/")...)
			session := s.chargeLock("`WithLock`, free, opening a session, with `--lock-prefix`", 4, 2)
			for !session.store.isKnown.Load() {
				testenv.Must(f, session.Valid())
				time.Sleep(time.Millisecond)
			}

			if session.store.isCoordd.Load() {
				s.chargeLock("`WithLock`, free", 2, 0)
			} else {
				s.chargeLock("`WithLock`, free, with `--lock-prefix` on etcd", 3, 1)
			}
		})
	})
}

// A user gets the permission for etcd's layout while its session guesses the other one.
func TestGuessFollowsANewPermission(t *testing.T) {
	t.Parallel()
	for name, permit := range map[string]func(*shop){
		"between two locks": func(s *shop) { testenv.Must(s, s.permit("shop/")) },
		"while the request is on its way": func(s *shop) {
			s.onNextEnqueue(func(ctx context.Context, _ *pb.TxnRequest, send func(context.Context) error) error {
				return errors.Join(s.permit("shop/"), send(ctx))
			})
		},
		"after a try whose reply is lost": func(s *shop) {
			s.onNextEnqueue(func(ctx context.Context, _ *pb.TxnRequest, send func(context.Context) error) error {
				if err := errors.Join(send(ctx), s.permit("shop/")); err != nil {
					s.Error(err)
				}
				return rpctypes.ErrGRPCTimeout
			})
		},
		"by disabling authentication": func(s *shop) { testenv.Must(s, second(s.root.AuthDisable(s.Context()))) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(realCoordd.ownFixture(t), Tools.KeyPrefixes("shop/")...)
			if s.excludesEtcd() {
				t.Fatal("the lock has a key that its user may not write")
			}

			permit(s)
			if !s.excludesEtcd() {
				t.Error("the lock does not exclude etcd's tools, although its user may write their keys")
			}
		})
	}
}

func TestGuessFollowsARevokedPermission(t *testing.T) {
	t.Parallel()
	onEachOwnStore(t, func(f *fixture) {
		s := newShop(f, append(Tools.KeyPrefixes("shop/"), "shop/")...)
		s.excludesEtcd()
		testenv.Must(f, second(s.root.RoleRevokePermission(f.Context(), "shop", "shop/", clientv3.GetPrefixRangeEnd("shop/"))))
		if s.excludesEtcd() {
			f.Error("the lock has a key that its user may not write")
		}
	})
}

// The reads for the warning make the store deny the guess. That says nothing about the key in etcd's layout.
func TestDeniedWarningKeepsBothLayouts(t *testing.T) {
	t.Parallel()
	onEachOwnStore(t, func(f *fixture) {
		s := newShop(f, DefaultLockPrefix+"/", "shop/")
		for i := range 2 {
			if !s.excludesEtcd() {
				f.Errorf("lock %d has no key in etcd's layout", i+1)
			}
		}

		s.chargeLock("`WithLock`, free, in both layouts, without a guess", 2, 1)
	})
}

func TestGuessedLockWarnsOfAnotherKind(t *testing.T) {
	t.Parallel()
	s := newShop(realCoordd.ownFixture(t), Tools.KeyPrefixes("shop/")...)
	s.excludesEtcd()
	testenv.Must(t, second(NewElection(openSession(t, s.root, 60), shopLock, nil).Campaign(t.Context(), "v")))

	var warnings []string
	for text := range stateOf[toldWarnings](s.chargeLock("`WithLock`, free, after the fast path has failed", 3, 0)).Range {
		warnings = append(warnings, text.(string))
	}
	if len(warnings) != 1 || !strings.Contains(warnings[0], "beside the "+electionKind) {
		t.Errorf("the warnings are %q, want one about the election", warnings)
	}
}

// The request with the guess does not wait for its timeout at a silent member.
func TestGuessLeavesASilentMember(t *testing.T) {
	t.Parallel()
	s := newShop(realCoordd.ownFixture(t), Tools.KeyPrefixes("shop/")...)
	s.excludesEtcd()

	endpoint := s.user.Endpoints()[0]
	s.user.SetEndpoints(endpoint, endpoint)
	s.onNextEnqueue(func(ctx context.Context, _ *pb.TxnRequest, _ func(context.Context) error) error {
		<-ctx.Done()
		return ctx.Err()
	})
	testenv.Must(t, s.withLock(t.Context(), func(h *Hold) {
		if h.entry.canceledEarly.Load() == 0 { // without a guess, the silent request would be that of a denied entry
			t.Error("the holder's own request has not left the silent member early")
		}
	}))
}

// A guess is delayed in the network, and its retry is refused. It arrives when the permissions would let it pass again.
func TestLateGuessLeavesNoKey(t *testing.T) {
	t.Parallel()
	s := newShop(realCoordd.ownFixture(t), Tools.KeyPrefixes("shop/")...)
	s.excludesEtcd()

	delayed := make(chan func(context.Context) error, 1)
	s.onNextEnqueue(func(_ context.Context, _ *pb.TxnRequest, send func(context.Context) error) error {
		if err := s.permit("shop/"); err != nil {
			t.Error(err)
		}
		delayed <- send
		return rpctypes.ErrGRPCTimeout
	})
	if !s.excludesEtcd() {
		t.Error("the lock does not exclude etcd's tools, although its user may write their keys")
	}

	testenv.Must(t, second(s.root.RoleRevokePermission(t.Context(), "shop", "shop/", clientv3.GetPrefixRangeEnd("shop/"))))
	testenv.Must(t, (<-delayed)(t.Context()))
	s.excludesEtcd() // it would wait behind the late key
}
