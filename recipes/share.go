package recipes

// How Share works
//
// Shard 7 of the name "mail" is the ordinary lock "mail/7". A worker registers by holding the lock "mail/workers" as a
// reader. It has one session for its registration and all its shards. Each worker follows the keys of these locks, and
// computes from them the same plan, which names an owner for each shard: see package shardplan. It waits for the locks that the
// plan gives to it. It gives up any other shard once the planned owner waits for that lock, by ending the function's
// context, waiting for the function, and then unlocking. So a function that does not return has a waiter, and shows as a
// stuck lock.
//
// A registration outlasts a crash by one TTL, so the plan can name an owner that never asks for its shard. With a worker that
// crashes again and again, that would last forever. So any worker adopts a shard that nobody has asked for during one TTL,
// and keeps it until the planned owner waits for it.
//
// A worker follows a new plan only after settleTime. If the workers change more often than that, as in a quick deploy, each
// change can pass a free shard on to a worker that is still waiting. So a shard that has been free for settleTime is adopted at
// the next change. Without a further change, its planned owner takes it. Either way, a released shard is free for about twice
// settleTime at most, provided that the adopter is alive and has seen the release. Otherwise a later change picks another one.
//
// Why a shard has one owner
//
// The function runs only while the worker holds the shard's lock. The plan comes from watch events, which may be late, and
// only decides which locks a worker asks for. A wrong plan costs time, and grants nothing.
//
// Why two counts never hold at once
//
// Each registration, and each key in the queue of a shard, carries its worker's count of shards. There are three rules:
//
//  1. A worker reads the registrations, and registers only if they have its count. The transaction compares that one of
//     them still exists or, if there was none, that none has come. So all registrations have one count at every revision.
//  2. The transaction that enters a shard's queue compares that the worker's registration still exists. So while a
//     registration exists, no key with another count enters any queue.
//  3. After it has registered, and before it enters a queue, a worker reads all queues linearizably. It ends if a key has
//     another count. Such a key has outlasted its registration: its worker is stopping, or an operator broke that lock.
//
// Take two keys in queues that exist at the same time. The worker of the younger key was registered from before its read
// until it created that key. If the older key came before the read, rule 3 has compared the counts. Otherwise it came while
// that registration existed, and rule 2 applies.
//
// When a lease expires, its keys vanish while the functions may still run. Their contexts have ended before that, by the
// session's local clock, as for every lock. Against a process that was paused, only tokens help, and only within one count.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/internal/contexts"
)

// maxShards bounds the count of Share. One worker may hold all shards with its lease, and for each new key of a lease the
// store checks the permissions for all others.
const maxShards = 1024

// Share makes the caller one of the workers that share the shards 0 to shards-1 of a name, until ctx ends. There are 1 to
// 1,024 shards. The numbers of shards that the workers get differ by at most one. When workers come or go, the others
// wait 0.6 seconds for further changes, and then move as few shards as possible. A worker gives a shard up only when its next
// owner waits for it. If that owner does not ask for a free shard during one TTL, any other worker takes it meanwhile.
//
// Share calls f on a goroutine of its own for each shard that the caller gets. Shard 7 of "mail" is the lock "mail/7", and f
// holds it as with [WithLock]. The context of f ends with ctx, when the lock is lost, and when another worker is to get the
// shard. f must then return, and its result is ignored. While the lock is held, it is released only after f has returned. Within one
// call of Share, f never runs twice at a time for the same shard. If f has not returned one TTL after its lock was lost,
// Share logs an error, and leaves that shard to the other workers until f returns.
//
// Each call has one session for all its shards. If that is lost, as in an outage, Share ends the context of each f, waits up to
// one TTL for them, and joins again as a new worker.
//
// When ctx ends, Share waits for each f, releases all
// shards, and returns the error of ctx. Closing the client ends it too, but the shards then stay locked for one TTL. Share
// also ends if f returns while its context is alive and it has its lock, and then returns the result of f, even nil. If f
// panics, Share ends too, and then panics with the same value. In both cases it ends the other functions and releases all
// shards, and the log names the shard, with the stack of a panic. Set
// [Locker.RetryFailedShards] to retry errors and panics instead, or else one bad shard ends each worker in turn.
//
// # The locks of a shared name
//
// Each worker also holds "mail/workers" as a reader. Give no other lock a name below "mail/", because each worker reads and
// watches all of those. A program that locks "mail/7" keeps the workers from that shard, and one that locks "mail/workers"
// keeps new workers from joining. If an operator breaks a worker's hold of "mail/workers", the worker gives up all its shards
// and joins again. These locks do not exclude etcd's tools, and the lock "mail" is unrelated to them.
//
// # The number of shards
//
// Choose several times as many shards as you will ever have workers, so that the work is spread evenly. 64 suits up to about 16
// workers. Do not choose far more: each shard costs a goroutine, a key and a watch, and two commits when it moves. On a
// store with users, a single worker needs several seconds to take 1,024 shards.
//
// The error is ErrShardsDiffer, before any shard is taken, if other workers use the name with another number of shards.
// Another number puts the same data into another shard, and tokens of different shards do not fence each other. To change it:
//
//  1. Stop all workers, and make sure that their processes have exited. A frozen worker could wake up and write.
//  2. Wait until coordctl locks shows no lock below the name. After a crash, that takes one TTL.
//  3. Start the workers with the new number.
func Share(
	ctx context.Context, client *clientv3.Client, name string, shards int,
	f func(ctx context.Context, shard int, token fence.Token) error,
) error {
	return Locker{}.Share(ctx, client, name, shards, f)
}

