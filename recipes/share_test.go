package recipes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/proto/coordv1"
	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// These tests run Share on the real stores. Those that need a clock are in coordtest/share_test.go.

// crew records which worker runs the function of which shard of one name.
type crew struct {
	testing.TB
	name string

	mu     sync.Mutex
	owners map[int]*crewWorker
	tokens map[int]int64 // by shard: the revision of the last one
	starts int

	freeSince  map[int]time.Time // by shard: when its last function returned
	longestGap time.Duration     // between two functions of a shard
}

// crewWorker is a call of Share.
type crewWorker struct {
	stop  context.CancelFunc
	ended chan struct{}
	err   error // set before ended is closed
}

func newCrew(tb testing.TB) *crew {
	return &crew{TB: tb, name: keys.NewAttempt(), owners: map[int]*crewWorker{}, tokens: map[int]int64{}, freeSince: map[int]time.Time{}}
}

// start starts a worker. Its functions return when their contexts have ended and linger, if it is not nil, is closed.
func (c *crew) start(client *clientv3.Client, shards int, linger <-chan struct{}) *crewWorker {
	ctx, stop := context.WithCancel(c.Context())
	w := &crewWorker{stop: stop, ended: make(chan struct{})}
	go func() {
		defer close(w.ended)
		w.err = Share(ctx, client, c.name, shards, func(ctx context.Context, shard int, token fence.Token) error {
			defer c.enter(w, shard, token)()
			<-ctx.Done()
			if linger != nil {
				select {
				case <-linger:
				case <-c.Context().Done():
				}
			}
			return nil
		})
	}()
	c.Cleanup(func() { <-w.ended })
	return w
}

func (c *crew) enter(w *crewWorker, shard int, token fence.Token) (leave func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.owners[shard] != nil || token.Revision() <= c.tokens[shard] {
		c.Errorf("shard %d starts with %s, after revision %d and beside the owner %v", shard, token, c.tokens[shard], c.owners[shard])
	}
	c.owners[shard], c.tokens[shard] = w, token.Revision()
	c.starts++
	if since, ok := c.freeSince[shard]; ok {
		c.longestGap = max(c.longestGap, time.Since(since))
	}

	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.owners, shard)
		c.freeSince[shard] = time.Now()
	}
}

// awaitEven waits until these workers have all shards in even shares, and returns the starts since the last call.
func (c *crew) awaitEven(shards int, workers ...*crewWorker) (starts int) {
	c.Helper()
	c.await(fmt.Sprintf("%d workers share %d shards", len(workers), shards), func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		shares, total := map[*crewWorker]int{}, 0
		for owner := range maps.Values(c.owners) {
			shares[owner]++
		}
		for _, w := range workers {
			if least := shards / len(workers); shares[w] < least || shares[w] > least+1 {
				return false
			}
			total += shares[w]
		}
		if total == shards {
			starts, c.starts = c.starts, 0
		}
		return total == shards
	})
	return starts
}

func (c *crew) await(what string, done func() bool) {
	c.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			c.Fatalf("it never happened that %s", what)
		}
	}
}

func (c *crew) checkRefused(w *crewWorker) {
	c.Helper()
	c.await("the worker with the other count ends", func() bool { return isClosed(w.ended) })
	if !errors.Is(w.err, ErrShardsDiffer) {
		c.Errorf("the worker with the other count got %v", w.err)
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// registrations returns the holders of the lock of the workers.
func (c *crew) registrations(f *fixture) []Place {
	c.Helper()
	places, err := NewMutex(f.session, c.name+"/workers", nil).Places(c.Context())
	testenv.Must(c, err)
	return places
}

// pausedClient returns a client whose first transaction that puts a key with this part waits until resume is called.
func (f *fixture) pausedClient(keyPart string) (client *clientv3.Client, paused <-chan struct{}, resume func()) {
	var faults faults
	var taken atomic.Bool
	reached, resumed := make(chan struct{}), make(chan struct{})
	faults.set(func(ctx context.Context, req *pb.TxnRequest, send func(context.Context) error) error {
		puts := func(op *pb.RequestOp) bool { return strings.Contains(string(op.GetRequestPut().GetKey()), keyPart) }
		if !slices.ContainsFunc(req.Success, puts) || isClosed(resumed) {
			return send(ctx)
		}
		if !taken.Swap(true) {
			close(reached)
		}
		select {
		case <-resumed:
		case <-f.Context().Done():
		}
		return send(f.Context()) // it arrives even if the worker has given it up
	})
	return dial(f, f.client.Endpoints()[0], faults.option()), reached, func() { close(resumed) }
}

func TestShareFollowsWorkersThatComeAndGo(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(f *fixture) {
		c := newCrew(f)
		first := c.start(f.client, 200, nil) // more than a transaction has operations
		c.awaitEven(200, first)

		second := c.start(f.client, 200, nil)
		if moved := c.awaitEven(200, first, second); moved != 100 {
			f.Errorf("%d shards have moved to the second worker", moved)
		}

		first.stop()
		if moved := c.awaitEven(200, second); moved != 100 {
			f.Errorf("%d shards have moved after the first worker has left", moved)
		}

		second.stop()
		<-first.ended
		<-second.ended
		if !errors.Is(second.err, context.Canceled) {
			f.Errorf("the last worker returns %v", second.err)
		}

		// A stopped worker waits only a second for a slow store. That it leaves nothing to expire is therefore a matter of the
		// clock: see TestStoppedWorkerLeavesNothing in package coordtest.
		f.awaitKeys(DefaultLockPrefix+"/"+c.name, 0)
	})
}

// Both workers read that nobody is registered. The registration of the slower one arrives when the other one works.
func TestRacingCountsDoNotBothRegister(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(f *fixture) {
		c := newCrew(f)
		client, paused, resume := f.pausedClient("workers/q/")
		slow := c.start(client, 3, nil)
		<-paused
		fast := c.start(f.client, 2, nil)
		c.awaitEven(2, fast)

		// Even a short registration with the wrong count would make a starting worker with the right one fail.
		key := DefaultLockPrefix + "/" + c.name + "%2Fworkers/q/"
		events := f.client.Watch(f.Context(), key, clientv3.WithPrefix(), clientv3.WithRev(f.revision()+1))
		resume()
		c.checkRefused(slow)
		fast.stop()
		if first := (<-events).Events[0]; first.IsCreate() {
			f.Errorf("the worker with the other count has registered: %s", first.Kv.Value)
		}
	})
}

