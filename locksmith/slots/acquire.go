package slots

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// AcquireInTurn is [Group.Acquire] for a machine in the queue. It also checks
// that it is the machine's turn, see [Rules.Turn], and removes the machine from
// the queue in the transaction that grants the slot. It returns [ErrNotQueued]
// if the machine is not in the queue. Before it refuses, it releases slots that
// the group's dead-holder policy ends.
func (g *Group) AcquireInTurn(ctx context.Context, want Record, now time.Time) (*Slot, error) {
	return g.acquire(ctx, want, now, true)
}

// Acquire takes a slot for the machine want.ID, in phase Held, and ignores the
// queue. A machine that already has a slot gets that slot, with its fence and record
// unchanged, even if the group is full. So Acquire can be repeated. A [*RefusedError] says
// why no slot is granted now; [Group.Watch] reports when to try again. After any other
// error the machine may have a slot: repeat Acquire or call Find.
func (g *Group) Acquire(ctx context.Context, want Record) (*Slot, error) {
	return g.acquire(ctx, want, time.Now(), false)
}

// WouldGrant returns the error with which [Group.Acquire] would refuse want
// now, or nil if it would grant a slot.
func (g *Group) WouldGrant(ctx context.Context, want Record) error {
	want.Group = g.group
	v, err := g.read(ctx, "look for a slot of "+want.ID, g.allHolders())
	if err := cmp.Or(want.Check(), err); err != nil {
		return err
	}
	return v.Rules(g.group).Refuses(v.Holders(), want)
}

func (g *Group) acquire(ctx context.Context, want Record, now time.Time, inTurn bool) (slot *Slot, err error) {
	if err := want.Check(); err != nil {
		return nil, err
	}
	want.Group, want.Phase, want.PhaseSince = g.group, Held, now.UTC()
	err = g.retry(ctx, "acquire for "+want.ID, func(t *try) (done bool, err error) {
		place, ahead := int64(0), []clientv3.Op(nil)
		if inTurn {
			if place, ahead, err = g.place(ctx, want); err != nil {
				return false, err
			}
		}
		v, err := g.view(ctx, g.allHolders(), ahead...)
		if err != nil {
			return false, err
		}
		if r, holds := HolderOf(v.group(g.group).Holders, want.ID); holds {
			slot = &Slot{r, g}
			if place == 0 {
				return true, nil
			}
			return t.commit(ctx, nil, clientv3.OpDelete(g.queueKey(want)))
		}
		if inTurn && place == 0 {
			return true, fmt.Errorf("%s: %w", t.what, ErrNotQueued)
		}
		if refused := g.refuses(v, want, now, inTurn); refused != nil {
			ended, err := g.endDead(ctx, t, v, now)
			if ended || err != nil {
				return false, err // read the group again
			}
			return true, refused
		}
		conditions, ops := g.asDecided(v), g.grants(want)
		if inTurn {
			conditions = append(conditions, clientv3.Compare(clientv3.CreateRevision(g.queueKey(want)), "=", place))
			ops = append(ops, clientv3.OpDelete(g.queueKey(want)))
		}
		done, err = t.commit(ctx, conditions, ops...)
		slot = &Slot{want, g}
		slot.Record.Fence = t.wrote
		return done, err
	})
	if err != nil {
		return nil, err
	}
	return slot, nil
}

// refuses returns why want gets no slot now. In turn, v has the machines ahead in the queue.
func (g *Group) refuses(v *Snapshot, want Record, now time.Time, inTurn bool) error {
	own, rules := v.group(g.group), v.Rules(g.group)
	rules.Standing.Returned = g.witness.look(own, now)
	if !inTurn {
		return rules.Refuses(v.Holders(), want)
	}
	if err := rules.Turn(v.Holders(), own.Queue, want, now); err != nil || !v.more {
		return err
	}
	return refuse(RefusedQueue, "more than %d machines are ahead in the queue", len(own.Queue))
}

// asDecided returns the conditions that the policies and standings of v are
// unchanged, and that no group has granted a slot since v was read. Holders that
// left since then only make room.
func (g *Group) asDecided(v *Snapshot) []clientv3.Cmp {
	return append(slices.Concat(g.Fleet.unchanged(v), g.unchanged(v)),
		clientv3.Compare(clientv3.CreateRevision(g.allHolders()), "<", v.Revision+1).WithPrefix())
}

func (g *Group) grants(want Record) []clientv3.Op {
	return []clientv3.Op{
		putJSON(g.holderKey(want.ID), want),
		g.noteOf(want, Granted, want.TakenBy, want.Reason, want.PhaseSince),
	}
}

// endDead releases one slot of the group whose machine is dead by the group's policy, and
// counts a failed return. If ended is true, it has released the slot, or another client has
// changed the record.
func (g *Group) endDead(ctx context.Context, t *try, v *Snapshot, now time.Time) (ended bool, err error) {
	terms := v.terms(g.group)
	for _, r := range v.group(g.group).Holders {
		if !terms.Policy.isDead(r, now) {
			continue
		}
		conditions := append(g.unchanged(v),
			clientv3.Compare(clientv3.CreateRevision(g.holderKey(r.ID)), "=", r.Fence),
			clientv3.Compare(clientv3.ModRevision(g.holderKey(r.ID)), "<", v.Revision+1))
		if terms.Policy.DeadHolder == ReleaseIfAbsent {
			if agent, err := g.get(ctx, g.agentKey(r.ID)); err != nil {
				return false, err
			} else if agent != nil {
				continue
			}
			conditions = append(conditions, clientv3.Compare(clientv3.CreateRevision(g.agentKey(r.ID)), "=", 0))
		}
		why := fmt.Sprintf("%s did not come back: %s since %s", r.Name(), r.Phase, r.PhaseSince.UTC().Format(time.RFC3339))
		_, err := t.commit(ctx, conditions, clientv3.OpDelete(g.holderKey(r.ID)),
			putJSON(g.standingKey(), terms.Standing.fail(terms.Policy, why, now)),
			g.noteOf(r, Ended, string(terms.Policy.DeadHolder), why, now))
		return true, err
	}
	return false, nil
}
