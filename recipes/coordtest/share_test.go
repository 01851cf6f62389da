package coordtest_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/fence"
)

// rebalance is the time within which shards must have moved, on the clock of the bubble.
const rebalance = 2 * time.Second

type shardWork = func(context.Context, int, fence.Token) error

// team has the workers that share the name "mail". It fails the test if two functions of one shard run at a time.
type team struct {
	*testing.T
	server *coordtest.Server
	admin  *coordtest.Client
	shards int
	locker recipes.Locker // the options of the workers that start from now on

	mu      sync.Mutex
	owners  map[int]string // by shard: the worker whose function runs
	started []int          // the shards that have started since takeStarts
}

// sharer is a call of Share.
type sharer struct {
	*coordtest.Client
	stop   context.CancelFunc
	result chan error
}

// inTeam runs a test in a bubble.
func inTeam(t *testing.T, shards int, test func(*team)) {
	synctest.Test(t, func(t *testing.T) {
		server := coordtest.Start(t)
		test(&team{T: t, server: server, admin: server.NewClient(t), shards: shards, owners: map[int]string{}})
	})
}

func untilStopped(ctx context.Context, _ int, _ fence.Token) error {
	<-ctx.Done()
	return ctx.Err()
}

// start starts a worker, whose name is also its identity.
func (m *team) start(name string, work shardWork) *sharer {
	ctx, stop := context.WithCancel(m.Context())
	s := &sharer{Client: m.server.NewClient(m), stop: stop, result: make(chan error, 1)}
	locker := m.locker
	locker.Identity = name
	var running sync.WaitGroup
	running.Go(func() {
		s.result <- locker.Share(ctx, s.Client.Client, "mail", m.shards, m.record(name, work))
	})
	m.Cleanup(func() {
		s.Heal()
		running.Wait()
	})
	return s
}

// startMany starts the workers w0, w1 and so on, and waits until they have their shards.
func (m *team) startMany(n int) (all []*sharer) {
	for i := range n {
		all = append(all, m.start(fmt.Sprint("w", i), untilStopped))
	}
	time.Sleep(rebalance)
	m.takeStarts()
	return all
}

func (m *team) record(name string, work shardWork) shardWork {
	return func(ctx context.Context, shard int, token fence.Token) error {
		m.mu.Lock()
		if other, runs := m.owners[shard]; runs {
			m.Errorf("%s starts shard %d while %s works on it", name, shard, other)
		}
		m.owners[shard], m.started = name, append(m.started, shard)
		m.mu.Unlock()

		defer func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			delete(m.owners, shard)
		}()
		return work(ctx, shard, token)
	}
}

// takeStarts returns the shards that have started since its last call, sorted.
func (m *team) takeStarts() []int {
	m.mu.Lock()
	defer m.mu.Unlock()
	started := m.started
	m.started = nil
	slices.Sort(started)
	return started
}

// shares returns the sorted shards of each worker that has any.
func (m *team) shares() map[string][]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	shares := map[string][]int{}
	for _, shard := range slices.Sorted(maps.Keys(m.owners)) {
		shares[m.owners[shard]] = append(shares[m.owners[shard]], shard)
	}
	return shares
}

// checkEven checks that so many workers have all shards, in even shares.
func (m *team) checkEven(workers int) {
	m.Helper()
	shares, total := m.shares(), 0
	for name, share := range shares {
		total += len(share)
		if least := m.shards / workers; len(share) < least || len(share) > least+1 {
			m.Errorf("%s has %d of %d shards, as one of %d workers", name, len(share), m.shards, workers)
		}
	}
	if total != m.shards || len(shares) != min(workers, m.shards) {
		m.Errorf("%d workers have %d of %d shards, want %d workers", len(shares), total, m.shards, workers)
	}
}

// places returns the holder and the waiters of a lock, as coordctl locks lists them.
func (m *team) places(lock string) []recipes.Place {
	m.Helper()
	all, err := admin.ListKinds(m.Context(), m.admin.Client, []recipes.Kind{admin.Locks})
	testenv.Must(m, err)
	if i := slices.IndexFunc(all[0].Listings, func(l admin.Listing) bool { return l.Name == lock }); i >= 0 {
		return all[0].Listings[i].Places
	}
	return nil
}

