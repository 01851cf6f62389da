package slots

import (
	"cmp"
	"context"
	"fmt"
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

func (g *Group) acquire(ctx context.Context, want Record, now time.Time, inTurn bool) (*Slot, error) {
	if err := want.Check(); err != nil {
		return nil, err
	}
	want.Group, want.Phase, want.PhaseSince, want.Fence = g.group, Held, now.UTC(), 0
	t := g.begin(ctx, "acquire for "+want.ID)
	for {
		var held *Record
		err := t.change(func() (ops []clientv3.Op, err error) {
			held, ops, err = g.decide(t, want, now, inTurn)
			return ops, err
		})
		if err != nil {
			return nil, err
		}
		if held != nil {
			held.Fence = cmp.Or(held.Fence, t.wrote)
			return &Slot{*held, g}, nil
		}
	}
}

// decide returns the record of the machine's slot, and the writes that grant it if it is new. If the machine
// gets no slot, but a dead holder can be released, decide returns only the writes for that.
func (g *Group) decide(t *operation, want Record, now time.Time, inTurn bool) (held *Record, ops []clientv3.Op, err error) {
	var ahead []clientv3.Op
	if inTurn {
		if ahead, err = g.ahead(t, want); err != nil {
			return nil, nil, err
		}
	}
	v, err := t.view(g.allHolders(), ahead...)
	if err != nil {
		return nil, nil, err
	}
	if ahead != nil { // the machine is in the queue
		ops = append(ops, clientv3.OpDelete(g.queueKey(want)))
	}
	if r, holds := HolderOf(v.group(g.group).Holders, want.ID); holds {
		return &r, ops, nil
	}
	if inTurn && ahead == nil {
		return nil, nil, t.wrap(ErrNotQueued)
	}
	if refused := g.refuses(v, want, now, inTurn); refused != nil {
		ops, err = g.releaseDead(t, v, now)
		if err != nil {
			return nil, nil, err
		}
		if ops == nil || g.dryRun {
			return nil, nil, refused
		}
		return nil, ops, nil
	}
	t.require(g.noGrantSince(v))
	return &want, append(g.grants(want), ops...), nil
}

// refuses returns why want gets no slot now. In turn, v has the machines ahead in the queue.
func (g *Group) refuses(v *Snapshot, want Record, now time.Time, inTurn bool) error {
	own, rules := v.group(g.group), v.Rules(g.group)
	rules.Standing.Returned = g.skew.correct(own, now)
	if !inTurn {
		return rules.Refuses(v.Holders(), want)
	}
	if err := rules.Turn(v.Holders(), own.Queue, want, now); err != nil || !v.more {
		return err
	}
	return refuse(RefusedQueue, "more than %d machines are ahead in the queue", len(own.Queue))
}

// noGrantSince is the condition that no group has granted a slot since v was read. Holders that
// left since then only free slots.
func (g *Group) noGrantSince(v *Snapshot) clientv3.Cmp {
	return clientv3.Compare(clientv3.CreateRevision(g.allHolders()), "<", v.Revision+1).WithPrefix()
}

func (g *Group) grants(want Record) []clientv3.Op {
	return []clientv3.Op{
		putJSON(g.holderKey(want.ID), want),
		g.putRecordEvent(want, Granted, want.TakenBy, want.Reason, want.PhaseSince),
	}
}

// releaseDead returns the writes that release one slot of the group whose machine is dead by the group's
// policy, and that count a failed return. It returns nil if there is no such slot.
func (g *Group) releaseDead(t *operation, v *Snapshot, now time.Time) ([]clientv3.Op, error) {
	terms := v.terms(g.group)
	for _, r := range v.group(g.group).Holders {
		if !terms.Policy.isDead(r, now) {
			continue
		}
		if terms.Policy.DeadHolder == ReleaseIfAbsent {
			// Another operation reads it, because a transaction cannot have a condition on every agent.
			agent, err := g.begin(t.ctx, t.what).get(g.agentKey(r.ID))
			if err != nil {
				return nil, err
			}
			if agent != nil {
				continue
			}
			t.require(clientv3.Compare(clientv3.CreateRevision(g.agentKey(r.ID)), "=", 0))
		}
		t.require(clientv3.Compare(clientv3.ModRevision(g.holderKey(r.ID)), "=", r.modified))
		why := fmt.Sprintf("%s did not come back: %s since %s", r.Name(), r.Phase, r.PhaseSince.UTC().Format(time.RFC3339))
		return []clientv3.Op{
			clientv3.OpDelete(g.holderKey(r.ID)),
			putJSON(g.standingKey(), terms.Standing.fail(terms.Policy, why, now)),
			g.putRecordEvent(r, Ended, string(terms.Policy.DeadHolder), why, now),
		}, nil
	}
	return nil, nil
}
