package overview

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// This file adds the rollouts to the overview. A failed machine also stops its rollout, so both problems get the same root, and
// the status shows them as one.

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

// addRollout adds a problem for each cause that keeps a rollout from its end, also while other machines still continue.
func (o *Overview) addRollout(r *report.Report) {
	o.Rollouts = append(o.Rollouts, Rollout{ID: r.ID, Group: r.Group, State: string(r.State), Progress: r.Summary})
	if r.State == report.Paused {
		o.Problems = append(o.Problems, report.Problem{
			Code: report.RolloutPaused, Group: r.Group, Subject: r.ID, Why: report.Decided("paused", r.Paused),
			Advice: []report.Advice{rolloutAdvice("to continue", "resume", r.ID), rolloutAdvice("to end it", "cancel", r.ID)},
		})
	}

	// Hundreds of machines may refuse a rollout for one reason, and should show as one cause. So give one root to the machines with
	// the same kind of problem and the same text. A problem whose root is in the overview already keeps it, and is shown with that
	// one.
	isKnown := map[string]bool{}
	for _, p := range o.Problems {
		isKnown[p.Root] = true
	}
	problems := slices.Clone(r.Problems)
	names := map[string][]string{} // by root
	for i := range problems {
		if p := &problems[i]; p.ID != "" && !isKnown[p.Root] {
			p.Root = fmt.Sprintf("rollout %s %s %s", r.ID, p.Kind, p.Why)
			names[p.Root] = append(names[p.Root], p.Name())
		}
	}

	// Turn each into a problem of the rollout, whose text begins with the names of the machines.
	for _, p := range problems {
		if who := cmp.Or(line.Few(names[p.Root], ", ", maxNames), p.Name()); who != "" {
			p.Why = who + ": " + p.Why
		}
		delete(names, p.Root) // only the first problem of a cause names all its machines

		p.Code, p.Group, p.Subject = report.RolloutStuck, r.Group, r.ID
		switch p.Kind {
		case report.KindFailed:
			p.Code = report.RolloutFailed
		case report.KindPaused:
			p.Code = report.RolloutPaused
		}
		o.Problems = append(o.Problems, p)
	}
}

// addExpired adds the problems that an expired update has left. p is the plan of its group, or nil if that has no machines anymore.
func (o *Overview) addExpired(ctx context.Context, store *rollout.Store, r *rollout.Rollout, p *plan.Plan, now time.Time) error {
	if p == nil {
		return nil
	}

	v, err := store.Read(ctx, r, nil)
	if damage, ok := errors.AsType[*slots.DamagedError](err); ok {
		o.Problems = append(o.Problems, report.Problem{
			Code: report.UpdateExpired, Group: r.Group, Subject: r.ID, Why: "its key " + damage.Key + " cannot be read: " + damage.Why,
		})
		return nil
	}
	if err != nil {
		return err
	}
	o.Problems = append(o.Problems, report.DiagnoseExpired(v, p, now)...)
	return nil
}

// addDamagedRollout adds a rollout that has an unreadable key. It counts as stuck.
func (o *Overview) addDamagedRollout(r *rollout.Rollout, damage *slots.DamagedError) {
	o.Rollouts = append(o.Rollouts, Rollout{ID: r.ID, Group: r.Group, State: string(report.Stuck), Progress: "unreadable"})
	o.Problems = append(o.Problems, report.Problem{
		Code: report.RolloutStuck, Group: r.Group, Subject: r.ID, Why: "its key " + damage.Key + " cannot be read: " + damage.Why,
		Advice: []report.Advice{rolloutAdvice("then start another", "cancel", r.ID)},
	})
}

func rolloutAdvice(when, verb, id string) report.Advice {
	return report.Advice{When: when, Command: "locksmithctl rollout " + verb + " " + input.ShellWord(id)}
}