func (m *team) checkPlaces(lock, want string) {
	m.Helper()
	var got []string
	for _, p := range m.places(lock) {
		got = append(got, fmt.Sprint(p.Holder.Identity, " ", p.State))
	}
	if strings.Join(got, ", ") != want {
		m.Errorf("%s has the places %q, want %q", lock, got, want)
	}
}

func (m *team) breakHolder(lock string) {
	m.Helper()
	holder := m.places(lock)[0]
	testenv.Must(m, admin.Break(m.Context(), m.admin.Client, holder.Key, holder.Revision, recipes.Holder{}))
}

// ignoreContext is work that goes on to the end of the test.
func (m *team) ignoreContext(context.Context, int, fence.Token) error {
	<-m.Context().Done()
	return nil
}

// The newcomer's plan gives it a shard at once. Only the lock keeps it out while the former owner finishes.
func TestShardHasOneOwnerWhileItMoves(t *testing.T) {
	inTeam(t, 2, func(m *team) {
		m.start("slow", func(ctx context.Context, _ int, _ fence.Token) error {
			<-ctx.Done()
			time.Sleep(time.Minute)
			return errors.New("stopped in the middle")
		})
		time.Sleep(rebalance)

		m.start("new", untilStopped)
		time.Sleep(time.Minute)
		m.checkEven(1)
		time.Sleep(rebalance)
		m.checkEven(2)
	})
}

func TestFirstWorkerOfACrowdDoesNotTakeAll(t *testing.T) {
	inTeam(t, 128, func(m *team) {
		m.start("first", untilStopped)
		time.Sleep(500 * time.Millisecond)
		for i := range 15 {
			m.start(fmt.Sprint("w", i), untilStopped)
		}

		time.Sleep(time.Second)
		m.checkEven(16)
		if starts := len(m.takeStarts()); starts != 128 {
			m.Errorf("128 shards have started %d times", starts)
		}
	})
}

func TestNewcomerGetsItsShareAndNothingElseMoves(t *testing.T) {
	inTeam(t, 64, func(m *team) {
		m.startMany(8)
		m.start("new", untilStopped)
		time.Sleep(rebalance)

		m.checkEven(9)
		if started, share := m.takeStarts(), m.shares()["new"]; len(share) != 7 || !slices.Equal(started, share) {
			m.Errorf("the shards %v have started, and the newcomer has %v", started, share)
		}
	})
}

// Workers that come and go all the time must not keep the others in the wait for a crowd.
func TestNewcomerGetsShardsDuringChurn(t *testing.T) {
	inTeam(t, 64, func(m *team) {
		m.startMany(1)
		m.start("new", untilStopped)
		for i := range 10 {
			visitor := m.start(fmt.Sprint("visitor", i), untilStopped)
			time.Sleep(rebalance / 10)
			visitor.stop()
		}
		if share := m.shares()["new"]; len(share) < 64/4 {
			m.Errorf("the newcomer has the shards %v", share)
		}
	})
}

func TestOnlyTheShardsOfALeavingWorkerMove(t *testing.T) {
	for name, leave := range map[string]func(*sharer){
		"stops": func(s *sharer) { s.stop() },
		"is cut off": func(s *sharer) {
			s.Partition()
			time.Sleep(defaultTTL)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inTeam(t, 64, func(m *team) {
				workers := m.startMany(9)
				share := m.shares()["w3"]
				leave(workers[3])
				time.Sleep(rebalance)

				m.checkEven(8)
				if started := m.takeStarts(); !slices.Equal(started, share) {
					m.Errorf("the shards %v have started, but the worker had %v", started, share)
				}
			})
		})
	}
}

