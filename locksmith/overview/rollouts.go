package overview

import (
	"cmp"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

const maxNames = 5 // in a sentence

// stuckAfter returns how long a step of a machine may take. A rollout of its group may allow more than the default.
func stuckAfter(rollouts []*rollout.Rollout, group string) time.Duration {
	limit := rollout.DefaultStuckAfter
	for _, r := range rollouts {
		if r.Group == group {
			limit = max(limit, time.Duration(r.StuckAfterSeconds)*time.Second)
		}
	}
	return limit
}

// addRollout adds a finding for each cause that keeps a rollout from its end, also while other machines still go on.
func (o *Overview) addRollout(r *report.Report) {
	o.Rollouts = append(o.Rollouts, Rollout{ID: r.ID, Group: r.Group, State: string(r.State), Progress: r.Summary})
	if r.State == report.Paused {
		o.add(report.RolloutPaused, r.Group, r.ID, report.Decided("paused", r.Paused),
			rolloutAdvice("to continue", "resume", r.ID), rolloutAdvice("to end it", "cancel", r.ID))
	}
	roots, names := o.rootsOf(r)
	for i, p := range r.Problems {
		code := report.RolloutStuck
		switch p.Kind {
		case report.KindFailed:
			code = report.RolloutFailed
		case report.KindPaused:
			code = report.RolloutPaused
		}
		who := cmp.Or(line.Few(names[roots[i]], ", ", maxNames), p.Name())
		delete(names, roots[i]) // only the first finding of a cause names all its machines
		o.addWithRoot(roots[i], code, r.Group, r.ID, strings.TrimPrefix(who+": "+p.Why, ": "), p.Advice...)
	}
}

func (o *Overview) addDamagedRollout(r *rollout.Rollout, damage *slots.DamagedError) {
	o.Rollouts = append(o.Rollouts, Rollout{ID: r.ID, Group: r.Group, State: string(report.Stuck), Progress: "unreadable"})
	o.add(report.RolloutStuck, r.Group, r.ID, "its key "+damage.Key+" cannot be read: "+damage.Why, rolloutAdvice("then start another", "cancel", r.ID))
}

func rolloutAdvice(when, verb, id string) report.Advice {
	return report.Advice{When: when, Command: "locksmithctl rollout " + verb + " " + input.ShellWord(id)}
}
