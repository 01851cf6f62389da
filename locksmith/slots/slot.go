package slots

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Slot is one grant of a slot, identified by machine id and fence. It does not change, and may
// be used concurrently.
type Slot struct {
	Record Record // as it was when the slot was granted or found
	group  *Group
}

// Find returns the slot that the machine id holds, or [ErrNotHeld].
func (g *Group) Find(ctx context.Context, id string) (*Slot, error) {
	if err := checkName("machine id", id); err != nil {
		return nil, err
	}
	r, err := repeat(ctx, &g.Scope, "find "+id, func(ctx context.Context) (Record, error) { return g.readHolder(ctx, id) })
	if err != nil {
		return nil, err
	}
	return &Slot{r, g}, nil
}

// FindAll returns the slots of a machine id in all groups, that of g first. Ids are unique only
// within a group. A record that cannot be read is an error only in g.
func (g *Group) FindAll(ctx context.Context, id string) (found []*Slot, err error) {
	if err := checkName("machine id", id); err != nil {
		return nil, err
	}
	kvs, err := g.list(ctx, "find "+id, clientv3.OpGet(g.allHolders(), clientv3.WithPrefix()))
	for _, kv := range kvs {
		switch r, damage := DecodeHolder(kv); {
		case string(kv.Key) == g.holderKey(id):
			found, err = slices.Insert(found, 0, &Slot{r, g}), damage
		case damage == nil && r.ID == id:
			found = append(found, &Slot{r, groupOf(g.client, g.prefix, r.Group)})
		}
	}
	return found, err
}

// readHolder reads one record, linearizably.
func (g *Group) readHolder(ctx context.Context, id string) (Record, error) {
	kv, err := g.get(ctx, g.holderKey(id))
	if kv == nil {
		return Record{}, cmp.Or(err, ErrNotHeld)
	}
	return DecodeHolder(kv)
}

// Fence returns the revision of this grant. Later grants have higher fences.
func (s *Slot) Fence() int64 { return s.Record.Fence }

// Verify reads the record of this grant, linearizably. It returns [ErrNotHeld]
// if the grant has ended.
func (s *Slot) Verify(ctx context.Context) (Record, error) {
	return repeat(ctx, &s.group.Scope, "verify "+s.Record.ID, s.read)
}

// read is readHolder for this grant only.
func (s *Slot) read(ctx context.Context) (Record, error) {
	r, err := s.group.readHolder(ctx, s.Record.ID)
	if err == nil && r.Fence != s.Fence() {
		return Record{}, fmt.Errorf("%w: fence %d was followed by %d", ErrNotHeld, s.Fence(), r.Fence)
	}
	return r, err
}

// change replaces the record of this grant, if the grant still exists. edit changes the
// record, and returns further conditions and writes. Without a changed record, change writes
// nothing.
func (s *Slot) change(
	ctx context.Context, what string, edit func(r *Record) (conditions []clientv3.Cmp, also []clientv3.Op, err error),
) error {
	return s.group.retry(ctx, what+" "+s.Record.ID, func(t *try) (done bool, err error) {
		r, err := s.read(ctx)
		if err != nil {
			return false, err
		}
		was := r
		conditions, also, err := edit(&r)
		if err != nil || r == was {
			return err == nil, err
		}
		key := s.group.holderKey(s.Record.ID)
		conditions = append(conditions,
			clientv3.Compare(clientv3.CreateRevision(key), "=", s.Fence()),
			clientv3.Compare(clientv3.ModRevision(key), "=", r.modified))
		return t.commit(ctx, conditions, append(also, putJSON(key, r))...)
	})
}