// Nobody steals from a function that ignores its context. But the shard has a waiter, which raises the alert for stuck locks.
func TestShardThatDoesNotMoveHasAWaiter(t *testing.T) {
	inTeam(t, 2, func(m *team) {
		stuck := m.start("stuck", m.ignoreContext)
		time.Sleep(rebalance)
		next := m.start("next", untilStopped)
		time.Sleep(2 * time.Minute)
		m.checkEven(1)
		surplus, kept := "mail/0", "mail/1"
		if len(m.places(kept)) > 1 {
			surplus, kept = kept, surplus
		}
		m.checkPlaces(surplus, "stuck holding, next waiting")
		m.checkPlaces(kept, "stuck holding")

		// The plan returns the shard to its holder, but the function there has been told to stop.
		next.stop()
		time.Sleep(rebalance)
		m.checkPlaces(surplus, "stuck holding, stuck waiting")

		m.start("last", untilStopped)
		stuck.stop()
		time.Sleep(rebalance)
		m.checkPlaces(surplus, "stuck holding, last waiting")
		m.checkPlaces(kept, "stuck holding, last waiting")
	})
}

func TestWaiterWithdrawsWhenThePlanChanges(t *testing.T) {
	inTeam(t, 2, func(m *team) {
		outsider := newUser(m.T, m.server, 60)
		outsider.lock(m.T, "mail/0")
		outsider.lock(m.T, "mail/1")
		m.startMany(1)
		m.start("next", untilStopped)
		time.Sleep(rebalance)

		if places := m.places("mail/1"); len(places) != 2 || places[1].Holder.Identity != "next" {
			m.Errorf("the shard has the places %+v, want the outsider and the next worker", places)
		}
		testenv.Must(m, outsider.session.Close())
		time.Sleep(rebalance)
		m.checkEven(2)
	})
}

// A worker that dies right after its start stays registered for one TTL.
func TestNoShardIsGivenUpForADeadNewcomer(t *testing.T) {
	inTeam(t, 8, func(m *team) {
		m.startMany(1)
		dead := m.start("dead", untilStopped)
		time.Sleep(100 * time.Millisecond)
		dead.Partition()
		m.checkPlaces("mail/workers", "w0 holding, dead holding")

		time.Sleep(defaultTTL + rebalance)
		m.checkEven(1)
		if started := m.takeStarts(); len(started) > 0 {
			m.Errorf("the shards %v were interrupted", started)
		}
	})
}

func TestNoShardStaysWithoutAnOwner(t *testing.T) {
	for name, fault := range map[string]func(*team){
		"broken shard":        func(m *team) { m.breakHolder("mail/3") },
		"broken registration": func(m *team) { m.breakHolder("mail/workers") },
		"new epoch":           func(m *team) { testenv.Must(m, errOf(admin.BumpEpoch(m.Context(), m.admin.Client))) },
		"outage": func(m *team) {
			m.server.Pause()
			time.Sleep(time.Minute)
			if shares := m.shares(); len(shares) > 0 {
				m.Errorf("without a store, the workers have %v", shares)
			}
			m.server.Resume()
			time.Sleep(defaultTTL)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inTeam(t, 8, func(m *team) {
				m.startMany(1)
				fault(m)
				time.Sleep(2 * rebalance)

				m.checkEven(1)
				if started := m.takeStarts(); !slices.Contains(started, 3) {
					m.Errorf("the shards %v have started again, but not shard 3", started)
				}
			})
		})
	}
}

// The events of the other worker's end are compacted before the worker gets them.
func TestWorkerThatMissesEventsReadsAgain(t *testing.T) {
	inTeam(t, 8, func(m *team) {
		workers := m.startMany(2)
		workers[0].Partition()
		workers[1].stop()
		<-workers[1].result
		resp, err := m.admin.Put(m.Context(), "other", "")
		testenv.Must(m, err)
		testenv.Must(m, errOf(m.admin.Compact(m.Context(), resp.Header.Revision)))

		workers[0].Break()
		workers[0].Heal()
		time.Sleep(rebalance)
		m.checkEven(1)
	})
}

