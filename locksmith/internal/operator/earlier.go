package operator

import (
	"context"
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/operator/report"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// An agent of release 5 takes a slot beyond the limit when its machine relapses. It uses that slot for the next update at once,
// although the machine may serve. Only the command that asks for that update can keep the limit.

// checkEarlierAgents is refuseEarlierAgents for a rollout that is about to start.
func (a *Actions) checkEarlierAgents(ctx context.Context, q rollout.Request, fleet *slots.Snapshot, now time.Time) error {
	if g := fleet.Groups[q.Group]; !q.Update || g == nil || len(g.Holders) < 2 {
		return nil
	}
	v, err := a.Reports.DryRun().Store().Start(ctx, q, fleet, now)
	if err != nil {
		return err
	}
	return refuseEarlierAgents(v, v.Targets, fleet)
}

// refuseEarlierAgents returns [rollout.ErrConflict] if the group has more holders than its limit, and such an agent would use its
// slot for an update of the asked machines. The store does not tell which of the other holders serve.
func refuseEarlierAgents(v *rollout.View, asked []rollout.Machine, fleet *slots.Snapshot) error {
	g := fleet.Groups[v.Group]
	if g == nil || !v.Update || len(g.Holders) <= max(1, g.Policy.MaxOr(slots.DefaultMax)) {
		return nil
	}
	isNew, isAsked := machine.Index[bool]{}, machine.Index[bool]{}
	for _, a := range g.Agents {
		isNew.Set(a.Identity(), a.CountsUnhealthy)
	}
	for _, m := range asked {
		isAsked.Set(m.Identity(), true)
	}
	for _, h := range g.Holders {
		if h.Updated && isAsked.Get(h.Identity()) && !isNew.Get(h.Identity()) {
			return fmt.Errorf("%w: more machines hold a slot than the limit allows, and %s may go down beside the others: its agent is "+
				"of an earlier release, or does not respond. Upgrade or start that agent or, if the machine serves, run: %s",
				rollout.ErrConflict, line.Printable(h.Name()), report.UnlockCommand(&h))
		}
	}
	return nil
}
