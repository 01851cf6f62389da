package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/coordd/coordd/locksmith/overview"
	"github.com/coordd/coordd/recipes/input"
)

func judgeMachines(f *facts, found *findings) (State, string) {
	if f.fleet.err != nil {
		return unknown(f.fleet.err)
	}
	fleet := f.fleet.value
	addFindings(fleet, Machines, found)
	if fleet.Machines == 0 {
		return Unused, "no reboot agents"
	}
	return OK, list(count(fleet.Machines, "machine")+" in "+count(fleet.Groups, "group"),
		some(fleet.Down, "down for up to "+Age(f.now.Sub(fleet.DownSince))), some(fleet.Waiting, "waiting for a reboot"), some(fleet.Absent, "not responding"))
}

func judgeRollouts(f *facts, found *findings) (State, string) {
	if f.fleet.err != nil {
		return unknown(f.fleet.err)
	}
	fleet := f.fleet.value
	addFindings(fleet, Rollouts, found)
	if len(fleet.Rollouts) == 0 {
		return Unused, "none is open"
	}
	if len(fleet.Rollouts) == 1 {
		r := fleet.Rollouts[0]
		return OK, fmt.Sprintf("%s (%s): %s", r.ID, r.State, r.Progress)
	}
	inState := map[string]int{}
	for _, r := range fleet.Rollouts {
		inState[r.State]++
	}
	var parts []string
	for _, state := range slices.Sorted(maps.Keys(inState)) {
		parts = append(parts, some(inState[state], state))
	}
	return OK, count(len(fleet.Rollouts), "rollout") + ": " + list(parts...)
}

// addFindings adds the findings of locksmith that belong to an area.
func addFindings(fleet *overview.Overview, area Area, found *findings) {
	for _, finding := range fleet.Findings {
		p := Problem{Subject: finding.Subject, Group: finding.Group, Cause: cmp.Or(finding.Why, "its agent gives no reason")}
		if p.Code, p.Summary = describe(finding); kindOf(p.Code).Area != area {
			continue
		}
		for _, advice := range finding.Advice {
			p.Commands = append(p.Commands, commented(advice.Command, advice.When))
		}
		found.add(p)
	}
}

func describe(f overview.Finding) (code Code, summary string) {
	machine, rollout := "Machine "+f.Subject+" of group "+f.Group, "Rollout "+f.Subject+" of group "+f.Group
	switch f.Kind {
	case overview.MachineFailed:
		return MachineFailed, machine + " has failed."
	case overview.MachineUnhealthy:
		return MachineUnhealthy, machine + " is not healthy."
	case overview.MachineStuck:
		return MachineStuck, machine + " is stuck."
	case overview.MachineMissing:
		return MachineMissing, machine + " is missing."
	case overview.MachineSilent:
		return MachineSilent, machine + " does not respond."
	case overview.SettingsInvalid:
		return SettingsInvalid, machine + " does not reboot, because its settings are invalid."
	case overview.TriggerFails:
		return TriggerFails, machine + " cannot find out whether it needs a reboot."
	case overview.RebootOverdue:
		return RebootOverdue, machine + " has needed a reboot for more than " + input.FormatDuration(overview.OverdueAfter) + "."
	case overview.RebootsPaused:
		if f.Group == "" {
			return RebootsPaused, "No machine of any group reboots."
		}
		return RebootsPaused, "No machine of group " + f.Group + " reboots."
	case overview.RecordDamaged:
		return RecordDamaged, "The key " + f.Subject + " cannot be read."
	case overview.MemberShared:
		return MemberShared, "Several machines claim one member of the store."
	case overview.AgentsOutdated:
		return AgentsOutdated, "Some agents of group " + f.Group + " do not count unhealthy machines as down."
	case overview.RolloutFailed:
		return RolloutFailed, rollout + " has a failed machine."
	case overview.RolloutStuck:
		return RolloutStuck, rollout + " cannot finish without you."
	case overview.RolloutPaused:
		return RolloutPaused, rollout + " is held back by a pause."
	}
	panic(fmt.Sprintf("health: finding of the unknown kind %d", f.Kind))
}
