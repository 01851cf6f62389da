package report

import (
	"cmp"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// A rollout can be held up from outside: by a pause, by a machine of another group that fills the cluster's limit, or by a canary
// that it does not include. The verdicts of the rules name those causes. This file says which of them are problems.
// j.pending has the pending targets, and j.planned the entries in the plan of the rollout's group, which the code calls seen.

// diagnoseObstacle returns the problem of a machine that targets may wait for, or nil if it gets out of the way by itself.
func (j *judge) diagnoseObstacle(o *slots.Obstacle) *Problem {
	if o.Slot != nil {
		return j.diagnoseSlot(o.Slot)
	}
	if o.Cause == slots.Missing {
		missing := &plan.Machine{ID: o.ID, Hostname: o.Hostname, Standing: plan.Missing, Since: o.Since, Forget: o.ForgetCommand()}
		missing.Blockade = j.blockadeOf(o)
		return diagnoseMissing(o.Group, missing)
	}

	seen := j.planned.Get(o.Identity())
	switch {
	case seen == nil, o.Group != j.Group: // the report reads only the plan of its own group
		return nil
	case seen.Holder != nil:
		return j.diagnoseSlot(seen.Holder)
	case seen.IsDownForHealth():
		return j.diagnoseCountedAsDown(seen)
	case j.pending.Get(o.Identity()) != nil: // the scenario has it as a target
		return nil
	}
	return cmp.Or(j.diagnoseCanary(seen), j.diagnoseBinding(seen))
}

// blockadeOf returns the blockade of its own group in which a missing machine takes part.
func (j *judge) blockadeOf(o *slots.Obstacle) slots.Blockade {
	if _, isKnown := j.blockades[o.Group]; !isKnown {
		j.blockades[o.Group] = j.fleet.Blockades(o.Group, j.fleet.Down())
	}
	return j.blockades[o.Group].Get(o.Identity())
}

// diagnoseCountedAsDown is diagnoseObstacle for an unhealthy machine that has no slot, but counts against the limit of machines that
// may be down.
func (j *judge) diagnoseCountedAsDown(seen *plan.Machine) *Problem {
	m := j.pending.Get(seen.Identity())
	failedInRollout := m != nil && m.State == rollout.Failed
	goesFirst := m != nil && m.Stage == j.stage && !m.Stuck

	switch {
	case isRecovering(seen):
		return nil
	case goesFirst && !failedInRollout: // the rollout may repair it
		return nil
	case !seen.Failed && !failedInRollout:
		return diagnoseHealth(j.Group, seen, j.stuckAfter, j.Now)
	}

	p := newProblem(MachineUnhealthy, KindStuck, seen.Identity(), unhealthyAdvice(j.Group, seen)...)
	p.Since = seen.Since
	p.Because(reason.Unhealthy, unhealthyEffect(seen), seen.Reasons...)
	return p
}

// diagnoseCanary is diagnoseObstacle for an outsider that only later stages wait for.
func (j *judge) diagnoseCanary(m *plan.Machine) *Problem {
	limit := m.Since.Add(j.stuckAfter)
	staysFailed := m.Failed && !isRecovering(m)
	switch {
	case m.IsAbsent(): // diagnoseUrgent covers it
	case m.Unhealthy:
		return diagnoseHealth(j.Group, m, j.stuckAfter, j.Now)
	case staysFailed && j.Now.After(limit):
		p := newProblem(MachineUnhealthy, KindStuck, m.Identity(), explainAdvice(j.Group, m.Name()))
		p.Since = limit
		p.Because(reason.Unhealthy, "later stages wait until it passes its health checks, or has their stage", m.Reasons...)
		return p
	}
	return diagnoseUrgent(j.Group, m, j.stuckAfter, j.Now)
}

// blame adds the problems that keep some targets from ever getting a slot. never has the verdicts on those targets, which name the
// causes: pauses, damaged keys and other machines.
func (j *judge) blame(never []slots.Turn) {
	refusals := distinctRefusals(never)
	for _, refused := range refusals {
		switch refused.Kind {
		case slots.RefusedDamaged:
			key := refused.Reason().Subject
			p := groupProblem(reason.Damaged, "no machine gets a slot while this key is unreadable: "+key,
				Advice{"for details", "locksmithctl --group " + input.ShellWord(j.Group) + " plan"})
			p.Reasons[0].Subject, p.Root = key, damageRoot(key)
			j.addOnce(&p)
		case slots.RefusedPaused:
			terms := &j.fleet.Terms
			if refused.Group != "" {
				terms = &j.fleet.Groups[refused.Group].Terms
			}
			j.addOnce(new(DiagnosePause(refused.Group, terms.Standing.Pause)))
		}

		for _, o := range refused.WaitsFor {
			// A target with a problem is in the report already, and there may be thousands of them.
			if m := j.pending.Get(o.Identity()); m != nil && m.hasProblem() {
				continue
			}
			if p := j.diagnoseObstacle(o); p != nil {
				j.addOnce(p)
			}
		}
	}

	// A stuck rollout must say why, even if no machine is to blame, as with a limit of 0.
	isExplained := len(j.Problems) > 0 || len(j.tooLate) > 0
	if isExplained || len(refusals) == 0 {
		return
	}
	first := refusals[0]
	p := Problem{Kind: KindStuck, Advice: []Advice{{"to see the limits", "locksmithctl --group " + input.ShellWord(j.Group) + " policy"}}}
	p.Because(reason.Other, never[0].Request.Name()+" gets no slot", first.Reason())
	if first.Kind == slots.RefusedFull || first.Kind == slots.RefusedCluster {
		p.Root = limitRoot(first.Group)
	}
	j.Problems = append(j.Problems, p)
}

// doubtOutsiders finds the outsiders that are unforeseen: they have no problem yet, but the expected times depend on them.
func (j *judge) doubtOutsiders() {
	for i := range j.plan.Machines {
		if m := &j.plan.Machines[i]; m.IsDownForHealth() { // nobody can tell when it recovers, even if it is a target
			j.Unhealthy = append(j.Unhealthy, m.Name())
			j.doubtEnd(m.Name())
		}
	}

	// A machine that is down slows its group even while other slots are free.
	facts := j.fleet.Facts(j.scenario.Group)
	isOfOtherGroup := func(o *slots.Obstacle) bool { return !o.IsOfGroup(j.Group) }
	downInGroup := slices.DeleteFunc(slices.Clone(facts.Down), isOfOtherGroup)

	for _, o := range append(downInGroup, j.inTheWay(facts)...) {
		if j.pending.Get(o.Identity()) != nil || j.isForeseeable(o) {
			continue
		}
		if j.diagnoseObstacle(o) == nil {
			j.doubtEnd(o.Name())
		}
	}
}

// isForeseeable reports whether an outsider will probably get out of the way at a time that is known.
func (j *judge) isForeseeable(o *slots.Obstacle) bool {
	switch o.Cause {
	case slots.HasSlot:
		return !j.isOverdue(o.Since)
	case slots.Unhealthy, slots.Silent, slots.Missing:
		return false
	}
	seen := j.planned.Get(o.Identity())
	return seen == nil || !seen.IsBlocked()
}

// inTheWay returns the machines that the targets would wait for if all of them asked for a slot now.
func (j *judge) inTheWay(facts *slots.Facts) (obstacles []*slots.Obstacle) {
	turns := facts.Turns(j.Now)
	all := make([]slots.Turn, len(j.scenario.Asking))
	for i := range all {
		_, all[i].Verdict = turns.Next(&j.scenario.Asking[i].Request)
	}

	for _, refused := range distinctRefusals(all) {
		obstacles = append(obstacles, refused.WaitsFor...)
	}
	return obstacles
}

// distinctRefusals returns each refusal of some verdicts once. In a large rollout, thousands of machines get the same ones.
func distinctRefusals(turns []slots.Turn) (refusals []*slots.RefusedError) {
	isKnown := map[string]bool{}
	for _, t := range turns {
		for _, refused := range t.Verdict {
			if !isKnown[refused.Why] {
				isKnown[refused.Why] = true
				refusals = append(refusals, refused)
			}
		}
	}
	return refusals
}