func TestLostShardDoesNotRunTwiceInOneWorker(t *testing.T) {
	inTeam(t, 2, func(m *team) {
		m.start("slow", func(ctx context.Context, _ int, _ fence.Token) error {
			<-ctx.Done()
			time.Sleep(recipes.DefaultTTLSeconds * time.Second) // beyond the break
			return nil
		})
		time.Sleep(rebalance)
		m.takeStarts()

		// The worker gives a shard up and gets it back. It waits behind its own hold, until that is broken.
		visitor := m.start("visitor", untilStopped)
		time.Sleep(rebalance)
		visitor.stop()
		time.Sleep(rebalance)
		for _, lock := range []string{"mail/0", "mail/1"} {
			if len(m.places(lock)) == 2 {
				m.breakHolder(lock)
			}
		}

		time.Sleep(time.Minute)
		if started := m.takeStarts(); len(started) != 1 {
			m.Errorf("the shards %v have started again, want one", started)
		}
	})
}

// The plan gives a free shard to the worker that lacks one, which is the worker whose function still hangs on it.
func TestOthersTakeTheBrokenShardOfAStuckWorker(t *testing.T) {
	inTeam(t, 2, func(m *team) {
		ctx, unstick := context.WithCancel(m.Context())
		defer unstick()
		m.start("healthy", untilStopped)
		time.Sleep(rebalance)

		// The team does not record this worker, because its function overlaps with that of the next owner.
		var stuck sync.WaitGroup
		m.Cleanup(stuck.Wait)
		client := m.server.NewClient(m)
		stuck.Go(func() {
			_ = recipes.Locker{Identity: "stuck"}.Share(m.Context(), client.Client, "mail", 2, func(held context.Context, _ int, _ fence.Token) error {
				<-ctx.Done()
				<-held.Done()
				return nil
			})
		})
		time.Sleep(rebalance)
		lock := fmt.Sprint("mail/", 1-m.shares()["healthy"][0])
		m.checkPlaces(lock, "stuck holding")

		m.breakHolder(lock)
		time.Sleep(recipes.DefaultTTLSeconds*time.Second + rebalance)
		m.checkEven(1)

		// It does not ask for that shard when it joins again, either.
		m.takeStarts()
		client.Partition()
		time.Sleep(3 * recipes.DefaultTTLSeconds * time.Second)
		client.Heal()
		time.Sleep(time.Minute)
		m.checkPlaces("mail/workers", "healthy holding, stuck holding")
		if started := m.takeStarts(); len(started) > 0 {
			m.Errorf("the shards %v have started again", started)
		}

		unstick()
		time.Sleep(2 * rebalance)
		m.checkPlaces(lock, "stuck holding")
	})
}

// Each run of the crashing worker leaves a registration, to which the plan gives the free shards.
func TestCrashLoopLeavesNoShardWithoutAnOwner(t *testing.T) {
	inTeam(t, 12, func(m *team) {
		workers := m.startMany(4)
		for run := range 10 {
			crashing := m.start(fmt.Sprint("crashing", run), untilStopped)
			time.Sleep(300 * time.Millisecond)
			crashing.Partition()
			crashing.stop()
			if run == 0 {
				workers[3].stop()
			}
			time.Sleep(2 * time.Second)
		}

		owned := slices.Concat(slices.Collect(maps.Values(m.shares()))...)
		if len(owned) != m.shards {
			m.Errorf("during the crash loop, the workers have only the shards %v", m.shares())
		}
	})
}

func TestHangingFunctionCostsOnlyItsShardAfterAnOutage(t *testing.T) {
	inTeam(t, 3, func(m *team) {
		unstuck, unstick := context.WithCancel(m.Context())
		defer unstick()
		worker := m.start("w", func(ctx context.Context, shard int, token fence.Token) error {
			if shard == 1 {
				<-unstuck.Done()
			}
			return untilStopped(ctx, shard, token)
		})
		time.Sleep(rebalance)
		m.takeStarts()

		worker.Partition()
		time.Sleep(2 * recipes.DefaultTTLSeconds * time.Second)
		worker.Heal()
		time.Sleep(time.Minute)
		if started := m.takeStarts(); !slices.Equal(started, []int{0, 2}) {
			m.Errorf("after the outage, the shards %v have started, want 0 and 2", started)
		}
		m.checkPlaces("mail/1", "") // it must not look owned

		unstick()
		time.Sleep(rebalance)
		if started := m.takeStarts(); !slices.Equal(started, []int{1}) {
			m.Errorf("after the function has returned, the shards %v have started, want 1", started)
		}
	})
}