// A worker that stops has no registration any more. Its holds still keep the other count out.
func TestHoldsKeepAnotherCountOut(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(f *fixture) {
		c, linger := newCrew(f), make(chan struct{})
		old := c.start(f.client, 2, linger)
		c.awaitEven(2, old)
		old.stop()
		c.await("the worker has no registration", func() bool { return len(c.registrations(f)) == 0 })
		c.checkRefused(c.start(f.client, 3, nil))

		close(linger)
		<-old.ended
		c.awaitEven(3, c.start(f.client, 3, nil))
	})
}

// A worker's request for a shard arrives after its registration was broken, and after a worker with another count has begun.
func TestLateRequestOfAnotherCountGetsNoShard(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(f *fixture) {
		c := newCrew(f)
		client, paused, resume := f.pausedClient("%2F1/q/")
		client.Watcher = deafWatcher{client.Watcher}
		client.KV = struct{ clientv3.KV }{client.KV} // so that the session uses the Watcher for its own keys too
		old := c.start(client, 2, nil)
		<-paused
		c.await("shard 0 is held", func() bool { return f.countKeys(DefaultLockPrefix+"/"+c.name+"%2F0/q/") == 1 })

		_, err := f.client.Delete(f.Context(), DefaultLockPrefix+"/"+c.name, clientv3.WithPrefix())
		testenv.Must(f, err)
		next := newCrew(f)
		next.name = c.name
		next.awaitEven(1, next.start(f.client, 1, nil))

		resume()
		c.await("the request is answered", func() bool {
			c.mu.Lock()
			defer c.mu.Unlock()
			return c.tokens[1] != 0 || isClosed(old.ended)
		})
		if !isClosed(old.ended) {
			f.Fatal("shard 1 of 2 is held beside shard 0 of 1")
		}
		c.checkRefused(old)
	})
}

// deafWatcher creates watches that get no events, like a member that is behind.
type deafWatcher struct{ clientv3.Watcher }

func (w deafWatcher) Watch(ctx context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	return w.Watcher.Watch(ctx, key, append(opts, clientv3.WithFilterPut(), clientv3.WithFilterDelete())...)
}

func TestShareWaitsForSpace(t *testing.T) {
	t.Parallel()
	f := limitedFixture(t, 20, 0)
	free := f.fill()

	var faults faults
	var refused atomic.Int32
	faults.set(func(ctx context.Context, _ *pb.TxnRequest, send func(context.Context) error) error {
		err := send(ctx)
		if coordv1.LacksSpace(err) {
			refused.Add(1)
		}
		return err
	})
	c := newCrew(f)
	worker := c.start(dial(f, f.client.Endpoints()[0], faults.option()), 30, nil)
	c.await("the registration is refused twice", func() bool { return refused.Load() >= 2 })

	free()
	c.await("some shards are refused again and again", func() bool { return refused.Load() >= 30 })
	c.mu.Lock()
	defer c.mu.Unlock()
	if isClosed(worker.ended) || len(c.owners) == 0 {
		t.Errorf("with space for some shards, the worker has %d", len(c.owners))
	}
}

func TestShareRefusesBadArguments(t *testing.T) {
	f := newFixture(t)
	share := func(l Locker, name string, shards int) error {
		return l.Share(t.Context(), f.client, name, shards, func(context.Context, int, fence.Token) error { return nil })
	}
	for want, err := range map[string]error{
		"0 shards are not within 1 to 1024":    share(Locker{}, "x", 0),
		"1025 shards are not within 1 to 1024": share(Locker{}, "x", 1025),
		"invalid name: 0 bytes":                share(Locker{}, "", 1),
		"invalid name: 1017 bytes":             share(Locker{}, strings.Repeat("x", 1017), 1),
		"neither Try":                          share(Locker{Try: true}, "x", 1),
		"nor MaxWait":                          share(Locker{MaxWait: time.Second}, "x", 1),
		"session TTL":                          share(Locker{TTLSeconds: -1}, "x", 1),
		"half of the TTL":                      share(Locker{GracePeriod: 6 * time.Second}, "x", 1),
		"reason has":                           share(Locker{Reason: strings.Repeat("x", MaxReasonBytes+1)}, "x", 1),
		"without a client":                     Share(t.Context(), nil, "x", 1, nil),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
	}
	testenv.Must(t, share(Locker{}, strings.Repeat("x", 1016), 1))
}
