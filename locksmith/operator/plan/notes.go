package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// This file has the notes and warnings above the table of a plan. They tell of what no line of the table would show, such as
// the pause of a group without machines, or a setting that many agents share.

// Notes returns whole sentences about the restarts in other groups.
func (p *Plan) Notes() []string { return slices.Concat(p.PausedUnitNotes(), p.OtherRestartNotes()) }

// Warnings returns what may be set up wrongly in the group.
func (p *Plan) Warnings() []string {
	return slices.Concat(OutdatedWarnings(p.Outdated), p.SettingsWarnings, p.QuorumWarnings, p.CanaryWarnings, p.SharedMembers.Warnings())
}

// UnlistedHolds returns the holds that no machine of the plan shows, such as those of FleetLock clients.
func (p *Plan) UnlistedHolds() []slots.MachineHold {
	return slices.DeleteFunc(slices.Clone(p.Schedule.Holds), func(h slots.MachineHold) bool {
		return slices.ContainsFunc(p.Machines, func(m Machine) bool { return m.ID == h.ID })
	})
}

// OutdatedWarnings returns one warning that tells the operator to upgrade the named agents, or none if there are no names. The names
// come from [slots.GroupView.OutdatedAgents]. The e50cfaa0 in the text is the commit of the release to upgrade to.
func OutdatedWarnings(names []string) []string {
	if len(names) == 0 {
		return nil
	}
	return []string{"these agents are too old to obey all rules, so upgrade them to e50cfaa0 first: " + line.Few(names, ", ", maxNamesShown)}
}

// AgentWarnings returns each warning of some agents once, with the names of the machines that have it.
func AgentWarnings(agents []slots.Status, warningsOf func(*slots.Status) []string) (warnings []string) {
	const maxNames = 10
	names := map[string][]string{} // by warning
	for i := range agents {
		a := &agents[i]
		for _, warning := range warningsOf(a) {
			names[warning] = append(names[warning], cmp.Or(a.Hostname, a.ID))
		}
	}
	for _, warning := range slices.Sorted(maps.Keys(names)) {
		slices.Sort(names[warning])
		warnings = append(warnings, "on "+line.Few(names[warning], ", ", maxNames)+", "+warning)
	}
	return warnings
}

// quorumWarnings returns a warning if the agent's settings turn off the protection of the store's quorum.
func quorumWarnings(a *slots.Status) []string {
	if slices.Contains(a.Notes, rules.QuorumIsOff) {
		return []string{rules.QuorumIsOff}
	}
	return nil
}

// pausedUnits returns the pauses of the groups in which the restarts of units take their slots, other than the group except. No
// machine belongs to such a group, so the plans of the machines' groups would otherwise not show these pauses.
func pausedUnits(s *slots.Snapshot, except string) map[string]*slots.Pause {
	pauses := map[string]*slots.Pause{}
	for name, g := range s.Groups {
		if unitname.IsGroup(name) && g.Standing.Pause != nil {
			pauses[name] = g.Standing.Pause
		}
	}

	delete(pauses, except)
	if len(pauses) == 0 {
		return nil // as in a plan that was decoded
	}
	return pauses
}

// restartsWithoutAgent returns the slots with which machines that have no agent, and so no group (Home), restart a unit. It leaves
// out the slots of the group except, whose plan lists them anyway. Only the plan of the unit's own group has a line for such a
// machine, and an operator may not know the name of that group.
func restartsWithoutAgent(down []*slots.Obstacle, except string) (restarts []slots.Record) {
	for _, o := range down {
		if o.Slot == nil || o.Group == except {
			continue
		}
		if o.Slot.TakenBy == slots.TakenByRestart && o.Slot.Home == "" {
			restarts = append(restarts, *o.Slot)
		}
	}
	return restarts
}

// PausedUnitNotes returns a note for each group of PausedUnits.
func (p *Plan) PausedUnitNotes() (notes []string) {
	const note = "Restarts in group %s are PAUSED by %s. To end that, run: locksmithctl --group %s resume"
	for _, group := range slices.Sorted(maps.Keys(p.PausedUnits)) {
		notes = append(notes, fmt.Sprintf(note, group, p.PausedUnits[group].By, input.ShellWord(group)))
	}
	return notes
}

// OtherRestartNotes returns a note for each slot of OtherRestarts.
func (p *Plan) OtherRestartNotes() (notes []string) {
	for _, r := range p.OtherRestarts {
		progress := r.Note
		if r.Failed != "" {
			progress = "it has failed: " + r.Failed
		}

		note := fmt.Sprintf("%s holds a slot of group %s for the %s", r.Name(), r.Group, cmp.Or(r.Reason, "restart"))
		if progress != "" {
			note += " (" + progress + ")"
		}
		notes = append(notes, note+". See: locksmithctl --group "+input.ShellWord(r.Group)+" plan")
	}
	return notes
}

// SharedMembers maps a member of the store to the names of the machines whose agents say that they run it, if there are several. That
// may be a mistake: a machine that has copied another's setting machine.store_member does not protect its own member. But it can be
// right, as for a virtual machine and its host, so it causes a warning and stops no reboot.
type SharedMembers map[string][]string

// Warnings returns one sentence for each member.
func (shared SharedMembers) Warnings() (warnings []string) {
	for _, member := range slices.Sorted(maps.Keys(shared)) {
		warnings = append(warnings, line.Few(shared[member], ", ", maxNamesShown)+" all name member "+member+
			" of the store as their own: with a wrong machine.store_member, a reboot can cost the quorum")
	}
	return warnings
}

// SharedMembersOf finds the members that several machines name. It looks at all groups, because they depend on one quorum. It leaves
// out a member if an operator has confirmed each of its machines with a claim, which is a record that the machine runs it.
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