// A resource refuses the token of a former owner, which has not yet heard of its loss.
func TestResultOfALostShardDoesNotCount(t *testing.T) {
	inTeam(t, 1, func(m *team) {
		refuse := make(chan struct{})
		worker := m.start("w", func(ctx context.Context, _ int, _ fence.Token) error {
			select {
			case <-refuse:
				return fence.ErrStale
			case <-ctx.Done():
				return nil
			}
		})
		time.Sleep(rebalance)

		worker.Partition()
		m.breakHolder("mail/0")
		refuse <- struct{}{}
		synctest.Wait()
		worker.Heal()
		time.Sleep(rebalance)
		m.checkEven(1)
	})
}

func TestFunctionThatEndsByItselfEndsShare(t *testing.T) {
	failure := fmt.Errorf("another lock: %w", recipes.ErrLost)
	for want, end := range map[string]func() error{
		"<nil>":         func() error { return nil },
		failure.Error(): func() error { return failure },
		"panic: bad":    func() error { panic("bad") },
		`recipes: the work on a shard of "mail" has exited its goroutine`: func() error {
			runtime.Goexit()
			return nil
		},
	} {
		inTeam(t, 4, func(m *team) {
			logged := captureLog(m.T)
			work := func(ctx context.Context, shard int, _ fence.Token) error {
				if shard == 2 {
					time.Sleep(time.Second)
					return end()
				}
				<-ctx.Done()
				time.Sleep(5 * time.Second)
				return ctx.Err()
			}
			got := func() (got string) {
				defer func() {
					if value := recover(); value != nil {
						got = fmt.Sprint("panic: ", value)
					}
				}()
				return fmt.Sprint(recipes.Share(within(m.T, time.Hour), m.admin.Client, "mail", 4, m.record("w", work)))
			}()

			if running, leases := m.shares(), listLeases(m.T, m.admin); got != want || len(running)+len(leases) > 0 {
				m.Errorf("Share ends with %q, want %q; it leaves the functions %v and the leases %x", got, want, running, leases)
			}
			if lines := logged.linesWith("name=mail shard="); len(lines) != 1 || !strings.Contains(lines[0], "shard=2") {
				m.Errorf("after %s, the log must name shard 2 and no other: %q", want, lines)
			}
		})
	}
}

func TestStoppedWorkerLeavesNothing(t *testing.T) {
	inTeam(t, 200, func(m *team) { // more shards than a transaction has operations
		for _, worker := range m.startMany(2) {
			worker.stop()
			if err := <-worker.result; !errors.Is(err, context.Canceled) {
				m.Errorf("Share returns %v", err)
			}
		}

		left, err := m.admin.Get(m.Context(), recipes.DefaultLockPrefix+"/mail", clientv3.WithPrefix(), clientv3.WithCountOnly())
		testenv.Must(m, err)
		if leases := listLeases(m.T, m.admin); left.Count > 0 || len(leases) > 0 {
			m.Errorf("the workers have left %d keys and the leases %x", left.Count, leases)
		}
	})
}

func TestShareEndsWithItsClient(t *testing.T) {
	inTeam(t, 4, func(m *team) {
		worker := m.startMany(1)[0]
		worker.Close()
		if err := <-worker.result; !errors.Is(err, context.Canceled) || len(m.shares()) > 0 {
			m.Errorf("Share returns %v, and leaves the functions %v", err, m.shares())
		}
	})
}

