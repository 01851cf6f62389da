package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/coordd/coordd/locksmith/overview"
	"github.com/coordd/coordd/recipes/human"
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
		some(fleet.Down, "down for up to "+human.Age(f.now.Sub(fleet.DownSince))), some(fleet.Waiting, "waiting for a turn"), some(fleet.Absent, "not responding"))
}

func judgeRollouts(f *facts, found *findings) (State, string) {
	if f.fleet.err != nil {
		return unknown(f.fleet.err)
	}
	fleet := f.fleet.value
	addFindings(fleet, Rollouts, found)
	if len(fleet.Rollouts) == 0 {
		return Unused, "no rollout in progress"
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
		p := Problem{
			Code: Code(finding.Code), Subject: finding.Subject, Group: finding.Group, root: finding.Root,
			Summary: summaryOf(finding), Cause: cmp.Or(finding.Why, "its agent gives no reason"),
		}
		if kindOf(p.Code).Area != area {
			continue
		}
		for _, advice := range finding.Advice {
			p.Commands = append(p.Commands, commented(advice.Command, advice.When))
		}
		if finding.Member != "" {
			found.shareRoot(finding.Member, finding.Root)
		}
		found.add(p)
	}
}

// shareRoot gives a member that is down the root of its machine, whose agent does not respond either.
func (f *findings) shareRoot(member, root string) {
	for i, p := range f.problems {
		if p.Code == MemberDown && p.Subject == member {
			f.problems[i].root = root
		}
	}
}

func summaryOf(f overview.Finding) string {
	machine := "Machine " + f.Subject + " of group " + f.Group
	rollout := "Rollout " + f.Subject + " of group " + f.Group
	switch Code(f.Code) {
	case MachineFailed:
		return machine + " has failed."
	case MachineUnhealthy:
		return machine + " is not healthy."
	case MachineStuck:
		return machine + " is stuck."
	case MachineMissing:
		return machine + " is missing."
	case MachineSilent:
		return machine + " does not respond."
	case SettingsInvalid:
		return machine + " does not reboot, because its settings are invalid."
	case TriggerFails:
		return machine + " cannot find out whether it needs a reboot."
	case RebootOverdue:
		return machine + " has needed a reboot for more than " + human.Duration(overview.OverdueAfter) + "."
	case RebootsPaused:
		if f.Group == "" {
			return "No machine of any group reboots."
		}
		return "No machine of group " + f.Group + " reboots."
	case RecordDamaged:
		return "The key " + f.Subject + " cannot be read."
	case MemberShared:
		return "Several machines claim one member of the store."
	case AgentsOutdated:
		return "Some agents of group " + f.Group + " do not count unhealthy machines as down."
	case RolloutFailed:
		return rollout + " cannot finish, because a machine has failed."
	case RolloutStuck:
		return rollout + " cannot finish without you."
	case RolloutPaused:
		return rollout + " is held back by a pause."
	}
	panic("health: no summary for the code " + f.Code)
}
