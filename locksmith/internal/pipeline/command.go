package pipeline

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// RefusedError says why a request that does not wait was not admitted.
type RefusedError struct{ Why reason.List }

func (e *RefusedError) Error() string { return e.Why.String() }

// Enter admits the request and takes a slot at once, without the queue. timeout limits only the grant.
// The error of a refusal is a [*RefusedError] or a [*slots.RefusedError].
func (p *Pipeline) Enter(ctx context.Context, timeout time.Duration) error {
	if why := p.Admit(ctx, time.Now()); len(why) > 0 {
		return &RefusedError{why}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	slot, err := p.Admission.Group.Acquire(ctx, p.Request.Record)
	if err != nil {
		return err
	}
	p.Hold(slot)
	return nil
}

// Warnings returns the objections of the rules that the request passes.
func (p *Pipeline) Warnings(ctx context.Context) reason.List {
	return p.Admission.Warnings(ctx, &p.Request, time.Now())
}

const brakesTimeout = 10 * time.Second

// Confirm is the last check before the action: it admits the request again, and then checks the brakes. An error of
// the store is a reason too.
func (p *Pipeline) Confirm(ctx context.Context) reason.List {
	if why := p.Admit(ctx, time.Now()); len(why) > 0 {
		return why
	}
	ctx, cancel := context.WithTimeout(ctx, brakesTimeout)
	defer cancel()
	why, err := p.Brakes(ctx, time.Now())
	if err != nil {
		return reason.List{reason.New(reason.SlotLost, err.Error())}
	}
	return why
}

// Yield releases the slots of a request that does not act. A slot that an earlier request has kept stays kept.
func (p *Pipeline) Yield(ctx context.Context) error {
	p.slots = slices.DeleteFunc(slices.Clone(p.slots), func(s *slots.Slot) bool { return s.Record.Phase != slots.Held })
	return slots.UnlessEnded(p.Release(ctx, time.Now()))
}
