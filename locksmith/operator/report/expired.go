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
// operator must know about such an update, until the next one of its group begins.

// ExpiredUpdates returns the newest update of each group, if it has expired unfinished. It ignores those that have yet to begin. It
// leaves out one that has expired while it was paused, which is a problem already.
func ExpiredUpdates(all []*rollout.Rollout, now time.Time) (expired []*rollout.Rollout) {
	newest := map[string]*rollout.Rollout{} // by group
	for _, r := range all {
		if !r.Update || r.IsScheduled(now) {
			continue
		}
		if known := newest[r.Group]; known == nil || !r.BeginsAt().Before(known.BeginsAt()) {
			newest[r.Group] = r
		}
	}

	for _, r := range all {
		isExpired := briefOf(r, now).State == Expired && !r.AwaitsCancel(now)
		if newest[r.Group] == r && isExpired {
			expired = append(expired, r)
		}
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
	wasStuck := len(r.Problems) > 0 || isCurrent && standstill.IsStuck
	if wasStuck || !slices.ContainsFunc(r.Targets, func(m Machine) bool { return m.hasUpdated() }) {
		cause := summarize(r.Problems)
		if cause == "" && isCurrent {
			cause = standstill.Why
		}
		problems = append(problems, Problem{
			Code: UpdateExpired, Group: r.Group, Subject: r.ID, Since: r.Expires,
			Why:    r.Summary + ": " + cmp.Or(cause, "no agent has recorded why"),
			Advice: advice,
		})
	}

	for _, m := range undone {
		if since := cmp.Or(m.UpToDate, m.Updated); !since.IsZero() && now.Sub(since) > OverdueAfter {
			problems = append(problems, Problem{
				Code: UpdateOverdue, Group: r.Group, Subject: m.Name(), ID: m.ID, Hostname: m.Hostname, Since: since.Add(OverdueAfter),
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
