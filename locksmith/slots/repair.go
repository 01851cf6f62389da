package slots

import (
	"context"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// IsRepair reports whether want is a restart on a machine that is down already, with a slot: it is back from a reboot, verifies
// its health, has failed, or runs an update whose packages restart their services. Such a restart takes no further machine out of
// service. So it obeys only the terms of its unit's group, and the rule for members of the store.
func (g *Group) IsRepair(ctx context.Context, want Record) (bool, error) {
	all, err := g.AllHolders(ctx)
	if err != nil {
		return false, err
	}
	want.Group = g.group
	return newDownCounts(all).isRepair(&want), nil
}

func (c *downCounts) isRepair(want *Record) bool {
	return want.isRestart() && slices.ContainsFunc(c.slots[want.ID], func(h *Record) bool {
		return h.isSameMachine(want) && (h.isReturning() || h.Failed != "" || h.Phase == Updating)
	})
}

// isReturning reports whether the holder only waits for its health checks.
func (r *Record) isReturning() bool { return r.Phase == Back || r.Phase == Verifying }

// isGoingDown reports whether the holder of a slot for a reboot is on its way there. One that has failed is only after [Slot.Redo].
func (r *Record) isGoingDown() bool {
	return !r.isReturning() && r.Phase != Updating && (r.Failed == "" || r.StayedUp)
}

// applyingTo returns the rules that want obeys: for a repair, those without the terms of the cluster and of its machine's group.
func (r *Rules) applyingTo(down *downCounts, want *Record) *Rules {
	if !down.isRepair(want) {
		return r
	}
	repair, unlimited := *r, MaxSlots
	repair.Cluster, repair.ClusterStanding = Policy{}, Standing{}
	repair.homes = map[string]*GroupView{want.Home: {Terms: Terms{Policy: Policy{Max: &unlimited}}}}
	return &repair
}

// requireOwnSlots makes the next commit fail if another slot of want's machine has changed since v was read: a repair relies on it.
func (t *operation) requireOwnSlots(v *Snapshot, want *Record) {
	for _, h := range v.Holders() {
		if want.isRestart() && h.mayShareHost(want) {
			t.require(clientv3.Compare(clientv3.ModRevision(groupOf(t.client, t.prefix, h.Group).holderKey(h.ID)), "=", h.modified))
		}
	}
}
