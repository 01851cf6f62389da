package maintenance

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/coordd/coordd/coordd/internal/cluster/autopilot"
	"github.com/coordd/coordd/proto/coordv1"
)

// The leader counts who is silent, and every member keeps the newest count that it has seen. So the next leader continues,
// even if it has just started. The count is in no log: when all members restart at once, it begins at zero.

// Contacts returns the newest count that this member knows, or nil.
func (v *Voters) Contacts() *coordv1.Contacts { return v.counted.Load() }

// recall keeps the newest count of any member.
func (v *Voters) recall(view *coordv1.ObserveMembersResponse) {
	for _, m := range view.GetMembers() {
		remote, local := m.GetState().GetContacts(), v.Contacts()
		if cmp.Or(cmp.Compare(remote.GetTerm(), local.GetTerm()), cmp.Compare(remote.GetChecks(), local.GetChecks())) > 0 {
			v.counted.Store(remote)
		}
	}
}

// takeOver continues the count of the earlier leaders, at the first check of a term. The leader itself begins at zero:
// package autopilot waits until it has led for some time.
func (v *Voters) takeOver(view *coordv1.ObserveMembersResponse, term uint64) {
	if local := v.Contacts(); local != nil && local.GetTerm() == term {
		return
	}
	v.recall(view)
	counts := map[uint64]autopilot.Contact{}
	for _, c := range v.Contacts().GetMachines() {
		counts[c.GetId()] = autopilot.Contact{
			Downtime:    time.Duration(c.GetSilentMillis()) * time.Millisecond,
			StableFor:   time.Duration(c.GetSteadyMillis()) * time.Millisecond,
			Unreachable: c.GetUnreachable(),
		}
	}
	delete(counts, v.Node.Status().ID)
	v.contacts = autopilot.Contacts{Interval: votersInterval}
	v.contacts.Continue(v.Now(), counts)
}

// publishContacts makes the count of this leader the newest one.
func (v *Voters) publishContacts(term uint64) {
	counted := &coordv1.Contacts{Term: term, Checks: v.Contacts().GetChecks() + 1}
	all := v.contacts.All()
	for _, id := range slices.Sorted(maps.Keys(all)) {
		c := all[id]
		counted.Machines = append(counted.Machines, &coordv1.Contact{
			Id: id, SilentMillis: c.Downtime.Milliseconds(), SteadyMillis: c.StableFor.Milliseconds(), Unreachable: c.Unreachable,
		})
	}
	v.counted.Store(counted)
}
