package slots

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A holder records each step of its machine in its slot, so that its next agent can continue after a crash or a boot, and so
// that other machines and operators know how far it is. Each method here returns [ErrNotHeld] if the grant has ended.

// update reads the current record of this grant, lets change modify it, and commits the result together with the further writes
// that change returns. It writes nothing if the record stays as it is. class says whether a full store refuses the commit
// (startWrite) or takes it from its reserve (stopWrite). what names the action in errors.
func (s *Slot) update(ctx context.Context, what string, class writeClass, change func(*operation, *Record) ([]clientv3.Op, error)) error {
	t := s.group.begin(ctx, what+" "+s.Record.ID)
	t.class = class

	return t.change(func() ([]clientv3.Op, error) {
		was, err := s.read(t)
		if err != nil {
			return nil, err
		}

		r := was
		ops, err := change(t, &r)
		if err != nil || r == was {
			return nil, err
		}
		return append(ops, putJSON(s.group.holderKey(r.ID), r)), nil
	})
}

// SetPhase records that the machine enters a phase under a boot id. note is for operators and may be empty. SetPhase returns
// [ErrPhase] if next must not follow the recorded phase. Rebooting gets a [*RefusedError] while a restart that began during the
// update has a slot.
//
// A full store refuses Draining, Updating and Rebooting. It may refuse the other phases too, but not the release: see coordv1.LacksSpace.
func (s *Slot) SetPhase(ctx context.Context, next Phase, bootID, note string) error {
	class := stopWrite
	if slices.Contains([]Phase{Draining, Updating, Rebooting}, next) {
		class = startWrite
	}

	return s.update(ctx, string(next), class, func(t *operation, r *Record) ([]clientv3.Op, error) {
		was := r.Phase
		r.BootID, r.Note, r.Rechecking = bootID, note, false
		if was == next {
			return nil, nil
		}

		// phases, in record.go, lists the phases that may follow each one.
		if !slices.Contains(phases[was], next) {
			return nil, t.wrap(fmt.Errorf("%w: it is %s", ErrPhase, was))
		}
		// Units may be restarted during an update, and the reboot must not interrupt such a restart.
		if was == Updating && next == Rebooting {
			if err := t.requireNoRestart(r); err != nil {
				return nil, err
			}
		}

		r.enter(next)
		if next == Rebooting || next == Back { // these phases go into the history, under the same names
			return []clientv3.Op{t.putRecordEvent(*r, Kind(next), "", note, r.PhaseSince)}, nil
		}
		return nil, nil
	})
}

// enter begins a phase. An update or a boot supersedes an undone drain and, in most cases, an earlier failure, so it clears them.
func (r *Record) enter(next Phase) {
	r.Phase, r.PhaseSince = next, time.Now().UTC()

	switch next {
	case Updating:
		r.StayedUp, r.Undone, r.Failed, r.Updated = false, time.Time{}, "", true
	case Back:
		r.StayedUp, r.Undone = false, time.Time{}
		if !r.Updated { // a boot may repair the failure of an earlier one, but not that of an update
			r.Failed = ""
		}
	}
}

// SetRechecking records whether the machine's agent keeps checking a failed restart, to release its slot once the checks pass.
func (s *Slot) SetRechecking(ctx context.Context, isRechecking bool) error {
	return s.update(ctx, "recheck", stopWrite, func(_ *operation, r *Record) ([]clientv3.Op, error) {
		r.Rechecking = isRechecking
		return nil, nil
	})
}

// Fail records why the machine did not come back healthy. The machine keeps its slot. The first call counts a failed return,
// which may pause the group. Later calls only change the reason.
func (s *Slot) Fail(ctx context.Context, why string, now time.Time) error {
	return s.update(ctx, "fail", stopWrite, func(t *operation, r *Record) ([]clientv3.Op, error) {
		isFirst := r.Failed == "" && why != ""
		r.Failed = why
		if !isFirst {
			return nil, nil
		}

		terms, err := t.readTerms()
		return t.countFailure(terms, r, now), err
	})
}

// countFailure returns the writes that note a failed return in the history and in the standing.
func (s *Scope) countFailure(terms Terms, r *Record, now time.Time) []clientv3.Op {
	standing := terms.Standing.fail(terms.Policy, r.Name()+": "+r.Failed, now)
	return []clientv3.Op{putJSON(s.standingKey(), standing), s.putRecordEvent(*r, Failed, "", r.Failed, now)}
}

// Undo records that the machine does not reboot after all, although its drain, the moving of its work to other machines, has begun.
// It still counts as down until it is healthy: the slot enters the phase Verifying, with StayedUp set. Undo can be repeated. It
// returns [ErrPhase] if the machine has rebooted.
func (s *Slot) Undo(ctx context.Context, note string) error {
	return s.update(ctx, "undo the drain of", stopWrite, func(t *operation, r *Record) ([]clientv3.Op, error) {
		switch {
		case !r.IsReturning(): // it is neither Back nor Verifying
			r.Phase, r.PhaseSince = Verifying, time.Now().UTC()
		case !r.StayedUp:
			return nil, t.wrap(fmt.Errorf("%w: it is %s after a reboot", ErrPhase, r.Phase))
		}

		if !r.StayedUp {
			r.StayedUp, r.Undone = true, r.PhaseSince
		}
		r.Note = note
		return nil, nil
	})
}

// Redo returns the slot from Verifying to Held, so that the machine can be drained again. That is allowed after [Slot.Undo], an
// update or a failure; otherwise Redo returns [ErrPhase]. Failed and StayedUp remain until the machine updates or is back. Redo can
// be repeated. It returns a [*RefusedError] while a restart on the machine has a slot.
func (s *Slot) Redo(ctx context.Context) error {
	return s.update(ctx, "repeat the drain of", startWrite, func(t *operation, r *Record) ([]clientv3.Op, error) {
		if r.Phase == Held {
			return nil, nil
		}

		hasCause := r.StayedUp || r.Updated || r.Failed != ""
		if r.Phase != Verifying || !hasCause {
			return nil, t.wrap(fmt.Errorf("%w: it is %s, and no drain is undone", ErrPhase, r.Phase))
		}
		if err := t.requireNoRestart(r); err != nil {
			return nil, err
		}

		r.Phase, r.PhaseSince, r.Note = Held, time.Now().UTC(), ""
		r.StayedUp, r.Undone = true, cmp.Or(r.Undone, r.PhaseSince)
		return nil, nil
	})
}
