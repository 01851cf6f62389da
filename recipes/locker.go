package recipes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/recipes/fence"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/internal/contexts"
	"github.com/coordd/coordd/recipes/internal/jobrecord"
	"github.com/coordd/coordd/recipes/internal/keys"
)

// Locker is for giving options to [WithLock], [WithSemaphore], [Lead], [RunOnce] and [Share]. Those functions are the methods
// of the zero Locker. A Locker holds no state, is comparable, and is safe for concurrent use.
//
// Calls with the same client, TTL and grace period share sessions and queue together inside the process, whatever their
// other options. One of them at a time waits in the store, and a try that is refused also counts for those that waited to try. Only Share has a
// session of its own.
type Locker struct {
	// Try makes a call return ErrLocked instead of waiting for other holders. If the store does not answer within three
	// seconds, the error is one for which IsOutage is true.
	Try bool
	// MaxWait limits the wait for other holders, but not the work, unlike a deadline of the context. After that time
	// the call ends as with Try. So even the shortest wait gets what is free, and a silent store never yields ErrLocked.
	// Zero means no limit. MaxWait excludes Try.
	MaxWait time.Duration
	// TTLSeconds is how long a holder that has crashed keeps others out, by default DefaultTTLSeconds.
	TTLSeconds int64
	// Reason is shown to anyone who lists the holders, at most MaxReasonBytes.
	Reason string
	// Identity names the caller to anyone who lists holders and waiters, at most MaxIdentityBytes; by default
	// "<host>/<pid>".
	Identity string
	// Notify points to a function that receives the Events of each call, for logs and metrics: Notify: new(f). A call
	// is one acquisition, however many sessions and requests it needs, and returns after its last Event. Several
	// goroutines may call the function at a time. The pointer keeps Locker comparable.
	Notify *func(Event)
	// GracePeriod is how long the work has to stop when the store does not answer: its context ends this long before
	// another client can get the lock. It may be up to half of the TTL. Zero means a tenth of the TTL, and at most one
	// second. With a longer grace period, the work survives only shorter outages, so raise TTLSeconds by the same amount.
	// A grace period does not help a process that is paused, or whose lock an operator breaks.
	GracePeriod time.Duration
	// RetryFailedShards keeps Share running when its function returns an error or panics. The worker keeps the shard's
	// lock, logs the shard and the cause, sends Notify an Event with the state Retrying, and calls the function again. So the
	// shard does not bounce between workers, and its token stays the same.
	//
	// The pause before a retry doubles from 0.2 up to 30 seconds, and starts over after a call that has run for longer than 10
	// seconds. It ends early if the shard moves or Share ends. The context of each call ends when the function returns. A function
	// that returns nil early still ends Share, and a panic in another goroutine still ends the process. The other methods ignore
	// this option.
	RetryFailedShards bool
	// NoEtcdKey makes WithLock, RunOnce and Lead leave out their key below <name>/. They then do not exclude the locks and
	// leaders of etcd's library and etcdctl, and do not read the keys below <name>/.
	NoEtcdKey bool
}

// sessionTiming returns the timing of the sessions of l, with the defaults filled in.
func (l Locker) sessionTiming() sessionTiming {
	timing := sessionTiming{ttlSeconds: cmp.Or(l.TTLSeconds, DefaultTTLSeconds)}
	timing.gracePeriod = cmp.Or(l.GracePeriod, min(timing.ttl()/10, time.Second))
	return timing
}

// WithLock is the function [WithLock] with the options of l.
func (l Locker) WithLock(
	ctx context.Context, client *clientv3.Client, name string, f func(context.Context, fence.Token) error,
) error {
	return l.holdOnce(ctx, client, target{lockKind, name}, l.lockAcquirer(name), passToken(f))
}

// WithSemaphore is the function [WithSemaphore] with the options of l.
func (l Locker) WithSemaphore(
	ctx context.Context, client *clientv3.Client, name string, limit int64, f func(context.Context, fence.Token) error,
) error {
	acquire := func(ctx context.Context, s *Session, o *callOptions, how waitMode) (*Hold, error) {
		semaphore := NewSemaphore(s, name, &SemaphoreOptions{Limit: limit, Reason: l.Reason})
		semaphore.call = o
		return semaphore.acquire(ctx, 1, how)
	}
	return l.holdOnce(ctx, client, target{semaphoreKind, name}, acquire, passToken(f))
}

// Lead is the function [Lead] with the options of l.
func (l Locker) Lead(
	ctx context.Context, client *clientv3.Client, name, value string, f func(context.Context, fence.Token) error,
) error {
	election := target{electionKind, name}
	campaign := func(ctx context.Context, s *Session, o *callOptions, how waitMode) (*Hold, error) {
		enclosing, err := nestedOn(ctx, s, election.isHeldBy)
		if err != nil {
			return nil, err
		}
		if len(enclosing) > 0 && how == mayWait {
			return nil, ErrAlreadyHeld
		}
		e := NewElection(s, name, &ElectionOptions{Reason: l.Reason, NoEtcdKey: l.NoEtcdKey})
		e.call = o
		if err := e.checkCandidate(value); err != nil {
			return nil, err
		}
		leadership, err := e.campaignInOwnLayout(ctx, value, how)
		if err != nil {
			return nil, err
		}
		return leadership.Hold(), nil
	}
	return l.holdOnce(ctx, client, election, campaign, passToken(f))
}

