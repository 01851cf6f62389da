package slots

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/proto/coordv1"
)

// A machine can be down without a slot: it has crashed, was rebooted by hand, or a restore of the store has lost its grant.
// Its agent then takes a slot whatever the limits say, so that other machines wait for it.

// FailWithoutSlot gives a slot to a machine that is down already, without asking the rules. The slot has the phase Updating if r
// has it, and otherwise Verifying. Unless why is empty, the machine also counts as a failed return, as in [Slot.Fail]. If there is
// a slot with the machine's id, FailWithoutSlot returns that one unchanged: it may be another program's.
func (g *Group) FailWithoutSlot(ctx context.Context, r Record, why string, now time.Time) (*Slot, error) {
	if err := r.Check(); err != nil {
		return nil, err
	}
	r.Group, r.Failed, r.Since, r.PhaseSince, r.Fence = g.group, why, now.UTC(), now.UTC(), 0
	if r.Phase != Updating {
		r.Phase = Verifying
	}

	t := g.begin(ctx, "take a slot for "+r.ID)
	t.class = stopWrite
	var held Record
	err := t.change(func() (_ []clientv3.Op, err error) {
		if held, err = g.readHolder(t, r.ID); !errors.Is(err, ErrNotHeld) {
			return nil, err
		}
		held = r

		// The index of the v2 semaphore follows the writes of the standing and the history. So if there is no failure to record,
		// the standing is written unchanged, to show the semaphore's clients that there is a new holder.
		terms, err := t.readTerms()
		ops := []clientv3.Op{putJSON(g.standingKey(), terms.Standing)}
		if why != "" {
			ops = g.countFailure(terms, &r, now)
		}
		return append(ops, putJSON(g.holderKey(r.ID), r)), err
	})
	if err != nil {
		return nil, err
	}

	held.Fence = cmp.Or(held.Fence, t.wrote)
	return &Slot{Record: held, group: g}, nil
}

// Regain takes the slot again, as [Group.FailWithoutSlot] does, after a restore of the store from a backup has lost it. It returns
// [ErrNotHeld] if the history knows the grant: then the slot was not lost, but released by somebody. It also returns ErrNotHeld if
// the store is full.
func (s *Slot) Regain(ctx context.Context, r Record, now time.Time) (*Slot, error) {
	isKnown, err := s.group.KnowsGrant(ctx, s.Record.ID, s.Fence())
	if err != nil {
		return nil, err
	}
	if isKnown {
		return nil, ErrNotHeld
	}

	slot, err := s.group.FailWithoutSlot(ctx, r, r.Failed, now)
	if coordv1.LacksSpace(err) {
		return nil, ErrNotHeld
	}
	return slot, err
}

// KnowsGrant reports whether the history has an event of the grant with this machine id and fence. A damaged history counts as
// having one. If a slot is gone and the history does not know its grant, a restore has lost both.
func (g *Group) KnowsGrant(ctx context.Context, id string, fence int64) (bool, error) {
	events, err := g.History(ctx, keptEvents)
	if _, isDamaged := errors.AsType[*DamagedError](err); isDamaged {
		return true, nil
	}

	isOfGrant := func(e Event) bool { return e.ID == id && cmp.Or(e.Fence, e.Revision) == fence }
	return slices.ContainsFunc(events, isOfGrant), err
}
