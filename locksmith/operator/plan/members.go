package plan

import (
	"cmp"
	"maps"
	"slices"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// SharedMembers has the members of the store that the agents of several machines name as their own, with those machines. A
// machine that has copied another's machine.store_member does not protect its own member. But sharing can be right, as for a
// virtual machine and its host, so it stops no reboot.
type SharedMembers map[string][]string

// Warnings returns one sentence for each member.
func (shared SharedMembers) Warnings() (warnings []string) {
	const maxNames = 5
	for _, member := range slices.Sorted(maps.Keys(shared)) {
		warnings = append(warnings, line.Few(shared[member], ", ", maxNames)+" all name member "+member+
			" of the store as their own: with a wrong machine.store_member, a reboot can cost the quorum")
	}
	return warnings
}

// SharedMembersOf looks at all groups, because they depend on one quorum. It leaves out a member if the claims show that an
// operator has declared each of its machines.
func SharedMembersOf(s *slots.Snapshot, claims ...slots.MemberClaim) SharedMembers {
	machines := SharedMembers{}
	hasUndeclared := map[string]bool{}
	for _, g := range s.Groups {
		for _, a := range g.Agents {
			if a.Member == "" {
				continue
			}
			machines[a.Member] = append(machines[a.Member], cmp.Or(a.Hostname, a.ID))

			declares := func(c slots.MemberClaim) bool {
				return c.Source == slots.ClaimOperator && c.Member == a.Member && c.Machine == a.ID
			}
			if !slices.ContainsFunc(claims, declares) {
				hasUndeclared[a.Member] = true
			}
		}
	}
	for member, names := range machines {
		slices.Sort(names)
		machines[member] = slices.Compact(names)
	}
	maps.DeleteFunc(machines, func(member string, names []string) bool { return len(names) == 1 || !hasUndeclared[member] })
	if len(machines) == 0 {
		return nil // as in a plan that was decoded
	}
	return machines
}