// RunOnce is the function [RunOnce] with the options of l. A caller that gets ErrLocked does not take over if the run of
// the holder is interrupted.
func (l Locker) RunOnce(
	ctx context.Context, client *clientv3.Client, name string, scheduled time.Time, f func(context.Context, fence.Token) error,
) (ran bool, err error) {
	request := &runRequest{Request: jobrecord.Request{Due: scheduled}}
	if deadline, ok := ctx.Deadline(); ok {
		request.recordBy = deadline.Add(contexts.CleanupGrace)
	}
	run := func(ctx context.Context, h *Hold) (err error) {
		ran, err = h.runIfDue(ctx, request, func(ctx context.Context) error { return f(ctx, h.Token()) })
		return err
	}
	acquire := func(ctx context.Context, s *Session, o *callOptions, how waitMode) (*Hold, error) {
		path, _ := keys.Path(DefaultLockPrefix, name) // an invalid name is the error of the lock
		o.reads = jobrecord.RecordReads(path)
		hold, err := l.lockAcquirer(name)(ctx, s, o, how)
		request.readWithLock = o.answers
		return hold, err
	}

	err = l.holdOnce(ctx, client, target{lockKind, name}, acquire, run)
	return ran, err
}

// acquirer waits for a hold. With tryOnly it returns ErrLocked instead of waiting.
type acquirer func(ctx context.Context, s *Session, o *callOptions, how waitMode) (*Hold, error)

// lockAcquirer acquires the Mutex with this name.
func (l Locker) lockAcquirer(name string) acquirer {
	return func(ctx context.Context, s *Session, o *callOptions, how waitMode) (*Hold, error) {
		mutex := NewMutex(s, name, &MutexOptions{Reason: l.Reason, NoEtcdKey: l.NoEtcdKey})
		mutex.call = o
		return mutex.acquire(ctx, fence.Exclusive, how)
	}
}

// validate checks the options that the session and the recipes do not check.
func (l Locker) validate() error {
	if l.MaxWait < 0 {
		return fmt.Errorf("recipes: MaxWait of %v is negative", human.Duration(l.MaxWait))
	}
	if l.Try && l.MaxWait != 0 {
		return errors.New("recipes: Try and MaxWait exclude each other")
	}
	if len(l.Identity) > MaxIdentityBytes {
		return fmt.Errorf("recipes: identity has %d bytes, at most %d", len(l.Identity), MaxIdentityBytes)
	}
	return nil
}

// holdOnce calls f with a hold.
func (l Locker) holdOnce(
	ctx context.Context, client *clientv3.Client, t target, acquire acquirer, f func(context.Context, *Hold) error,
) (err error) {
	if client == nil {
		return errNoClient
	}
	if err := l.validate(); err != nil {
		return err
	}

	ctx, stop := contexts.Merge(ctx, client.Ctx())
	defer stop()

	group := callGroups.join(groupKey{client, l.sessionTiming()})
	c := &lockerCall{Locker: l, target: t, acquirer: acquire, group: group.callGroup, began: time.Now()}
	hold, err := c.acquire(ctx)
	if err != nil {
		c.notifyFailure(ctx, err)
		stop() // the wait is over, whatever has ended it
		cleanup, cancel := contexts.ForCleanup(ctx)
		defer cancel()
		callGroups.leave(cleanup, group, mayHaveKeys)
		return err
	}

	awaitLastEvent := func() {}
	defer func() { // also if f or Notify panics
		cleanup, cancel := contexts.ForCleanup(ctx)
		defer cancel()
		err = errors.Join(err, releaseAfterWork(cleanup, hold))
		c.leaveSession()
		left := mayHaveKeys
		if err == nil && hold.leftNothing() {
			left = hasNoKeys
		}
		callGroups.leave(cleanup, group, left)
		awaitLastEvent()
	}()
	awaitLastEvent = c.notifyHolding(hold)
	return hold.call(ctx, carryToken(f))
}

// releaseAfterWork returns an error if the hold has not lasted to the end of the work. A release that the store does not
// confirm is only logged, because the caller would repeat finished work. But it is the caller's mistake to have closed
// the client, without which nothing can be released.
func releaseAfterWork(ctx context.Context, hold *Hold) error {
	closed := hold.entry.session.client.Ctx().Err() != nil
	lost, unconfirmed := hold.finishWithin(ctx)
	if unconfirmed == nil {
		return lost
	}
	if closed {
		return unconfirmed
	}
	slog.Warn("recipes: the work has ended, but others may wait until the lease expires", "error", unconfirmed)
	return nil
}
