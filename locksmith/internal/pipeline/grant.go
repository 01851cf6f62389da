package pipeline

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has all ways in which our programs get a slot, or use one again. TestOnlyPipelineGrants keeps it so.

// Take takes a slot within the limits, without the queue. The error of a refusal is a [*slots.RefusedError].
func (p *Pipeline) Take(ctx context.Context) error {
	slot, err := p.Admission.Group.AcquireAs(ctx, p.Request.SlotRequest, &p.Request)
	p.Hold(slot)
	return err
}

// TakeInTurn is Take for a machine in the queue of w, where it has the record want.
func (p *Pipeline) TakeInTurn(ctx context.Context, w *slots.Waiter, want slots.Request, now time.Time) error {
	slot, err := w.Acquire(ctx, want, now)
	p.Hold(slot)
	return err
}

// RecordDown takes a slot whatever the limits say, for a machine that has gone down without one. The slot only makes others
// wait: to take the machine down again, it must pass [Pipeline.Reuse]. If r.Failed is set, that counts for the circuit breaker.
// If the store has a slot with the machine's id, the pipeline gets that one, which may be another program's.
func (p *Pipeline) RecordDown(ctx context.Context, r slots.Record, now time.Time) error {
	slot, err := p.Admission.Group.FailWithoutSlot(ctx, r, r.Failed, now)
	p.Hold(slot)
	return err
}

// Regain is RecordDown for a machine whose slot a restore of the store has lost. See [slots.Slot.Regain].
func (p *Pipeline) Regain(ctx context.Context, r slots.Record, now time.Time) error {
	slot, err := p.Slot().Regain(ctx, r, now)
	if err != nil {
		return err
	}
	p.slots = []*slots.Slot{slot}
	return nil
}

// ErrServes accompanies a refusal of [Pipeline.CheckRoom] unless the machine is [health.Down]. An agent may then give up the slot
// that it has kept after a failure, and queue again.
var ErrServes = errors.New("the machine may be serving")

// CheckRoom returns a [*slots.RefusedError] if the limits do not let the machine go down now, although it has a slot. A drained
// machine always has room. For a machine whose checks keep failing, see [slots.Slot.CheckLimits].
func (p *Pipeline) CheckRoom(ctx context.Context) error {
	if p.Slot() == nil || p.Request.IsDrained {
		return nil
	}
	checkLimits := func(own health.Verdict) error {
		ctx, cancel := context.WithTimeout(ctx, storeTimeout)
		defer cancel()
		return p.Slot().CheckLimits(ctx, own)
	}
	err := checkLimits(health.MayServe)
	if !errors.Is(err, slots.ErrRefused) {
		return err
	}
	verdict := health.MayServe
	if p.Admission.Examine != nil {
		verdict = p.Admission.Examine(ctx)
	}
	repairsRestart := p.Request.Unit != "" && p.Slot().Record.Phase != slots.Held
	if (repairsRestart && verdict == health.Down) || (p.Request.WasDrained && verdict > health.Suspect) {
		return nil
	}
	if verdict != health.MayServe {
		err = checkLimits(verdict)
	}
	if verdict != health.Down && errors.Is(err, slots.ErrRefused) {
		return fmt.Errorf("%w: %w", ErrServes, err)
	}
	return err
}

// Reuse lets a machine drain again with the slot that it has kept after Undo or after an update. It returns [slots.ErrRefused]
// if [Pipeline.CheckRoom], the windows, the canaries or a restart on the machine object now.
func (p *Pipeline) Reuse(ctx context.Context, now time.Time) error {
	if err := p.CheckRoom(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	objections, err := p.Admission.Group.Objections(ctx, p.Request.SlotRequest, now)
	if err != nil {
		return err
	}
	for _, refused := range objections {
		if p.Request.Treats(rules.Of(refused.Reason().Code)) == rules.Obeys {
			return refused
		}
	}
	if err := p.Slot().Redo(ctx); err != nil {
		return err
	}
	p.Touch()
	return nil
}