func TestShareIsSeparateFromOtherUsesOfItsName(t *testing.T) {
	inTeam(t, 8, func(m *team) {
		other := newUser(m.T, m.server, 60)
		for _, lock := range []string{"mail", "mail/07", "mail/8", "mail/-1", "mail/ada"} {
			other.lock(m.T, lock)
		}
		testenv.Must(m, errOf(recipes.NewRWMutex(other.session, "mail/workers", nil).RLock(m.Context())))
		testenv.Must(m, errOf(recipes.NewSemaphore(other.session, "mail/1", &recipes.SemaphoreOptions{Limit: 1}).Acquire(m.Context(), 1)))

		var nested sync.WaitGroup
		m.Cleanup(nested.Wait)
		nested.Go(func() {
			if err := recipes.Share(m.Context(), other.Client.Client, "mail/2", 3, untilStopped); !errors.Is(err, context.Canceled) {
				m.Error(err)
			}
		})
		time.Sleep(rebalance)

		m.startMany(2)
		m.checkEven(2)
	})
}

func TestShareReportsEachShardAsALock(t *testing.T) {
	inTeam(t, 1, func(m *team) {
		var mu sync.Mutex
		var events []string
		locker := recipes.Locker{Reason: "why", Notify: new(func(e recipes.Event) {
			mu.Lock()
			defer mu.Unlock()
			events = append(events, fmt.Sprint(e.Kind, " ", e.Name, " ", e.State))
		})}
		outsider := newUser(m.T, m.server, 60).lock(m.T, "mail/0")
		var unlocking sync.WaitGroup
		defer unlocking.Wait() // Share may end before the outsider has its answer
		unlocking.Go(func() {
			time.Sleep(rebalance)
			testenv.Must(m, outsider.Unlock(m.Context()))
		})

		testenv.Must(m, locker.Share(m.Context(), m.admin.Client, "mail", 1, func(ctx context.Context, _ int, token fence.Token) error {
			carried, _ := fence.FromContext(ctx)
			if carried != token || recipes.HoldFromContext(ctx).Token() != token || m.places("mail/0")[0].Holder.Reason != "why" {
				m.Errorf("the function has the token %s, its context %s, and the lock %+v", token, carried, m.places("mail/0"))
			}
			return nil
		}))
		if want := []string{"lock mail/0 waiting", "lock mail/0 holding", "lock mail/0 released"}; !slices.Equal(events, want) {
			m.Errorf("the events are %q, want %q", events, want)
		}
	})
}

// messageCounter counts the messages that a client sends, also on streams.
type messageCounter struct{ sent atomic.Int64 }

func (*messageCounter) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*messageCounter) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*messageCounter) HandleConn(context.Context, stats.ConnStats)                       {}

func (c *messageCounter) HandleRPC(_ context.Context, s stats.RPCStats) {
	if _, ok := s.(*stats.OutPayload); ok {
		c.sent.Add(1)
	}
}

func TestIdleWorkerCostsNoMoreThanAHeldLock(t *testing.T) {
	inTeam(t, 64, func(m *team) {
		idleMessages := func(hold func(context.Context, *clientv3.Client) error) int64 {
			var counter messageCounter
			config := m.server.NewLine().Config()
			config.DialOptions = append(config.DialOptions, grpc.WithStatsHandler(&counter))
			client, err := clientv3.New(config)
			testenv.Must(m, err)
			defer client.Close()

			ctx, stop := context.WithCancel(m.Context())
			ended := make(chan error)
			go func() { ended <- hold(ctx, client) }()
			time.Sleep(rebalance)
			before := counter.sent.Load()
			time.Sleep(10 * time.Minute)
			sent := counter.sent.Load() - before

			stop()
			if err := <-ended; !errors.Is(err, context.Canceled) {
				m.Error(err)
			}
			return sent
		}

		lock := idleMessages(func(ctx context.Context, client *clientv3.Client) error {
			return recipes.WithLock(ctx, client, "one", func(ctx context.Context, token fence.Token) error { return untilStopped(ctx, 0, token) })
		})
		share := idleMessages(func(ctx context.Context, client *clientv3.Client) error {
			return recipes.Share(ctx, client, "mail", 64, untilStopped)
		})
		m.Logf("in ten minutes, a held lock sends %d messages, and a worker with 64 shards %d", lock, share)
		if share > lock || lock == 0 {
			m.Fail()
		}
	})
}
