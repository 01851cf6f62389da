package report

import (
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/plan"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// An agent of release 5 takes a slot beyond the limit when its machine relapses. It uses that slot for the next update at once,
// although the machine may serve. Only the command that asks for that update can keep the limit.

// checkEarlierAgents is refuseEarlierAgents for a rollout that is about to start.
func (rd *Reader) checkEarlierAgents(ctx context.Context, q rollout.Request, fleet *slots.Snapshot, now time.Time) error {
	if g := fleet.Groups[q.Group]; !q.Update || g == nil || len(g.Holders) < 2 {
		return nil
	}
	v, err := rd.DryRun().store.Start(ctx, q, fleet, now)
	if err != nil {
		return err
	}
	return refuseEarlierAgents(v, v.Targets, fleet)
}

// refuseEarlierAgents returns [rollout.ErrConflict] if an update of the asked machines would take more down than the limit allows.
func refuseEarlierAgents(v *rollout.View, asked []rollout.Machine, fleet *slots.Snapshot) error {
	g := fleet.Groups[v.Group]
	if g == nil || !v.Update {
		return nil
	}
	isNew, isAsked, wasRetried := machine.Index[bool]{}, machine.Index[bool]{}, machine.Index[bool]{}
	for _, a := range g.Agents {
		isNew.Set(a.Identity(), a.CountsUnhealthy)
	}
	for _, m := range asked {
		isAsked.Set(m.Identity(), true)
	}
	for _, m := range v.Targets {
		wasRetried.Set(m.Identity(), m.Attempt > 1)
	}
	var unchecked []string
	down := 0
	for _, h := range g.Holders {
		switch id := h.Identity(); {
		case h.Updated && isAsked.Get(id) && !isNew.Get(id):
			unchecked = append(unchecked, h.Name())
		case !plan.HasFailedUpdate(&h), wasRetried.Get(id), isNew.Get(id): // not an old agent's relapse
			down++
		}
	}
	if len(unchecked) == 0 || len(unchecked)+down <= max(1, g.Policy.MaxOr(slots.DefaultMax)) {
		return nil
	}
	return fmt.Errorf("%w: more machines hold a slot than the limit allows, and these would go down at once, because their agents are "+
		"of an earlier release: %s. Upgrade those agents, or name one machine at a time, when the last one is done",
		rollout.ErrConflict, line.Printable(line.Few(unchecked, ", ", maxNames)))
}
