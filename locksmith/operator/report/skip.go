package report

import (
	"cmp"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// This file tells an operator how a rollout continues past a target with a problem: by a retry or a skip. A skip only takes the
// machine out of the rollout, so the rules of the slots may still make the others wait for it.

// adviseOnTargets adds to the problem of each target the commands that let the rollout continue: retry, skip and, if the others would
// still wait for the machine, forget, which makes the rules ignore it.
func (j *judge) adviseOnTargets() {
	mustForget := j.awaitedAfterSkip()
	for i := range j.Problems {
		p := &j.Problems[i]
		m := j.pending.Get(p.Identity())
		if m == nil {
			continue
		}

		skip := Advice{"to continue without it", j.command("skip", m)}
		switch {
		case m.State == rollout.Failed:
			p.Advice = append(p.Advice, Advice{"to try again", j.command("retry", m)})
			if p.Reasons.Has(reason.Standby) { // a skip would leave the bad version on the standbys
				skip = Advice{"to cancel the rollout", slots.Locksmithctl("rollout cancel", j.ID)}
			}
		// The usual advice is to forget a missing machine, which does not always help the rollout. It is added below if it does.
		case p.Kind == KindMissing:
			p.Advice = nil
		}

		seen := cmp.Or(j.planned.Get(m.Identity()), &plan.Machine{})
		if mustForget.Get(m.Identity()) {
			p.Advice = append(p.Advice, Advice{"to continue, first", seen.ForgetCommand(j.Group)})
			skip.When = "and then also"
		}
		if seen.Holder != nil {
			skip.When = "to skip; slot stays"
		}
		p.Advice = append(p.Advice, skip)
		if seen.IsDownForHealth() {
			p.Advice = append(p.Advice, Advice{"then, to not count it", seen.ForgetCommand(j.Group)})
		}
	}
}

// awaitedAfterSkip returns the targets with a problem whose agents do not respond, and that others would wait for even after
// a skip and an unlock. It applies both to a copy of the snapshot, and asks the rules.
func (j *judge) awaitedAfterSkip() machine.Index[bool] {
	isLost := machine.Index[bool]{}
	for _, p := range j.Problems {
		m, seen := j.pending.Get(p.Identity()), j.planned.Get(p.Identity())
		if m == nil || seen == nil {
			continue
		}
		isRebooting := j.Unit == "" && m.State == rollout.Down // the status may outlast the agent by a minute
		if seen.State == "" || isRebooting {
			isLost.Set(m.Identity(), true)
		}
	}
	if len(isLost) == 0 {
		return nil
	}

	// Build the fleet as it would be without the slots and the agents of the lost machines.
	after := *j.fleet
	after.Groups = map[string]*slots.GroupView{}
	for name, g := range j.fleet.Groups {
		rest := *g
		rest.Holders = slices.DeleteFunc(slices.Clone(g.Holders), func(r slots.Record) bool { return isLost.Get(r.Identity()) })
		rest.Agents = slices.DeleteFunc(slices.Clone(g.Agents), func(a slots.Status) bool { return isLost.Get(a.Identity()) })
		after.Groups[name] = &rest
	}

	awaited := machine.Index[bool]{}
	onlyLost := after.Facts(j.scenario.Group).Without(func(o *slots.Obstacle) bool { return !isLost.Get(o.Identity()) })
	for _, o := range j.inTheWay(onlyLost) {
		awaited.Set(o.Identity(), o.IsAbsent())
	}
	return awaited
}

// command returns a command about a machine of the rollout.
func (j *judge) command(verb string, m *Machine) string {
	if j.ID == "" { // a dry run
		return slots.Locksmithctl("--group "+input.ShellWord(j.Group)+" rollout "+verb, m.Name)
	}
	return slots.Locksmithctl("rollout "+verb+" --id "+j.ID, m.Name)
}