// SetPhase records that the machine enters a phase under a boot id. note is for people and
// may be empty. SetPhase returns [ErrNotHeld] if this grant has ended, and [ErrPhase] if
// next must not follow the recorded phase.
func (s *Slot) SetPhase(ctx context.Context, next Phase, bootID, note string) error {
	return s.change(ctx, string(next), func(r *Record) (_ []clientv3.Cmp, also []clientv3.Op, err error) {
		was := r.Phase
		r.Phase, r.BootID, r.Note = next, bootID, note
		if was == next {
			return nil, nil, nil
		}
		if !slices.Contains(phases[was], next) {
			return nil, nil, fmt.Errorf("%w: it is %s", ErrPhase, was)
		}
		r.PhaseSince = time.Now().UTC()
		if next == Back { // a new boot: the failure of an earlier one does not count
			r.Failed = ""
		}
		if next == Rebooting || next == Back { // these phases go into the history, under the same names
			also = append(also, s.group.noteOf(*r, Kind(next), "", note, r.PhaseSince))
		}
		return nil, also, nil
	})
}

// Fail records why the machine did not come back healthy. The machine keeps its slot. The
// first call counts a failed return, which may pause the group; later calls only change the
// reason. Fail returns [ErrNotHeld] if this grant has ended.
func (s *Slot) Fail(ctx context.Context, why string, now time.Time) error {
	return s.change(ctx, "fail", func(r *Record) ([]clientv3.Cmp, []clientv3.Op, error) {
		isFirst := r.Failed == ""
		r.Failed = why
		if !isFirst {
			return nil, nil, nil
		}
		t, unchanged, err := s.group.readTerms(ctx)
		return unchanged, []clientv3.Op{
			putJSON(s.group.standingKey(), t.Standing.fail(t.Policy, r.Name()+": "+why, now)),
			s.group.noteOf(*r, Failed, "", why, now),
		}, err
	})
}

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

// end releases the slot. If returns is not nil, it records the machine's return in the
// standing of the group.
func (s *Slot) end(
	ctx context.Context, kind Kind, by, reason string, now time.Time, returns func(Standing, int, time.Time) Standing,
) error {
	err := s.group.retry(ctx, "release "+s.Record.ID, func(t *try) (done bool, err error) {
		r, err := s.read(ctx)
		if errors.Is(err, ErrNotHeld) && t.unknown {
			return true, nil // an earlier commit took place, but its answer was lost
		}
		if err != nil {
			return false, err
		}
		key := s.group.holderKey(s.Record.ID)
		conditions := []clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(key), "=", s.Fence())}
		ops := []clientv3.Op{clientv3.OpDelete(key), s.group.noteOf(r, kind, by, cmp.Or(reason, r.Note), now)}
		if r.TakenBy == TakenByAgent { // an entry left in the queue by a delayed Enqueue would hold up others
			ops = append(ops, clientv3.OpDelete(s.group.queueKey(r)))
		}
		if returns != nil {
			terms, unchanged, err := s.group.readTerms(ctx)
			if err != nil {
				return false, err
			}
			conditions = append(conditions, unchanged...)
			ops = append(ops, putJSON(s.group.standingKey(), returns(terms.Standing, r.Stage, now)))
		}
		return t.commit(ctx, conditions, ops...)
	})
	if err == nil {
		s.group.trim(ctx)
	}
	return err
}

// RemoveDamaged is Unlock for a record that cannot be read: damage is the error of Find.
// It returns [ErrNotHeld] if the record has changed since.
func (g *Group) RemoveDamaged(ctx context.Context, damage *DamagedError, by, reason string, now time.Time) error {
	return g.retry(ctx, "remove the record of "+damage.ID, func(t *try) (done bool, err error) {
		isLate := t.unknown // an earlier commit took place, but its answer was lost
		done, err = t.commit(ctx, []clientv3.Cmp{clientv3.Compare(clientv3.ModRevision(damage.Key), "=", damage.modified)},
			clientv3.OpDelete(damage.Key), g.noteOf(Record{ID: damage.ID, Fence: damage.created}, Unlocked, by, reason, now))
		if !done && err == nil && !isLate {
			err = ErrNotHeld
		}
		return done || isLate && err == nil, err
	})
}
