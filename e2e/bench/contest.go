package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/trial"
	"github.com/coordd/coordd/recipes"
)

const (
	// aConnection is how many contenders share a connection if there are many.
	aConnection = 500
	// longestHandoff limits the wait for the first handoff; after that, it counts as done.
	longestHandoff = 10 * time.Second
)

// contest is a set of contenders that pass one lock on without pauses.
type contest struct {
	library    library
	contenders int
}

// measure counts handoffs for d. All contenders first create their sessions. The measurement begins
// when all except the lock's holder wait in the queue. Before both steps, measure waits until the
// server is idle.
func (c contest) measure(t *trial.T, s *side, d time.Duration) result {
	field, client := c.enter(t, s), s.only(s.Members[0]).client(t)
	s.rest(t)
	t.Check(field[0].lock(t))
	var acquired atomic.Int64
	ctx, stop := context.WithCancel(t)
	defer stop()
	g, running := errgroup.WithContext(ctx)
	compete := func(f contender) {
		g.Go(func() error {
			for running.Err() == nil {
				if err := f.pass(running); err != nil && running.Err() == nil {
					return err
				}
				acquired.Add(1)
			}
			return nil
		})
	}
	for _, f := range field[1:] {
		compete(f)
	}
	awaitKeys(t, client, c.library.queue, c.contenders)
	s.rest(t)
	t.Check(field[0].unlock(running))
	compete(field[0])
	begin := s.usage(t)
	before, n := acquired.Load(), int64(0)
	for n == 0 && time.Since(begin.at) < longestHandoff {
		t.Pause(d)
		n = acquired.Load() - before
	}
	end := s.usage(t)
	stop()
	t.Check(g.Wait())
	return end.since(begin, int(max(n, 1)))
}

// enter creates the contenders, who leave at the end of the trial. Few get a connection each, and many share them.
func (c contest) enter(t *trial.T, s *side) []contender {
	clients, field := make([]*clientv3.Client, c.contenders), make([]contender, c.contenders)
	if c.contenders > 10 {
		clients = clients[:max(4, c.contenders/aConnection)]
	}
	for i := range clients { // one member each: a login on etcd is valid at other members only later
		clients[i] = s.only(s.server(i)).client(t)
	}
	t.Check(together(len(field), func(i int) (err error) {
		field[i], err = c.library.enter(t, clients[i%len(clients)])
		return err
	}))
	t.Cleanup(func() { together(len(field), func(i int) error { return field[i].leave() }) })
	return field
}

// ownLocks is a contest with the locks that each side recommends: those of etcd's client library on etcd, and recipes on
// coordd.
func ownLocks(contenders int) measure {
	return func(t *trial.T, s *side, d time.Duration) result {
		if s.name == "etcd" {
			return contest{etcdLocks, contenders}.measure(t, s, d)
		}
		return contest{recipesLocks, contenders}.measure(t, s, d)
	}
}

// library is an implementation of locks.
type library struct {
	name  string
	queue string // prefix of the keys of all holders and waiters
	enter func(ctx context.Context, client *clientv3.Client) (contender, error)
}

// contender competes for the lock with its own lease.
type contender struct {
	lock, unlock func(ctx context.Context) error
	leave        func() error
}

// pass acquires the lock and releases it.
func (c contender) pass(ctx context.Context) error {
	if err := c.lock(ctx); err != nil {
		return err
	}
	return c.unlock(ctx)
}

// etcdLocks are the locks of etcd's client library.
var etcdLocks = library{"concurrency.Mutex", "bench/concurrency/", enterEtcdLock}

func enterEtcdLock(_ context.Context, client *clientv3.Client) (contender, error) {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(longTTLSeconds))
	if err != nil {
		return contender{}, fmt.Errorf("begin session: %w", err)
	}
	mutex := concurrency.NewMutex(session, "bench/concurrency")
	return contender{mutex.Lock, mutex.Unlock, session.Close}, nil
}

// recipesLocks are coordd's recipes.
var recipesLocks = library{"recipes.Mutex", recipes.DefaultLockPrefix + "/bench/q/", enterRecipesLock}

func enterRecipesLock(ctx context.Context, client *clientv3.Client) (contender, error) {
	session, err := recipes.NewSession(ctx, client, &recipes.SessionOptions{TTLSeconds: longTTLSeconds})
	if err != nil {
		return contender{}, err
	}
	mutex := recipes.NewMutex(session, "bench", nil)
	var hold *recipes.Hold
	lock := func(ctx context.Context) (err error) {
		hold, err = mutex.Lock(ctx)
		return err
	}
	return contender{lock, func(ctx context.Context) error { return hold.Unlock(ctx) }, session.Close}, nil
}
