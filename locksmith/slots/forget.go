package slots

import (
	"cmp"
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// A machine that was retired looks like one that has crashed, so it counts as down and others wait for it. Forgetting the machine
// ends that wait. An operator can do that, and so can the monitor if the group's policy allows it or the machine is ephemeral.

// Withdrawal returns the part of a transaction that takes an absent machine out of its rollouts: some writes, and the conditions for
// them. Package rollout, which is built on this one, implements it. A nil Withdrawal leaves the rollouts as they are.
type Withdrawal func(ctx context.Context, m *Machine, now time.Time) ([]clientv3.Cmp, []clientv3.Op, error)

// Forget removes a machine of [Snapshot.Absent] from the list, and withdraws it from its rollouts. Its agent lists it again if it
// returns. An unhealthy machine stays listed, but nobody waits for it until it has recovered. Forget returns [ErrNotMissing] for any
// other machine that is alive, for one that holds a slot, and if the entry has changed since m was read.
func (g *Group) Forget(ctx context.Context, m Machine, withdraw Withdrawal, by, reason string, now time.Time) error {
	t := g.begin(ctx, "forget "+m.Name())
	t.class = releaseWrite

	return t.changeAndTrim(func() ([]clientv3.Op, error) {
		k, err := g.readMachine(t, &m)
		if err != nil {
			return nil, err
		}
		if t.ambiguous != nil && k.entry.modified == 0 { // the entry is gone, so an earlier commit that got no answer has taken place
			return nil, nil
		}

		status, lease := k.statusAndLease(&m)
		if isUnhealthy := status != nil && status.isUnhealthy(); isUnhealthy && !k.holds(&m) {
			ops, err := g.noteForgotten(t, &m, by, reason, now)
			return append(ops, g.forgetsUnhealthy(&k, status, lease)...), err
		}

		if why := k.whyNotForget(&m); why != "" {
			return nil, t.wrap(fmt.Errorf("%w: %s", ErrNotMissing, why))
		}
		return g.forgets(t, &m, withdraw, by, reason, now)
	})
}

// forgetsUnhealthy returns the writes after which nobody waits for an unhealthy machine. They set Forgotten in its status and in
// its entry, and update its presence key, all under the lease that the status has. The entry keeps the flag through a restart of
// the agent, and each later report copies it to the status.
func (g *Group) forgetsUnhealthy(k *machineKeys, s *Status, lease clientv3.LeaseID) []clientv3.Op {
	entry := k.entry.after(s)
	entry.Forgotten = true
	s.Forgotten = true
	return append(g.putStatus(k, lease, s), g.putPresence(s, lease), putJSON(g.entryKey(&entry), entry))
}

// whyNotForget returns why m cannot be removed from the list, given its current keys, or "" if it can.
func (k *machineKeys) whyNotForget(m *Machine) string {
	switch {
	case k.status(m) != nil:
		return "its agent is alive"
	case k.holds(m):
		return "it holds a slot"
	case k.entry.modified == 0 || k.entry.modified != m.modified:
		return "its entry has changed"
	}
	return ""
}

// forgets returns the writes that remove a machine from the list and from its rollouts.
func (g *Group) forgets(t *operation, m *Machine, withdraw Withdrawal, by, reason string, now time.Time) ([]clientv3.Op, error) {
	ops, err := g.noteForgotten(t, m, by, reason, now)
	if err != nil {
		return nil, err
	}
	ops = append(ops, clientv3.OpDelete(g.entryKey(m)), clientv3.OpDelete(g.markKey(m)))
	if withdraw == nil {
		return ops, nil
	}

	// The standing has been read, and each forget writes it. So two canaries cannot both be withdrawn because the other remains.
	conditions, writes, err := withdraw(t.ctx, m, now)
	for _, condition := range conditions {
		t.require(condition)
	}
	return append(ops, writes...), err
}

// noteForgotten returns the write of the event for the history. It also writes the standing again, unchanged: waiting machines
// watch that key, and so ask again for their slots.
func (g *Group) noteForgotten(t *operation, m *Machine, by, reason string, now time.Time) ([]clientv3.Op, error) {
	standing, err := t.get(g.standingKey())
	return []clientv3.Op{
		g.putEvent(Event{Time: now, Kind: Forgotten, ID: m.ID, Hostname: m.Hostname, BootID: m.BootID, By: by, Reason: reason}),
		clientv3.OpPut(g.standingKey(), cmp.Or(string(standing.GetValue()), "{}")),
	}, err
}
