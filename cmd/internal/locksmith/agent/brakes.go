package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// stop is why an attempt to reboot must end, and the state that follows.
type stop struct {
	next State
	why  error
}

var errCancelled = errors.New("somebody has cancelled the reboot with shutdown -c")

// brakes checks what operators stop a reboot with: unlock, a pause, the end of a rollout, the window and shutdown -c. It returns nil if none
// of them does. It is quick, so it also runs before each program of the drain, and last before the agent asks logind.
func (a *Agent) brakes(ctx context.Context, clock func() time.Time) (*stop, error) {
	storeErr := a.onSlot(ctx, func(ctx context.Context) error { return a.slot.Paused(ctx) })
	if paused, ok := errors.AsType[*slots.RefusedError](storeErr); ok {
		return &stop{Idle, errors.New(paused.Why)}, nil
	}
	if errors.Is(storeErr, slots.ErrNotHeld) {
		return &stop{BackingOff, storeErr}, nil
	}
	if storeErr == nil {
		var s *stop
		if s, storeErr = a.rolloutBrake(ctx, clock); s != nil {
			return s, nil
		}
	}
	a.refresh() // the store may have taken seconds, and the other brakes work without it
	if why := a.whyClosed(clock()); why != "" {
		return &stop{Idle, errors.New(why)}, nil
	}
	switch cancelled, err := a.isCancelled(ctx); {
	case err != nil:
		return nil, fmt.Errorf("cannot find out whether the reboot was cancelled: %w", err)
	case cancelled, a.cancelledUntil(clock()).After(clock()):
		return &stop{BackingOff, errCancelled}, nil
	}
	return nil, storeErr
}

// isStopped gives up the attempt if a brake stops it. It is also true after an error: the machine must not go on.
func (a *Agent) isStopped(ctx context.Context, clock func() time.Time) (bool, error) {
	s, err := a.brakes(ctx, clock)
	if s != nil {
		a.abort(clock(), s.next, s.why)
	}
	return s != nil || err != nil, err
}

// cancellation is a shutdown -c. It is persisted, because an upgrade of the package restarts the agent.
type cancellation struct {
	BootID string    `json:"boot_id"`
	At     time.Time `json:"at"`
}

func (a *Agent) setCancelled(now time.Time) {
	a.persisted.Cancelled = cancellation{a.bootID, now}
	a.persist()
}

// endPlaceholder is removePlaceholder that remembers a cancellation, also of an attempt that ends for another reason.
func (a *Agent) endPlaceholder(ctx context.Context, now time.Time) {
	if cancelled, err := a.isCancelled(ctx); cancelled && err == nil {
		a.setCancelled(now)
	}
	a.removePlaceholder(ctx)
}

// cancelledUntil returns the end of the back-off after the last cancellation in this boot, or zero.
func (a *Agent) cancelledUntil(now time.Time) time.Time {
	c := a.persisted.Cancelled
	if c.BootID != a.bootID || c.At.After(now) { // the clock may have been ahead
		return time.Time{}
	}
	return c.At.Add(a.Settings.Reboot.BackOff)
}

func (a *Agent) hasPlaceholder() bool { return a.persisted.Placeholder == a.bootID && a.bootID != "" }

// setPlaceholder gives shutdown -c something to cancel. A machine without logind reboots without that. The
// placeholder is persisted, so that a cancellation also counts while the agent restarts.
func (a *Agent) setPlaceholder(ctx context.Context) {
	if a.hasPlaceholder() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	err := a.Machine.SetPlaceholder(ctx)
	a.warn("shutdown -c cannot cancel this reboot", err)
	if err == nil {
		a.persisted.Placeholder = a.bootID
		a.persist()
	}
}

func (a *Agent) isCancelled(ctx context.Context) (bool, error) {
	if !a.hasPlaceholder() {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	has, err := a.Machine.HasPlaceholder(ctx)
	return !has, err
}

// removePlaceholder continues after an error: a placeholder that remains does no harm.
func (a *Agent) removePlaceholder(ctx context.Context) {
	if !a.hasPlaceholder() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	a.warn("cannot remove the placeholder of the reboot from logind", a.Machine.RemovePlaceholder(ctx))
	a.persisted.Placeholder = ""
	a.persist()
}
