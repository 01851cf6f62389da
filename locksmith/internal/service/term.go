package service

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// killMargin is how long before the end of the lease the service is killed. It covers the 250 ms by which a watchdog may be
	// late, the start of the fence, and minOrderedTime or killTimeout.
	killMargin = 2 * time.Second
	// killTimeout is how long a kill that spares the cleanup may wait for systemd. lock-guard@.service has the same limit.
	killTimeout = time.Second
	// MinTTL leaves time for a renewal beside that.
	MinTTL = 6 * time.Second
	// The watchdog is set more often as its end comes closer.
	minFeedInterval, maxFeedInterval = 20 * time.Millisecond, time.Second
)

// errInDanger is why a term ends whose lease may end soon.
var errInDanger = errors.New("the store has not renewed the lease in time")

// term is the time in which a unit may run under a hold.
type term struct {
	*Unit
	hold  *recipes.Hold
	grace time.Duration // between the stop and the kill of a service whose lease is in danger

	// sparesLeftovers is set for a job that has come to its own end. Processes that its KillMode= leaves behind then live on.
	sparesLeftovers bool

	guardPID uint32
	lastSeen atomic.Pointer[set]
	// safe ends when the service must stop, and alive when it must be killed. Their causes say why.
	safe, alive      context.Context
	endanger, expire context.CancelCauseFunc
	stopFeeding      func()
}

// beginTerm arms the guard, and permits the unit to start. Unless it fails, call end.
func (u *Unit) beginTerm(ctx context.Context, hold *recipes.Hold, ttl time.Duration, variables ...string) (_ *term, err error) {
	t := &term{Unit: u, hold: hold, grace: ttl / 10}
	// At the end of an outage a grant can come before the next renewal.
	if !retry.Until(ctx, minFeedInterval, func() bool { return hold.Valid() != nil || hold.Remaining() > killMargin+2*t.grace }) {
		return nil, context.Cause(ctx)
	}
	if err := hold.Valid(); err != nil {
		return nil, err
	}
	if t.guardPID, err = u.startGuard(ctx); err != nil {
		return nil, err
	}
	t.alive, t.expire = context.WithCancelCause(context.Background())
	t.safe, t.endanger = context.WithCancelCause(t.alive)
	if err = u.writeToken(hold, variables...); err == nil {
		err = t.permit()
	}
	if err != nil {
		t.expire(err)
		return nil, errors.Join(err, u.stopGuard(ctx))
	}
	feeding, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { t.keepFeeding(feeding) })
	t.stopFeeding = func() { cancel(); running.Wait() }
	return t, nil
}

// permit lets the units start.
func (t *term) permit() error {
	if err := t.feed(); err != nil {
		return err
	}
	if err := t.remove(succeededFile); err != nil {
		return err
	}
	if err := t.remove(finishedFile); err != nil {
		return err
	}
	return os.WriteFile(t.path(permitFile), nil, 0o600)
}

// feed sets the watchdog to what is left of the lease. An error means that the service must be killed.
func (t *term) feed() error {
	now := t.Systemd.Uptime() // first, so that a delay makes the expiry earlier
	left := t.hold.Remaining() - killMargin
	_ = os.WriteFile(t.path(expiryFile), strconv.AppendInt(nil, int64(now+left+killMargin), 10), 0o600) // see orderedTime
	if err := t.hold.Valid(); err != nil && !errors.Is(err, recipes.ErrSessionExpired) {
		return err
	}
	if left <= 0 {
		return errInDanger
	}
	if left <= t.grace {
		t.endanger(errInDanger)
	}
	// If the service manager is busy, the last time stands.
	if err := t.Systemd.SetWatchdog(t.guardPID, left); err != nil && !errors.Is(err, syscall.EAGAIN) {
		return failure{fmt.Errorf("feed the watchdog of %s: %w", t.guard(), err)}
	}
	return nil
}

// keepFeeding ends with ctx, or when the service must be killed.
func (t *term) keepFeeding(ctx context.Context) {
	for {
		select {
		case <-time.After(min(max((t.hold.Remaining()-killMargin-t.grace)/4, minFeedInterval), maxFeedInterval)):
		case <-t.hold.Context().Done():
		case <-ctx.Done():
			return
		}
		if err := t.feed(); err != nil {
			t.expire(err)
			t.killInTime()
			return
		}
	}
}

// killInTime kills the workload. If systemd does not say in time what the workload is, it kills the whole cgroups.
func (t *term) killInTime() {
	ctx, cancel := context.WithTimeout(context.Background(), killTimeout)
	defer cancel()
	if t.Kill(ctx) == nil {
		return
	}
	if s := t.lastSeen.Load(); s != nil {
		for _, c := range s.owned() {
			t.Systemd.KillCgroup(c.Cgroup)
		}
	}
}

// look reads the state of the set.
func (t *term) look(ctx context.Context) (*set, error) {
	s, err := t.readSet(ctx)
	if err != nil {
		return nil, err
	}
	t.lastSeen.Store(s)
	return s, nil
}

// whileSafe returns a context that also ends when the service must stop.
func (t *term) whileSafe(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(t.safe, func() { cancel(context.Cause(t.safe)) })
	return ctx, func() { stop(); cancel(nil) }
}

// end stops the service, or fences it if the stop fails or the lease does not last that long. Nothing interrupts it: the caller may
// release the hold only when the workload has ended. It returns why the service was fenced, or nil. Call dismissGuard after the release.
func (t *term) end() (killed error) {
	stop := t.stop
	if t.sparesLeftovers {
		stop = t.stopAndSpare
	}
	if killed = stop(t.alive); killed != nil {
		killed = errors.Join(killed, t.Fence(context.Background()))
		t.resetAllFailed(context.Background())
	}
	t.stopFeeding()
	_ = t.remove(expiryFile) // the next term replaces it
	t.expire(nil)
	return killed
}

// dismissGuard ends the guard of a term that has ended.
func (t *term) dismissGuard() {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	_ = errors.Join(t.stopGuard(ctx), t.remove(tokenFile)) // the next term repeats the first, and replaces the second
}
