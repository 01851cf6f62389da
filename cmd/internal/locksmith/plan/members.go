package plan

import (
	"cmp"
	"maps"
	"slices"

	"github.com/coordd/coordd/locksmith/slots"
)

// sharedMembers returns [Plan.SharedMembers]. It looks at all groups, because they depend on one quorum. A machine that has
// copied another's machine.store_member does not protect its own member.
func sharedMembers(s *slots.Snapshot) map[string][]string {
	machines := map[string][]string{}
	for _, g := range s.Groups {
		for _, a := range g.Agents {
			if a.Member != "" {
				machines[a.Member] = append(machines[a.Member], cmp.Or(a.Hostname, a.ID))
			}
		}
	}
	for member, names := range machines {
		slices.Sort(names)
		machines[member] = slices.Compact(names)
	}
	maps.DeleteFunc(machines, func(_ string, names []string) bool { return len(names) == 1 })
	if len(machines) == 0 {
		return nil // as in a plan that was decoded
	}
	return machines
}
