package unit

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

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/recipes"
	"github.com/coordd/coordd/recipes/retry"
)

const (
	// KillMargin is how long before the end of the lease the service is killed. It covers the 250 ms by which a watchdog may be
	// late, the start of the fence, and minOrderedTime or killTimeout.
	KillMargin = 2 * time.Second
	// killTimeout is how long a kill that spares the cleanup may wait for systemd. lock-guard@.service has the same limit.
	killTimeout = time.Second
	// MinTTL leaves time for a renewal beside that.
	MinTTL = 6 * time.Second
	// The watchdog is set more often as its end comes closer.
	minFeedInterval, maxFeedInterval = 20 * time.Millisecond, time.Second
)

// ErrInDanger is why a term ends whose lease may end soon.
var ErrInDanger = errors.New("the store has not renewed the lease in time")

// Term is the time in which a unit may run under a hold.
type Term struct {
	*Unit
	Hold  *recipes.Hold
	grace time.Duration // between the stop and the kill of a service whose lease is in danger

	// SparesLeftovers is set for a job that has come to its own end. Processes that its KillMode= leaves behind then live on.
	SparesLeftovers bool

	guardPID uint32
	lastSeen atomic.Pointer[Set]
	// Safe ends when the service must stop, and Alive when it must be killed. Their causes say why.
	Safe, Alive      context.Context
	endanger, expire context.CancelCauseFunc
	stopFeeding      func()
}

// BeginTerm arms the guard, and permits the unit to start. Unless it fails, call End.
func (u *Unit) BeginTerm(ctx context.Context, hold *recipes.Hold, ttl time.Duration, variables ...string) (_ *Term, err error) {
	t := &Term{Unit: u, Hold: hold, grace: ttl / 10}
	// At the end of an outage a grant can come before the next renewal.
	if !retry.Until(ctx, minFeedInterval, func() bool { return hold.Valid() != nil || hold.Remaining() > KillMargin+2*t.grace }) {
		return nil, context.Cause(ctx)
	}
	if err := hold.Valid(); err != nil {
		return nil, err
	}
	if t.guardPID, err = u.startGuard(ctx); err != nil {
		return nil, err
	}
	t.Alive, t.expire = context.WithCancelCause(context.Background())
	t.Safe, t.endanger = context.WithCancelCause(t.Alive)
	if err = u.WriteToken(hold, variables...); err == nil {
		err = t.Permit()
	}
	if err != nil {
		t.expire(err)
		return nil, errors.Join(err, u.StopGuard(ctx))
	}
	feeding, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { t.keepFeeding(feeding) })
	t.stopFeeding = func() { cancel(); running.Wait() }
	return t, nil
}

// Permit lets the units start.
func (t *Term) Permit() error {
	if err := t.Feed(); err != nil {
		return err
	}
	if err := t.Remove(SucceededFile); err != nil {
		return err
	}
	if err := t.Remove(FinishedFile); err != nil {
		return err
	}
	return os.WriteFile(t.Path(PermitFile), nil, 0o600)
}

// Feed sets the watchdog to what is left of the lease. An error means that the service must be killed.
func (t *Term) Feed() error {
	now := t.Systemd.Uptime() // first, so that a delay makes the expiry earlier
	left := t.Hold.Remaining() - KillMargin
	_ = os.WriteFile(t.Path(expiryFile), strconv.AppendInt(nil, int64(now+left+KillMargin), 10), 0o600) // see orderedTime
	if err := t.Hold.Valid(); err != nil && !errors.Is(err, recipes.ErrSessionExpired) {
		return err
	}
	if left <= 0 {
		return ErrInDanger
	}
	if left <= t.grace {
		t.endanger(ErrInDanger)
	}
	// If the service manager is busy, the last time stands.
	if err := t.Systemd.SetWatchdog(t.guardPID, left); err != nil && !errors.Is(err, syscall.EAGAIN) {
		return failure{fmt.Errorf("feed the watchdog of %s: %w", t.guard(), err)}
	}
	return nil
}

// keepFeeding ends with ctx, or when the service must be killed.
func (t *Term) keepFeeding(ctx context.Context) {
	for {
		select {
		case <-time.After(min(max((t.Hold.Remaining()-KillMargin-t.grace)/4, minFeedInterval), maxFeedInterval)):
		case <-t.Hold.Context().Done():
		case <-ctx.Done():
			return
		}
		if err := t.Feed(); err != nil {
			t.expire(err)
			t.killInTime()
			return
		}
	}
}

// killInTime kills the workload. If systemd does not say in time what the workload is, it kills the whole cgroups.
func (t *Term) killInTime() {
	ctx, cancel := context.WithTimeout(context.Background(), killTimeout)
	defer cancel()
	if t.Kill(ctx) == nil {
		return
	}
	if s := t.lastSeen.Load(); s != nil {
		for _, c := range s.Owned() {
			t.Systemd.KillCgroup(c.Cgroup)
		}
	}
}

// Look reads the state of the set.
func (t *Term) Look(ctx context.Context) (*Set, error) {
	s, err := t.ReadSet(ctx)
	if err != nil {
		return nil, err
	}
	t.lastSeen.Store(s)
	return s, nil
}

// WhileSafe returns a context that also ends when the service must stop.
func (t *Term) WhileSafe(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(t.Safe, func() { cancel(context.Cause(t.Safe)) })
	return ctx, func() { stop(); cancel(nil) }
}

// End stops the service, or fences it if the stop fails or the lease does not last that long. Nothing interrupts it: the caller may
// release the hold only when the workload has ended. It returns why the service was fenced, or nil. Call DismissGuard after the release.
func (t *Term) End() (killed error) {
	stop := t.Stop
	if t.SparesLeftovers {
		stop = t.stopAndSpare
	}
	if killed = stop(t.Alive); killed != nil {
		killed = errors.Join(killed, t.Fence(context.Background()))
		t.ResetAllFailed(context.Background())
	}
	t.stopFeeding()
	_ = t.Remove(expiryFile) // the next term replaces it
	t.expire(nil)
	return killed
}

// DismissGuard ends the guard of a term that has ended.
func (t *Term) DismissGuard() {
	ctx, cancel := context.WithTimeout(context.Background(), CallTimeout)
	defer cancel()
	_ = errors.Join(t.StopGuard(ctx), t.Remove(standby.TokenFile)) // the next term repeats the first, and replaces the second
}
