package slots

import clientv3 "go.etcd.io/etcd/client/v3"

// MachineReads are reads of the keys that concern a machine without a slot. Reboots of other machines do not change them.
// So an agent can ask cheaply whether it must read anything again.
type MachineReads struct {
	Client *clientv3.Client // of the group

	Slot   []clientv3.Op // its slot in the group, and the stand-ins for the slots of its restarts
	Terms  []clientv3.Op // the limits, the soak time, Policy.RolloutsOnly and the schedule
	Status []clientv3.Op // what [Group.Report] compares

	Schedule clientv3.Op // the part of Terms with windows and holds
}

// ReadsOf returns the reads for one machine.
func (g *Group) ReadsOf(id, hostname string) MachineReads {
	gets := func(keys ...string) (reads []clientv3.Op) {
		for _, key := range keys {
			reads = append(reads, clientv3.OpGet(key))
		}
		return reads
	}
	m := &Machine{Group: g.group, ID: id, Hostname: hostname}
	return MachineReads{
		Client:   g.client,
		Schedule: clientv3.OpGet(g.scheduleKey()),
		Slot:     append(gets(g.holderKey(id)), clientv3.OpGet(g.holderKey(id+" "), clientv3.WithPrefix())),
		Terms:    gets(g.policyKey(), g.scheduleKey()), // each change of a part of the policy writes its main key too
		Status:   gets(g.agentKey(id), g.cloneKey(id, hostname), g.markKey(m), g.entryKey(m)),
	}
}