// Share is the function [Share] with the options of l. Try and MaxWait must not be set. To Notify, each acquisition of a
// shard is a call for that shard's lock.
func (l Locker) Share(
	ctx context.Context, client *clientv3.Client, name string, shards int,
	f func(ctx context.Context, shard int, token fence.Token) error,
) error {
	if client == nil {
		return errNoClient
	}
	if err := l.validateShare(name, shards); err != nil {
		return err
	}

	ctx, stop := contexts.Merge(ctx, client.Ctx())
	defer stop()
	call := &shareCall{Locker: l, name: name, shards: shards, work: f, stop: stop, running: make([]atomic.Pointer[shardWork], shards)}

	options := lockerSessionOptions(client, l.sessionTiming())
	options.Identity = l.Identity
	options.Warn = nil // it would cost a read for each shard
	err := Run(ctx, client, options, func(inSession context.Context, s *Session) error {
		call.revokeFormerLease(inSession, s)
		err := newShareWorker(call, s).run(inSession)
		if ctx.Err() == nil {
			return err
		}

		if err := s.Shutdown(ctx); err != nil {
			slog.Warn("recipes: the worker has ended, but others may wait until its lease expires", "error", err)
		}
		return nil
	})
	call.formerTasks.Wait()

	switch {
	case call.panicked != nil:
		panic(call.panicked)
	case call.hasResult:
		return call.result
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return explainDenial(err, name)
}

// validateShare checks the arguments and options of Share.
func (l Locker) validateShare(name string, shards int) error {
	if shards < 1 || shards > maxShards {
		return fmt.Errorf("recipes: %d shards are not within 1 to %d", shards, maxShards)
	}
	if longest := MaxNameBytes - len("/"+workersLock); name == "" || len(name) > longest {
		return fmt.Errorf("%w: %d bytes, and Share takes 1 to %d", ErrInvalidName, len(name), longest)
	}
	if l.Try || l.MaxWait != 0 {
		return errors.New("recipes: Share runs until its context ends, so it takes neither Try nor MaxWait")
	}
	if err := validateOptions(DefaultLockPrefix, l.Reason, ""); err != nil {
		return err
	}
	return l.validate()
}

// shareCall is what lasts from one session of a call of Share to the next.
type shareCall struct {
	Locker
	name   string
	shards int
	work   func(context.Context, int, fence.Token) error
	stop   context.CancelFunc // ends the call

	session     *Session                    // the latest; owned by the caller's goroutine
	running     []atomic.Pointer[shardWork] // by shard; nil unless the function runs
	formerTasks sync.WaitGroup              // those of workers that have ended

	mu        sync.Mutex // guards the rest while goroutines of shards run
	hasResult bool
	result    error
	panicked  any
}

func (c *shareCall) ttl() time.Duration { return c.sessionTiming().ttl() }

// shardWork is one call of the function.
type shardWork struct {
	hold     *Hold
	returned <-chan struct{}
}

// awaitLostWork waits for a function that still works on a shard whose lock it has lost. Until then the worker must not ask for
// that lock, or it would keep the shard from those that can work on it. It returns false if ctx ends first.
func (c *shareCall) awaitLostWork(ctx context.Context, shard int) bool {
	work := c.running[shard].Load()
	if work == nil || work.hold.Valid() == nil {
		return true
	}

	select {
	case <-work.returned:
		return true
	case <-ctx.Done():
		return false
	}
}

// finish ends the call. The first result is the one that Share returns.
func (c *shareCall) finish(result error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.hasResult {
		c.hasResult, c.result = true, result
	}
	c.stop()
}

// finishShard ends the call because the function has returned by itself. The result is returned as it is, so only the log
// can name the shard.
func (c *shareCall) finishShard(shard int, result error) {
	if result == nil {
		slog.Info("recipes: the work on a shard has returned before its context ended, so the worker stops", "name", c.name, "shard", shard)
	} else {
		slog.Error("recipes: the work on a shard has failed, so the worker stops; set Locker.RetryFailedShards to keep it running",
			"name", c.name, "shard", shard, "error", result)
	}
	c.finish(result)
}

// supervise runs the task of a shard, and ends the call if the task panics or exits its goroutine, as testing.T.Fatal does.
func (c *shareCall) supervise(shard int, task func()) {
	returned := false
	defer func() {
		if returned {
			return
		}

		if value := recover(); value != nil {
			c.logPanic(shard, value) // the stack of the caller's goroutine will not show the cause
			c.notePanic(value)
		} else {
			slog.Error("recipes: the work on a shard has exited its goroutine, so the worker stops", "name", c.name, "shard", shard)
		}
		c.finish(fmt.Errorf("recipes: the work on a shard of %q has exited its goroutine", c.name))
	}()

	task()
	returned = true
}

// notePanic keeps the first panic for the caller's goroutine.
func (c *shareCall) notePanic(value any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.panicked == nil {
		c.panicked = value
	}
}

// revokeFormerLease revokes the lease of the session before s, if an outage has prevented that. After an outage each lease
// has its whole TTL again, and the worker would wait that long for its own shards. Their functions have returned, or
// have had a TTL for that.
func (c *shareCall) revokeFormerLease(ctx context.Context, s *Session) {
	former := c.session
	c.session = s
	if former == nil || former.Close() == nil {
		return
	}

	if former.epoch.Number == s.epoch.Number { // a restored store may have given the ID to another client
		_ = s.revoke(ctx, former.lease) // if the store refuses, the lease expires
	}
}
