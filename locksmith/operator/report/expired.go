package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// An update that has expired is over, and its machines may all look well. But nothing else patches them. This file finds what an
// operator must know about such an update, until the next one of its whole group begins.

// ExpiredUpdates returns the updates that have expired unfinished, the newest first. An update of the whole group supersedes all earlier
// ones when it begins. One of single machines or zones does not. An update that has expired while it was paused is left out, because
// that is a problem already.
func ExpiredUpdates(all []*rollout.Rollout, now time.Time) (expired []*rollout.Rollout) {
	begun := slices.DeleteFunc(slices.Clone(all), func(r *rollout.Rollout) bool { return !r.Update || r.IsScheduled(now) })
	slices.SortStableFunc(begun, func(a, b *rollout.Rollout) int { return a.BeginsAt().Compare(b.BeginsAt()) })

	isSuperseded := map[string]bool{} // by group
	for _, r := range slices.Backward(begun) {
		if isSuperseded[r.Group] {
			continue
		}
		if briefOf(r, now).State == Expired && !r.AwaitsCancel(now) {
			expired = append(expired, r)
		}
		isSuperseded[r.Group] = !r.Partial
	}
	return expired
}

// DiagnoseExpired returns the problems that one of [ExpiredUpdates] has left: that it was stuck or has updated no machine, and each
// of its undone machines that is overdue. p is the plan of its group. Machines that are skipped, on hold or forgotten do not count.
func DiagnoseExpired(v *rollout.View, p *plan.Plan, now time.Time) (problems []Problem) {
	r := Of(v, nil, 0, now)
	undone := r.undone(p)
	if len(undone) == 0 {
		return nil
	}
	advice := []Advice{
		{"for details", slots.Locksmithctl("rollout status", r.ID)},
		{"to update the group now", "locksmithctl rollout start --group " + input.ShellWord(r.Group) + " --update"},
	}

	// r.Problems has the machines that have failed.
	standstill, isCurrent := r.standstill(v)
	endedStuck := isCurrent && standstill.IsStuck
	needsOperator := endedStuck || len(r.Problems) > 0
	if needsOperator || !slices.ContainsFunc(r.Targets, func(m Machine) bool { return m.hasUpdated() }) {
		cause := summarize(r.Problems)
		if cause == "" && isCurrent {
			cause = standstill.Why
		}
		problems = append(problems, Problem{
			Code: UpdateExpired, Group: r.Group, Subject: r.ID, Since: r.Expires, Root: "expired update " + r.Group,
			Why:    r.Summary + ": " + cmp.Or(cause, "no agent has recorded why"),
			Advice: advice,
		})
	}

	for _, m := range undone {
		if since := cmp.Or(m.UpToDate, m.Updated); !since.IsZero() && now.Sub(since) > OverdueAfter {
			problems = append(problems, Problem{
				Code: UpdateOverdue, Group: r.Group, Subject: m.Name(), ID: m.ID, Hostname: m.Hostname, Since: since.Add(OverdueAfter),
				Root:   machineRoot(UpdateOverdue, m.Identity()),
				Why:    fmt.Sprintf("it has had no complete update since %s, and rollout %s has expired without it", human.Time(since.UTC()), r.ID),
				Advice: advice,
			})
		}
	}
	return problems
}

// undone returns the machines that a rollout has not finished, and that somebody still expects to be updated.
func (r *Report) undone(p *plan.Plan) (all []*plan.Machine) {
	listed := machine.Index[*plan.Machine]{}
	for i := range p.Machines {
		listed.Set(p.Machines[i].Identity(), &p.Machines[i])
	}

	for i := range r.Targets {
		switch t, m := &r.Targets[i], listed.Get(r.Targets[i].Identity()); {
		case t.State == rollout.Done, t.State == Skipped:
		case m == nil, m.Forgotten: // it was forgotten while it was absent, or while it is unhealthy
		case m.Hold != nil:
		case m.UpToDate.After(r.Expires): // it has had a complete update since
		default:
			all = append(all, m)
		}
	}
	return all
}

// hasUpdated reports whether the machine has installed its update, or had nothing to install.
func (m *Machine) hasUpdated() bool {
	return m.Update.Result == rollout.UpdateSucceeded || m.Update.Result == rollout.UpdateNeedsReboot
}
