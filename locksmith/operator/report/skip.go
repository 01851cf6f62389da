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

// This file tells an operator how a rollout continues past a target with a problem: by a retry, or without the machine. A skip
// only takes the machine out of the rollout. If the rules of the slots would still make others wait for it, the advice is one command that
// ends that wait too.

// adviseOnTargets adds to the problem of each target the commands that let the rollout continue: with the machine, or without it.
func (j *judge) adviseOnTargets() {
	if len(j.Problems) == 0 {
		return
	}
	isAwaited, entries := j.awaitedAfterSkip(), j.view.Entries(j.fleet)
	stored := machine.Index[*rollout.Machine]{}
	for i := range j.view.Targets {
		stored.Set(j.view.Targets[i].Identity(), &j.view.Targets[i])
	}

	for i := range j.Problems {
		p := &j.Problems[i]
		m := j.pending.Get(p.Identity())
		if m == nil {
			continue
		}

		switch {
		case m.State == rollout.Failed:
			p.Advice = append(p.Advice, Advice{"to try again", j.command("retry", m)})
		// The usual advice is to forget a missing machine, which does not always help the rollout. It is added below if it does.
		case p.Kind == KindMissing:
			p.Advice = nil
		}

		const without = "to continue without it"
		seen := cmp.Or(j.planned.Get(m.Identity()), &plan.Machine{})
		needsMore := isAwaited.Get(m.Identity()) || seen.IsLostOrFailed() // than a skip, if it has a slot
		giveUp := Advice{"to give up on it, and risk the next one", slots.GiveUpCommand(j.Group, m.Name)}
		switch {
		case p.Reasons.Has(reason.Standby) && m.State == rollout.Failed: // a skip would leave the bad version on the standbys
			p.Advice = append(p.Advice, Advice{"to cancel the rollout", slots.Locksmithctl("rollout cancel", j.ID)})
		case seen.Holder != nil && needsMore:
			p.Advice = append(p.Advice, Advice{"to skip; slot stays", j.command("skip", m)}, giveUp)
		case seen.Holder != nil:
			p.Advice = append(p.Advice, Advice{"to skip; slot stays", j.command("skip", m)})
		case seen.IsDownForHealth():
			p.Advice = append(p.Advice, giveUp)
		case !isAwaited.Get(m.Identity()):
			p.Advice = append(p.Advice, Advice{without, j.command("skip", m)})
		case j.view.WhyKept(stored.Get(m.Identity()), entries, j.Now) == "":
			p.Advice = append(p.Advice, Advice{without, seen.ForgetCommand(j.Group)})
		default:
			p.Advice = append(p.Advice, giveUp)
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
