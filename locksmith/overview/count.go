package overview

import "github.com/coordd/coordd/locksmith/operator/plan"

// This file counts the machines of a fleet for the summary of the status.

// census counts each machine once, although a machine that restarts a unit is also in the plan of the unit's group.
type census map[machineKey]activity

// machineKey identifies a machine. The group is that of its agent, or "" for a machine that only restarts units.
type machineKey struct{ group, id, hostname string }

// activity is what a machine is counted as. If the plans differ, the highest one counts.
type activity int

const (
	idle activity = iota
	waiting
	absent
	down
)

// add notes the machines of a plan.
func (c census) add(p *plan.Plan) {
	for i := range p.Machines {
		m := &p.Machines[i]
		if m.IsGuestOf(p.Group) && m.Holder.IsDefaultLock() { // the plan of its own group has it too
			continue
		}

		key := machineKey{p.Group, m.ID, m.Hostname}
		if m.Request != nil && m.Request.RestartedUnit() != "" {
			key.group = m.Request.Home
		}
		c[key] = max(c[key], activityOf(m))
	}
}

func activityOf(m *plan.Machine) activity {
	switch {
	case m.Holder != nil:
		return down
	case m.IsAbsent():
		return absent
	case m.Wanted != "":
		return waiting
	}
	return idle
}

// sumUp sets the numbers of machines and groups.
func (c census) sumUp(o *Overview) {
	groups := map[string]bool{}
	counts := map[activity]int{}
	for key, activity := range c {
		groups[key.group] = true
		counts[activity]++
	}
	o.Groups, o.Machines = len(groups), len(c)
	o.Down, o.Waiting, o.Absent = counts[down], counts[waiting], counts[absent]
}
