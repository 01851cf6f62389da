package agent

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// Minutes can pass between the grant of a slot and the reboot. The brakes are the quick checks with which an operator can still
// stop the machine in that time.

// stop is why an attempt to reboot must end, and the state that follows.
type stop struct {
	next State
	why  reason.List
}

// brakes checks whether an operator has stopped the reboot: by releasing the slot, by a pause, by a change of the rollout or the
// window, by shutdown -c, or by ending 'locksmithctl reboot'. It returns nil if not. It is quick, so it also runs before each
// program of the drain, and last before the agent asks logind.
func (a *Agent) brakes(ctx context.Context, clock func() time.Time) (*stop, error) {
	if why := a.whyWithdrawn(clock()); len(why) > 0 {
		return &stop{Idle, why}, nil
	}

	// Ask the store about the slot and the terms, and then about the rollouts.
	var why reason.List
	storeErr := a.onSlot(ctx, func(ctx context.Context) (err error) {
		why, err = a.current().Brakes(ctx, clock())
		return err
	})
	if errors.Is(storeErr, slots.ErrNotHeld) {
		return &stop{BackingOff, reason.List{reason.Of(storeErr, reason.SlotLost)}}, nil
	}
	if storeErr == nil && len(why) == 0 {
		why, storeErr = a.participant.Brake(ctx, clock)
	}
	if len(why) > 0 {
		return &stop{Idle, why}, nil
	}

	// The other brakes work without the store. The store may have taken seconds to answer, so use the newest settings.
	a.refresh()
	p := a.current()
	if why := p.Admission.Closed(&p.Request, clock()); len(why) > 0 {
		return &stop{Idle, why}, nil
	}
	why, err := a.notice.Brake(ctx, clock())
	if len(why) > 0 {
		return &stop{BackingOff, why}, nil
	}
	return nil, errors.Join(err, storeErr)
}

// maxDrainedDoubt is how long a drained machine waits while the brakes cannot be checked. Then it gives up the attempt, and goes
// back into service.
const maxDrainedDoubt = time.Minute

// applyBrakes gives up the attempt if a brake stops it. stopped is also true after an error: the machine must not go on.
func (a *Agent) applyBrakes(ctx context.Context, clock func() time.Time) (stopped bool, err error) {
	s, err := a.brakes(ctx, clock)
	if err == nil {
		a.attempt.doubtSince = time.Time{}
	} else if a.pipeline.IsTouched() && ctx.Err() == nil {
		a.attempt.doubtSince = cmp.Or(a.attempt.doubtSince, clock())
		if clock().Sub(a.attempt.doubtSince) >= maxDrainedDoubt {
			s, err = &stop{BackingOff, reason.List{reason.New(reason.ActionFailed, "cannot confirm the reboot: "+err.Error())}}, nil
		}
	}
	if s != nil {
		a.abort(clock(), s.next, s.why...)
	}
	return s != nil || err != nil, err
}
