package report

import (
	"cmp"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// No agent knows whether a whole rollout can finish. This file finds that out in three steps: it looks for the targets that have
// a problem (targets.go), simulates the others by the rules of the slots (expect.go), and asks what is in the way of those that
// never get a slot (outsiders.go).

const (
	assumedUsual = time.Minute // stands in for an unknown duration: who gets a slot at all does not depend on it
	maxNames     = 5           // in a sentence
)

// judge completes the report of a rollout that is not over.
type judge struct {
	*Report
	view       *rollout.View // its targets are in the order of the report's
	fleet      *slots.Snapshot
	stuckAfter time.Duration // how long one step may take

	plan      *plan.Plan                   // of the rollout's group
	planned   machine.Index[*plan.Machine] // the machines of that plan
	pending   machine.Index[*Machine]      // the targets that are neither done nor skipped
	stage     int                          // the earliest stage with a pending target
	relapsed  []string                     // the targets that have failed again after their update, and hold the others back
	openings  machine.Index[time.Time]     // when each machine's window first opens; the rollout's expiry if never
	monitored bool                         // some agent is alive, and confirms that silent machines are missing

	blockades map[string]machine.Index[slots.Blockade] // by group; a cache of blockadeOf

	scenario plan.Scenario // the simulation that tells when the targets get their slots
	goesOn   bool          // some target can continue without an operator
	tooLate  []string      // the targets that cannot begin before the rollout expires
}

// SlotGroup returns the group whose slots the machines of a rollout take. The restarts of a unit have a group of their own.
func SlotGroup(r *rollout.Rollout) string {
	if r.Unit != "" {
		return unitname.Group(r.Unit)
	}
	return r.Group
}

func newJudge(r *Report, v *rollout.View, fleet *slots.Snapshot) *judge {
	j := &judge{
		Report: r, view: v, fleet: fleet, stuckAfter: time.Duration(v.StuckAfterSeconds) * time.Second,
		plan: plan.Of(fleet, v.Group, r.Now), planned: machine.Index[*plan.Machine]{},
		pending: machine.Index[*Machine]{}, blockades: map[string]machine.Index[slots.Blockade]{},
		openings: firstOpenings(fleet.Groups[v.Group], later(r.Now, r.Begins), v.Expires),
	}
	j.scenario = plan.Scenario{
		Group: SlotGroup(&v.Rollout), Each: cmp.Or(r.Usual, assumedUsual),
		Stays: func(o *slots.Obstacle) bool { return j.diagnoseObstacle(o) != nil },
	}

	for i, m := range j.plan.Machines {
		j.planned.Set(m.Identity(), &j.plan.Machines[i])
	}
	for _, g := range fleet.Groups {
		j.monitored = j.monitored || len(g.Agents) > 0
	}
	return j
}

// run sets the problems, the expected times and the state.
func (j *judge) run() {
	for _, m := range j.view.Targets {
		if m.Progress.HoldsBack && m.Skipped == nil {
			j.relapsed = append(j.relapsed, m.Name())
			j.doubtEnd(m.Name())
		}
	}

	// Each pending target either has a problem, or is expected to act.
	for i := range j.Targets {
		m := &j.Targets[i]
		if m.State == rollout.Done || m.State == Skipped {
			continue
		}
		if len(j.pending) == 0 {
			j.stage = m.Stage
		}
		j.pending.Set(m.Identity(), m)

		t := target{m, &j.view.Targets[i].Progress, j.planned.Get(m.Identity())}
		if t.seen != nil {
			m.Hold, m.Held = t.seen.Hold, t.seen.Hold != nil
		}
		if p := j.diagnoseTarget(t); p != nil {
			j.addProblemOf(m, p)
		} else {
			j.expectTarget(t)
		}
	}
	j.adviseOnTargets()

	// The rules decide which of the others get a slot, and when.
	j.doubtOutsiders()
	j.blame(j.simulate())
	if len(j.tooLate) > 0 {
		j.Problems = append(j.Problems, j.expiry())
	}

	switch {
	case j.State == Paused:
		j.ExpectedEnd = time.Time{}
	case j.goesOn: // it stays running or scheduled
	case slices.ContainsFunc(j.Problems, func(p Problem) bool { return p.Kind == KindFailed }):
		j.State = Failed
	default:
		j.State = Stuck
	}
}

// target is a pending machine of the rollout, from three points of view.
type target struct {
	*Machine                   // in the report
	progress *rollout.Progress // as its agent has reported it to the rollout
	seen     *plan.Machine     // in the plan of its group; nil if it has left the group
}

// request returns the request with which a target asks for its slot.
func (j *judge) request(m *Machine) slots.Request {
	r := slots.Request{
		ID: m.ID, Hostname: m.Hostname, Zone: m.Zone, Stage: m.Stage, Group: j.scenario.Group, Since: j.Begins, ForRollout: true,
	}
	if j.Unit != "" {
		r.Home = j.Group
	}
	return r
}

// neverAsks tells the scenario that a target does not join the queue, so that later stages wait for it.
func (j *judge) neverAsks(m *Machine) {
	j.scenario.Awaited = append(j.scenario.Awaited, j.request(m))
}

// addOnce adds a problem that several machines may wait for. A machine gets only one problem.
func (j *judge) addOnce(p *Problem) {
	isSame := func(known Problem) bool {
		if p.ID == "" {
			return known.Root == p.Root
		}
		return known.Identity().Is(p.Identity())
	}
	if !slices.ContainsFunc(j.Problems, isSame) {
		j.Problems = append(j.Problems, *p)
	}
}

// expiry returns the problem that the rollout expires before the targets in tooLate get their turn.
func (j *judge) expiry() Problem {
	p := groupProblem(reason.NoWindow, "the rollout expires before the turn of "+line.Few(j.tooLate, ", ", maxNames),
		Advice{"to see why", "locksmithctl --group " + input.ShellWord(j.Group) + " plan"}, Advice{"to see a machine's windows, there", "locksmithd config"})
	if j.ID != "" { // not a dry run
		p.Advice = append(p.Advice, Advice{"to start another with a later --expires", "locksmithctl rollout cancel " + input.ShellWord(j.ID)})
	}
	return p
}

// doubtEnd adds a machine to the unforeseen ones.
func (j *judge) doubtEnd(name string) {
	if !slices.Contains(j.Unforeseen, name) {
		j.Unforeseen = append(j.Unforeseen, name)
	}
}
