package slots

import (
	"context"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/store/mirror"
)

// This file has what an agent without a slot needs to poll the store.

// MachineReads are reads of the keys that concern a machine without a slot. Reboots of other machines do not change them.
// So an agent can ask cheaply whether it must read anything again.
type MachineReads struct {
	Slot   []clientv3.Op // its slot in the group
	Terms  []clientv3.Op // the policy and the schedule
	Status []clientv3.Op // what [Group.Report] compares: its status (a clone's has another key), its mark and its entry
}

// ReadsOf returns the reads for one machine.
func (g *Group) ReadsOf(id, hostname string) MachineReads {
	get, m := clientv3.OpGet, &Machine{Group: g.group, ID: id, Hostname: hostname}
	return MachineReads{
		Slot:   []clientv3.Op{get(g.holderKey(id))},
		Terms:  []clientv3.Op{get(g.policyKey()), get(g.scheduleKey())}, // each change of a part of the policy writes its main key too
		Status: []clientv3.Op{get(g.agentKey(id)), get(g.cloneKey(id, hostname)), get(g.markKey(m)), get(g.entryKey(m))},
	}
}

// Poll executes reads at one revision, linearizably. [Group.Continuity] observes the answer.
func (g *Group) Poll(ctx context.Context, reads ...clientv3.Op) (*clientv3.TxnResponse, error) {
	return g.begin(ctx, "poll").fetch(reads...)
}

// MirrorSchedule returns a local copy of the group's schedule key, which a watch keeps up to date. Its revision changes with the
// windows and holds of the group. The caller stops it.
func (g *Group) MirrorSchedule() *mirror.Mirror {
	return mirror.New(mirror.Config{Store: g.client, Read: g.Poll, Keys: clientv3.OpGet(g.scheduleKey()), MaxAge: mirror.StandbyMaxAge})
}
