package slots

import (
	"cmp"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/store/continuity"
	"github.com/coordd/coordd/recipes/human"
)

// afterGap is the time within which each agent reports again, or loses its status. A machine may be unable to report a failure
// while the store is unreachable or full, and a restore brings back old reports. An agent whose report of a failure does not fit
// into the store deletes its status, so that its machine counts as down.
const afterGap = statusTTL + 10*time.Second

// Continuity returns what the requests of g have shown about outages of the store. It is for the programs of this module.
func (g *Group) Continuity() *continuity.Tracker { return g.continuity }

// refusesAfterGap returns a refusal if the limits depend on statuses that may be stale.
func (d *decision) refusesAfterGap(t *operation, v *Snapshot) (refused, err error) {
	home := groupOf(t.client, t.prefix, cmp.Or(d.want.Home, d.want.Group))
	if !v.terms(home.group).Policy.CountsMissing() || time.Since(d.group.continuity.GapEnd()).Abs() >= afterGap {
		return nil, nil
	}

	// A group without agents, such as one of FleetLock clients, has no statuses to wait for.
	listed, err := t.list(clientv3.OpGet(home.keysOf(entries), clientv3.WithPrefix(), clientv3.WithCountOnly()))
	if err != nil || listed.Count == 0 {
		return nil, err
	}
	return refuse(RefusedQueue, "the store was away, full or restored, so the other machines get %v to report their health",
		human.Duration(afterGap)), nil
}
