package operator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// When its machine relapses, an outdated agent takes a slot beyond the limit. It uses that slot for the next update at once,
// although the machine may serve. So only the command that asks for the update can keep the limit.

// checkAgentsAtStart is checkAgents for a rollout that is about to start.
func (a *Actions) checkAgentsAtStart(ctx context.Context, q rollout.Request, fleet *slots.Snapshot, now time.Time) error {
	g := fleet.Groups[q.Group]
	if !q.Update || g == nil {
		return nil
	}
	if len(g.Holders) < 2 { // the group is within its limit, so it does not matter who is asked
		return checkAgents(true, nil, g)
	}

	v, err := a.Reports.DryRun().Store().Start(ctx, q, fleet, now)
	if err != nil {
		return err
	}
	return checkAgents(true, v.Targets, g)
}

// checkAgents returns [rollout.ErrConflict] for an update of the asked machines if the group has an outdated agent. An agent that
// does not respond may be outdated too, which matters if it holds a slot while the group is beyond its limit.
func checkAgents(isUpdate bool, asked []rollout.Machine, g *slots.GroupView) error {
	if !isUpdate || g == nil {
		return nil
	}
	if old := g.OutdatedAgents(); len(old) > 0 {
		return fmt.Errorf("%w: %s", rollout.ErrConflict, line.Printable(plan.OutdatedWarning(old)))
	}
	if len(g.Holders) <= max(1, g.Policy.MaxOr(slots.DefaultMax)) {
		return nil
	}

	for _, h := range g.Holders {
		isAsked := slices.ContainsFunc(asked, func(m rollout.Machine) bool { return m.Identity().Is(h.Identity()) })
		responds := slices.ContainsFunc(g.Agents, func(a slots.Status) bool { return a.Identity().Is(h.Identity()) })
		if h.Updated && isAsked && !responds {
			return fmt.Errorf("%w: more machines hold a slot than the limit allows, and the agent of %s does not respond. "+
				"Start it or, if the machine serves, run: %s", rollout.ErrConflict, line.Printable(h.Name()), report.UnlockCommand(&h))
		}
	}
	return nil
}
