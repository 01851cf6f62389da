package locks

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/cmd/coordctl/internal/exit"
	"github.com/coordd/coordd/cmd/internal/logging"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

// withHold waits for the lock or the semaphore's slots that the options name, and runs f while it holds them.
func (o *runOptions) withHold(r request, f func(request, *recipes.Hold) error) error {
	var hold *recipes.Hold
	acquire := func(r request) (err error) {
		stopAnnouncing := o.announceWait(r)
		hold, err = o.takeOrWarn(r)
		stopAnnouncing()
		if errors.Is(err, recipes.ErrLocked) {
			return exit.WithCode(exit.NotAcquired, fmt.Errorf("%s is not free", o.lock))
		}
		if err != nil {
			return err
		}
		if err := o.refuseOtherKind(r); err != nil {
			return err
		}
		return o.awaitRenewal(r.Ctx, hold)
	}
	w := wait{ttlSeconds: o.ttlSeconds, timeout: o.timeout, late: o.lock + " was not free", until: acquire, giveUp: o.giveUpIfStale}
	return r.holdingAfter(w, func(r request) error { return f(r, hold) })
}

// quietWait is how long a command waits for its turn before it says so.
const quietWait = 2 * time.Second

// announceWait tells a person at a terminal why nothing happens, unless stop is called soon. A script gets no such
// line: waiting is routine there, and cron mails all output.
func (o *runOptions) announceWait(r request) (stop func()) {
	if !logging.IsTerminal(r.Stderr) {
		return func() {}
	}

	timer := time.AfterFunc(quietWait, func() {
		r.Notef("coordctl: waiting for the %s; `coordctl locks` shows who holds it", o.resourceName())
	})
	return func() { timer.Stop() }
}

// renewalPoll is the delay between two checks of awaitRenewal.
const renewalPoll = 20 * time.Millisecond

// awaitRenewal returns when the hold is not in danger. At the end of an outage a grant can come before the next renewal,
// and a command that started then would be ended at once.
func (o *runOptions) awaitRenewal(ctx context.Context, hold *recipes.Hold) error {
	for hold.Remaining() <= o.killAfter+2*o.killMargin() {
		if err := hold.Valid(); err != nil {
			return err
		}
		if !retry.Sleep(ctx, renewalPoll) {
			return ctx.Err()
		}
	}
	return nil
}

// take acquires the semaphore's slots, or the lock.
func (o *runOptions) take(r request) (*recipes.Hold, error) {
	if o.weight == 0 {
		return acquireInPermittedLayout(r.Request, o.lock, func(layout recipes.Layout) (*recipes.Hold, error) { return o.takeLock(r, layout) })
	}
	semaphore := recipes.NewSemaphore(r.owner, o.lock, &recipes.SemaphoreOptions{Reason: o.reason, Limit: o.limit})
	if o.timeout == 0 {
		return semaphore.TryAcquire(r.Ctx, o.weight)
	}
	return semaphore.Acquire(r.Ctx, o.weight)
}

func (o *runOptions) takeLock(r request, layout recipes.Layout) (*recipes.Hold, error) {
	options := layout.Mutex(recipes.MutexOptions{Reason: o.reason, EtcdLayout: o.etcdLayout})
	lock, shared := recipes.NewMutex(r.owner, o.lock, options), recipes.NewRWMutex(r.owner, o.lock, options)
	switch {
	case o.shared && o.timeout == 0:
		return shared.TryRLock(r.Ctx)
	case o.shared:
		return shared.RLock(r.Ctx)
	case o.timeout == 0:
		return lock.TryLock(r.Ctx)
	case o.isScheduled():
		return o.start.Lock(r.Ctx, lock)
	}
	return lock.Lock(r.Ctx)
}
