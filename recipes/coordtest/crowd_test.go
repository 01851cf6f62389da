package coordtest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/admin"
	"github.com/coordd/coordd/recipes/coordtest"
	"github.com/coordd/coordd/recipes/fence"
)

// newSlowClient returns a client whose requests take some time, and the number of its transactions.
func newSlowClient(t *testing.T, server *coordtest.Server, latency time.Duration) (*coordtest.Client, *atomic.Int64) {
	line, transactions := server.NewLine(), new(atomic.Int64)
	config := line.Config()
	config.DialOptions = append(config.DialOptions, grpc.WithChainUnaryInterceptor(
		func(ctx context.Context, method string, r, answer any, conn *grpc.ClientConn, call grpc.UnaryInvoker, o ...grpc.CallOption) error {
			if strings.HasSuffix(method, "/Txn") {
				transactions.Add(1)
			}
			time.Sleep(latency)
			return call(ctx, method, r, answer, conn, o...)
		}))

	client, err := clientv3.New(config)
	testenv.Must(t, err)
	t.Cleanup(func() { client.Close() })
	return &coordtest.Client{Client: client, Line: line}, transactions
}

// whileHeld runs f while another client holds what call acquires.
func whileHeld(t *testing.T, server *coordtest.Server, call lockerCall, f func()) {
	t.Helper()
	testenv.Must(t, call(t.Context(), recipes.Locker{}, server.NewClient(t), func(context.Context, fence.Token) error {
		f()
		return nil
	}))
}

// inCrowd calls f on n goroutines, and waits for them.
func inCrowd(n int, f func(i int)) {
	var callers sync.WaitGroup
	for i := range n {
		callers.Go(func() { f(i) })
	}
	callers.Wait()
}

func TestLimitedWaitsQueueInTheProcess(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client, transactions := newSlowClient(t, server, time.Millisecond)
		whileHeld(t, server, call, func() {
			for _, l := range []recipes.Locker{{MaxWait: 5 * time.Second}, {MaxWait: time.Nanosecond}, {Try: true}} {
				transactions.Store(0)
				inCrowd(300, func(i int) {
					own := l
					own.Identity, own.Notify = fmt.Sprint("caller ", i), new(func(recipes.Event) {})
					if err := call(t.Context(), own, client, nil); !errors.Is(err, recipes.ErrLocked) {
						t.Errorf("%+v returned %v", l, err)
					}
				})
				if n := transactions.Load(); n > 30 {
					t.Errorf("300 callers with %+v have sent %d transactions", l, n)
				}
			}
		})
	})
}

// Together the callers need far longer than the three seconds that a silent store gets.
func TestCrowdWithShortWaitsGetsAllThatIsFree(t *testing.T) {
	const limit = 40
	for _, l := range []recipes.Locker{{Try: true}, {MaxWait: time.Millisecond}, {MaxWait: time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			client, _ := newSlowClient(t, coordtest.Start(t), 50*time.Millisecond)
			var refused atomic.Int64
			inCrowd(limit+10, func(int) {
				err := l.WithSemaphore(t.Context(), client.Client, "x", limit, workFor(time.Minute))
				if errors.Is(err, recipes.ErrLocked) {
					refused.Add(1)
				} else if err != nil {
					t.Errorf("%+v returned %v", l, err)
				}
			})
			if n := refused.Load(); n != 10 {
				t.Errorf("%+v has refused %d callers, want the 10 beyond the limit", l, n)
			}
		})
	}
}

// The holder may have left since the store last spoke.
func TestStoreThatFallsSilentNeverYieldsErrLocked(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client := server.NewClient(t)
		defer client.Heal()
		whileHeld(t, server, call, func() {
			time.AfterFunc(time.Second, client.Partition)
			inCrowd(10, func(i int) {
				time.Sleep(time.Duration(i) * time.Second / 4)
				began := time.Now()
				err := call(t.Context(), recipes.Locker{MaxWait: 2 * time.Second}, client, nil)
				if took := time.Since(began); !recipes.IsOutage(err) || errors.Is(err, recipes.ErrLocked) || took > 7*time.Second {
					t.Errorf("caller %d got %v after %v", i, err, took)
				}
			})
		})
	})
}

// The deadlines pass in the store's queue, in that of the process, and while a request is in flight.
func TestDeadlineBehindAHolderIsNoOutage(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client, _ := newSlowClient(t, server, 3*time.Millisecond)
		defer client.Heal()
		wait := func(wantOutage bool) {
			inCrowd(20, func(i int) {
				ctx := within(t, 2*time.Second+time.Duration(i)*time.Millisecond)
				err := call(ctx, recipes.Locker{MaxWait: time.Duration(i%2) * time.Hour}, client, nil)
				if !errors.Is(err, context.DeadlineExceeded) || recipes.IsOutage(err) != wantOutage {
					t.Errorf("caller %d got %v; want a deadline for which IsOutage is %t", i, err, wantOutage)
				}
			})
		}

		whileHeld(t, server, call, func() {
			wait(false)
			client.Partition()
			wait(true)
		})
	})
}

