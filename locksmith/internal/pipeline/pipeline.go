// Package pipeline is the one way for a machine or a unit to go down.
//
//	admit ──► slot ──► drain ──► act ──► verify ──► release
//	           │         │                 ▲           ▲
//	           │         └───── undo ──────┘           │
//	           └───────────── untouched ───────────────┘
//
// A machine counts as down from the first step that touches it until its checks pass. Until then, [Pipeline.Release] refuses.
// Only an operator and the dead-holder policy end such a slot earlier. A slot alone does not let a machine go down: the limits
// must still leave room right before that step. See [Pipeline.CheckRoom].
//
// That matters for a slot that was kept after a failure, because a boot or an operator may have ended the drain since. If the
// other machines leave no room, a retry depends on the machine:
//
//   - It passes its checks and is not drained: it releases the slot and queues again, and the rest of its rollout waits for it.
//   - It passes its checks and its hooks drained it: it keeps the slot and waits, because the drain may or may not still hold.
//   - It fails its checks and its hooks drained it: it continues.
//   - It fails its checks and is not drained: it keeps the slot and waits.
//
// A restart during an update uses the update's slot. If it is not over when the update needs its reboot, the machine takes
// another slot for the reboot.
//
// The agent takes one step at a time, because it must go on after a boot. Commands take several in one call: see command.go.
package pipeline

import (
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/pipeline/health"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// condition is what the pipeline has done to the machine.
type condition int

const (
	untouched condition = iota
	down                // the drain or the action has begun
	undone              // the drain has ended, and no action follows
)

// ErrDown says that a slot was not released, because its machine has not passed its checks.
var ErrDown = errors.New("the machine may be out of service")

// Pipeline takes one request at a time through the steps. Without a slot, they leave the store alone.
type Pipeline struct {
	Request   admission.Request
	Admission admission.Controller

	slots     []*slots.Slot // the first is in the group of the request; a restart may have a second
	condition condition
	tracker   health.Tracker
	isHealthy bool // by the last checks
	isLate    bool // it has failed before

	withdrawals handover.Withdrawals
}

// Admit returns why the request must wait, or nothing. It runs before the slot, and again before the action.
func (p *Pipeline) Admit(ctx context.Context, now time.Time) reason.List {
	return p.Admission.Refusals(ctx, &p.Request, now)
}

// Hold adds a slot that the machine has already, unless it is nil. See grant.go for new ones.
func (p *Pipeline) Hold(slot *slots.Slot) {
	if slot != nil {
		p.slots = append(p.slots, slot)
	}
}

// Slot returns the slot in the group of the request, or nil.
func (p *Pipeline) Slot() *slots.Slot {
	if len(p.slots) == 0 {
		return nil
	}
	return p.slots[0]
}

// Drop forgets the slots without a release: somebody else has ended them, or they are found again later.
func (p *Pipeline) Drop() { p.slots = nil }

// Reset prepares for the next request. It does not end a handover.
func (p *Pipeline) Reset() {
	*p = Pipeline{Request: p.Request, Admission: p.Admission, withdrawals: p.withdrawals}
}

func (p *Pipeline) each(do func(*slots.Slot) error) (err error) {
	for _, slot := range p.slots {
		err = errors.Join(err, do(slot))
	}
	return err
}

// Brakes is [admission.Controller.Brakes] for the slot.
func (p *Pipeline) Brakes(ctx context.Context, now time.Time) (reason.List, error) {
	if p.Slot() == nil {
		return nil, nil
	}
	return p.Admission.Brakes(ctx, &p.Request, p.Slot(), now)
}

// Record writes the phase that the machine is about to enter. After an error it must not enter it.
func (p *Pipeline) Record(ctx context.Context, phase slots.Phase, note string) error {
	return p.each(func(s *slots.Slot) error { return s.SetPhase(ctx, phase, p.Request.BootID, note) })
}

// Touch notes that the next step may take the machine out of service.
func (p *Pipeline) Touch() { p.condition, p.isHealthy = down, false }

// IsTouched reports whether the machine must pass its checks before the release.
func (p *Pipeline) IsTouched() bool { return p.condition != untouched }

// Undo records that a touched machine stays up. The deadline of its checks counts from since. Undo can be repeated.
func (p *Pipeline) Undo(ctx context.Context, why string, since time.Time) error {
	if p.condition != undone {
		p.condition, p.tracker = undone, health.Tracker{Event: "the drain was undone", Since: since}
	}
	return p.each(func(s *slots.Slot) error { return s.Undo(ctx, why) })
}

// IsUndone reports whether the machine is being verified after Undo.
func (p *Pipeline) IsUndone() bool { return p.condition == undone }

// AwaitsKernel returns a reason if no canary has run the kernel of the request. The grant has checked that, but an update
// installs its kernel later.
func (p *Pipeline) AwaitsKernel(ctx context.Context, now time.Time) (reason.List, error) {
	objections, err := p.Admission.Group.Objections(ctx, p.Request.SlotRequest, now)
	for _, refused := range objections {
		if why := refused.Reason(); why.Code == reason.Canary && why.Subject != "" {
			return reason.List{why}, nil
		}
	}
	return nil, err
}

// Fail records a failure, which counts for the circuit breaker. The machine keeps its slot.
func (p *Pipeline) Fail(ctx context.Context, why string, now time.Time) error {
	return p.each(func(s *slots.Slot) error { return s.Fail(ctx, why, now) })
}

// Release ends the slots, and tells the group how the machine has fared. It returns [ErrDown] for a touched machine that
// is not verified, and [slots.ErrNotHeld] if somebody else has ended a slot. After other errors it can be repeated.
func (p *Pipeline) Release(ctx context.Context, now time.Time) error {
	if p.IsTouched() && !p.isHealthy {
		return ErrDown
	}
	var ended error
	for _, slot := range p.slots {
		switch err := p.release(ctx, slot, now); {
		case errors.Is(err, slots.ErrNotHeld):
			ended = err
		case err != nil:
			return err
		}
	}
	p.Reset()
	return ended
}

func (p *Pipeline) release(ctx context.Context, slot *slots.Slot, now time.Time) error {
	switch {
	case p.condition != down:
		return slot.Release(ctx)
	case p.isLate:
		return slot.ReleaseLate(ctx, now)
	}
	return slot.ReleaseReturned(ctx, now)
}
