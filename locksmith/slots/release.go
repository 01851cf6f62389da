package slots

import (
	"cmp"
	"context"
	"errors"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// This file has the ways to release a slot. Each deletes the slot and notes in the history how it ended. They differ in whether
// they record a return in the group's standing. A release must work in a full store too: see [releaseWrite].

// ReleaseLate is Release for a machine that is healthy after its return had failed. The
// failure still counts, and machines of later stages wait for the soak time.
func (s *Slot) ReleaseLate(ctx context.Context, now time.Time) error {
	return s.end(ctx, Released, "", "healthy after the deadline", now, Standing.returnLate)
}

// Release releases the slot without a good return. The note of the record becomes the reason
// in the history. Release returns [ErrNotHeld] if this grant had already ended.
func (s *Slot) Release(ctx context.Context) error {
	return s.end(ctx, Released, "", "", time.Now(), nil)
}

// ReleaseOld is Release for a slot that had been released before, and that a restored store has brought back.
func (s *Slot) ReleaseOld(ctx context.Context, now time.Time) error {
	return s.end(ctx, Released, "", "an old slot; the store was restored", now, nil)
}

// ReleaseReturned is Release for a machine that came back healthy. It resets
// the group's count of failed returns and lets machines of later stages follow.
func (s *Slot) ReleaseReturned(ctx context.Context, now time.Time) error {
	return s.end(ctx, Returned, "", "", now, Standing.Succeed)
}

// Unlock is Release by an operator.
func (s *Slot) Unlock(ctx context.Context, by, reason string, now time.Time) error {
	return s.end(ctx, Unlocked, by, reason, now, nil)
}

// end releases the slot, and adds an event of this kind to the history. If returns is not nil, end applies it to the standing of
// the group, with the machine's stage and the time, to record the machine's return.
func (s *Slot) end(
	ctx context.Context, kind Kind, by, reason string, now time.Time, returns func(Standing, int, time.Time) Standing,
) error {
	t := s.group.begin(ctx, "release "+s.Record.ID)
	t.class = releaseWrite

	return t.changeAndTrim(func() ([]clientv3.Op, error) {
		r, err := s.read(t)
		if t.ambiguous != nil && errors.Is(err, ErrNotHeld) {
			return nil, nil // an earlier commit got no answer, but has released the slot
		}
		if err != nil {
			return nil, err
		}

		ops := append(s.group.deleteHolder(r), t.putRecordEvent(r, kind, by, cmp.Or(reason, r.Note), now))
		if r.TakenBy == TakenByAgent { // an entry left in the queue by a delayed Enqueue would hold up others
			ops = append(ops, clientv3.OpDelete(s.group.queueKey(r.Request)))
		}

		switch {
		case returns != nil:
			terms, err := t.readTerms()
			return append(ops, putJSON(t.standingKey(), returns(terms.Standing, r.Stage, now))), err
		// Other programs, such as FleetLock clients, report no return. Their release counts as one for the pause between machines.
		case kind == Released && r.reportsNoReturn():
			terms, err := t.readTermsIfIntact()
			return append(ops, t.putReturn(terms, r.Stage, now)...), err
		}
		return ops, nil
	})
}

// putReturn returns the write that records a return in the standing, so that the pause between machines begins. It returns nothing
// if the group has no such pause.
func (s *Scope) putReturn(terms Terms, stage int, now time.Time) []clientv3.Op {
	if terms.Schedule.PauseBetweenSeconds == 0 {
		return nil
	}
	return []clientv3.Op{putJSON(s.standingKey(), terms.Standing.returnLate(stage, now.UTC()))}
}

// RemoveDamaged is Unlock for a record that cannot be read: damage is the error of Find.
// It returns [ErrNotHeld] if the record has changed since.
func (g *Group) RemoveDamaged(ctx context.Context, damage *DamagedError, by, reason string, now time.Time) error {
	t := g.begin(ctx, "remove the record of "+damage.ID)
	t.class = releaseWrite
	return t.change(func() ([]clientv3.Op, error) {
		switch kv, err := t.get(damage.Key); {
		case kv != nil && kv.ModRevision == damage.modified:
			note := g.putRecordEvent(Record{Request: Request{ID: damage.ID}, Fence: kv.CreateRevision}, Unlocked, by, reason, now)
			return []clientv3.Op{clientv3.OpDelete(damage.Key), note}, nil
		case err != nil, t.ambiguous != nil: // the read has failed, or an earlier commit without an answer took place
			return nil, err
		}
		return nil, t.wrap(ErrNotHeld)
	})
}