// observed is a Locker that records its events.
type observed struct {
	recipes.Locker
	events []recipes.Event
}

func observe(l recipes.Locker) *observed {
	o := &observed{Locker: l}
	o.Notify = new(func(e recipes.Event) { o.events = append(o.events, e) })
	return o
}

func TestLockerReportsEachCallAsOneAcquisition(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client := server.NewClient(t)
		defer client.Heal()
		want := func(ctx context.Context, l recipes.Locker, f work, states ...recipes.State) []recipes.Event {
			t.Helper()
			o := observe(l)
			err := call(ctx, o.Locker, client, f)
			isExpected := func(e recipes.Event, state recipes.State) bool {
				return e.State == state && e.Name == "x" && e.What == e.Kind+" /coordd/"+e.Kind+"s/x"
			}
			if !slices.EqualFunc(o.events, states, isExpected) {
				t.Fatalf("%+v returned %v with the events %+v, want %v", l, err, o.events, states)
			}
			return o.events
		}

		ctx := t.Context()
		whileHeld(t, server, call, func() {
			want(ctx, recipes.Locker{Try: true}, nil, recipes.Busy)
			want(ctx, recipes.Locker{MaxWait: time.Second}, nil, recipes.Waiting, recipes.TimedOut)
			inCrowd(2, func(int) { want(within(t, time.Second), recipes.Locker{}, nil, recipes.Waiting, recipes.TimedOut) })

			canceled, cancel := context.WithCancel(ctx)
			time.AfterFunc(time.Second, cancel)
			want(canceled, recipes.Locker{}, nil, recipes.Waiting, recipes.Released)
		})
		want(ctx, recipes.Locker{Reason: strings.Repeat("x", recipes.MaxReasonBytes+1)}, nil, recipes.Failed)

		time.Sleep(time.Second) // RunOnce needs a later time
		go whileHeld(t, server, call, func() { time.Sleep(3 * time.Second) })
		time.Sleep(time.Second)
		events := want(ctx, recipes.Locker{}, workFor(5*time.Second), recipes.Waiting, recipes.Holding, recipes.Released)
		if waited, held := events[1].After, events[2].After; waited != 2*time.Second || held != 5*time.Second {
			t.Errorf("the call has waited for %v and held for %v, want 2s and 5s", waited, held)
		}

		want(ctx, recipes.Locker{}, func(ctx context.Context, _ fence.Token) error {
			client.Partition()
			<-ctx.Done()
			return nil
		}, recipes.Holding, recipes.Lost)
		want(ctx, recipes.Locker{Try: true}, nil, recipes.Unavailable)
	})
}

func TestLockersWithOtherIdentitiesShareASession(t *testing.T) {
	forEachLockerCall(t, func(t *testing.T, server *coordtest.Server, call lockerCall) {
		client := server.NewClient(t)
		var places []recipes.Place
		list := func(ctx context.Context, _ fence.Token) error {
			kinds, err := admin.ListKinds(ctx, client.Client, admin.Kinds())
			for _, kind := range kinds {
				for _, l := range kind.Listings {
					places = append(places, l.Places...)
				}
			}
			return err
		}

		inner, outer := observe(recipes.Locker{Identity: "inner"}).Locker, observe(recipes.Locker{Identity: "outer"}).Locker
		if inner == outer {
			t.Error("the lockers are equal")
		}
		testenv.Must(t, outer.WithLock(t.Context(), client.Client, "a", func(ctx context.Context, _ fence.Token) error {
			return call(ctx, inner, client, list)
		}))
		if len(places) != 2 || places[0].Holder.Identity != "outer" || places[1].Holder.Identity != "inner" || places[0].Lease != places[1].Lease {
			t.Errorf("the holders are %+v", places)
		}
	})
}

// Each grant of a semaphore makes the other tries of that moment lose their race.
func TestTriesOfManyProcessesAllSucceed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const processes = 100
		server := coordtest.Start(t)
		var transactions atomic.Int64
		inCrowd(processes, func(int) {
			client, sent := newSlowClient(t, server, 50*time.Millisecond)
			work := func(context.Context, fence.Token) error { return nil }
			if err := (recipes.Locker{Try: true}).WithSemaphore(t.Context(), client.Client, "roomy", 1000, work); err != nil {
				t.Error(err)
			}
			transactions.Add(sent.Load())
		})

		time.Sleep(time.Hour) // the idle sessions end
		if n := transactions.Load(); n > 30*processes {
			t.Errorf("%d tries have sent %d transactions", processes, n)
		}
	})
}
