package app

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/operator/plan"
	"github.com/coordd/coordd/locksmith/internal/operator/render"
	"github.com/coordd/coordd/locksmith/internal/operator/report"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// Policy shows the policy of the group, or of the cluster, after a change. change reports whether it sets anything, and may
// be called several times.
func (c *Client) Policy(ctx context.Context, cluster bool, change func(*slots.Policy, *slots.Schedule) bool) (*Result, error) {
	what, _ := c.scope(cluster)
	t, err := what.Terms(ctx)
	if err != nil {
		return nil, err
	}
	var caveats report.Caveats
	if change(&t.Policy, &t.Schedule) {
		var old slots.Terms
		if old, t, err = what.ChangeTerms(ctx, func(p *slots.Policy, s *slots.Schedule) { change(p, s) }); err != nil {
			return nil, err
		}
		c.noteReplaced(&old.Schedule, &t.Schedule)
		if old.Policy.RolloutsOnly && !t.Policy.RolloutsOnly {
			c.warnOfAwaiting(ctx)
		}
	}
	if t.Policy.RolloutsOnly {
		caveats = c.reports().RolloutsOnlyCaveats(ctx, c.Group.Name())
		c.warnOfEach(caveats.Warnings)
	}
	shown := shownPolicy{t.Policy, plan.Current(t.Schedule, time.Now()), caveats}
	c.warnOfEarlierAgents(ctx, shown.Policy, shown.Schedule)
	return show(shown, func(w io.Writer) { render.Policy(w, &shown.Policy, &shown.Schedule, cluster) }), nil
}

// shownPolicy is all that policy sets.
type shownPolicy struct {
	slots.Policy
	Schedule       slots.Schedule `json:"schedule,omitzero"`
	report.Caveats                // of RolloutsOnly
}

// warnOfAwaiting names the machines that have been waiting for a rollout, and now reboot by themselves. Without an answer, it says nothing.
func (c *Client) warnOfAwaiting(ctx context.Context) {
	p, err := plan.Read(ctx, c.Group)
	if err != nil {
		return
	}
	var names []string
	for _, m := range p.Machines {
		if m.Wanted != "" && m.Holder == nil {
			names = append(names, m.Name())
		}
	}
	if len(names) > 0 {
		c.warn("these machines need a reboot, and no longer wait for a rollout: %s", render.Few(names))
	}
}

// noteReplaced names the windows and blackouts that a flag has replaced: its user may have meant to add one.
func (c *Client) noteReplaced(old, changed *slots.Schedule) {
	for _, text := range slices.Concat(old.Windows, old.Blackouts) {
		if !slices.Contains(changed.Windows, text) && !slices.Contains(changed.Blackouts, text) {
			fmt.Fprintf(c.Notes, "Not in the new policy: %s\n", line.Printable(text))
		}
	}
}

// warnOfEarlierAgents names the agents that ignore the schedule, or unhealthy machines. Without an answer, it says nothing.
func (c *Client) warnOfEarlierAgents(ctx context.Context, policy slots.Policy, schedule slots.Schedule) {
	if schedule.IsZero() && !policy.CountMissing {
		return
	}
	snapshot, err := c.Group.Snapshot(ctx)
	if err != nil || snapshot.Groups[c.Group.Name()] == nil {
		return
	}
	g := snapshot.Groups[c.Group.Name()]
	g.Policy, g.Schedule = policy, schedule // a dry run has not stored them
	p := plan.Of(snapshot, c.Group.Name(), time.Now())
	render.Unscheduled(c.Notes, p.Unscheduled)
	c.warnOfEach(p.HealthWarnings())
}

// Pause stops the grants of the group, or of the cluster.
func (c *Client) Pause(ctx context.Context, cluster bool, reason string) (*Result, error) {
	p, err := c.reports().PauseGroup(ctx, c.Group, cluster, slots.Pause{By: c.By, Reason: reason, Since: time.Now().UTC()})
	if err != nil {
		return nil, err
	}
	c.warnOfEach(p.Warnings)
	_, name := c.scope(cluster)
	return c.did(nil, p, "Would pause "+name+".\n", "Paused "+name+".\n")
}

// Resume ends a pause, and resets the circuit breaker.
func (c *Client) Resume(ctx context.Context, cluster bool) (*Result, error) {
	what, name := c.scope(cluster)
	t, err := what.Terms(ctx)
	if err != nil {
		return nil, err
	}
	if !cluster {
		c.noteClusterPause(ctx)
	}
	was := t.Standing
	if was.Pause == nil && was.Failures == 0 {
		return say(was, "%s is not paused.\n", name), nil
	}
	if was.Pause == nil {
		name += ", which is not paused: this only resets its count of failed returns"
	}
	return c.did(what.Resume(ctx, c.By, time.Now()), was, "Would resume "+name+".\n", "Resumed "+name+".\n")
}

// noteClusterPause says if the whole cluster is paused: resuming a group does not end that.
func (c *Client) noteClusterPause(ctx context.Context) {
	t, err := c.Group.Fleet.Terms(ctx)
	if p := t.Standing.Pause; err == nil && p != nil { // the group can be resumed without this note
		fmt.Fprintf(c.Notes, "The cluster remains paused by %s: %s\nTo end that, run: locksmithctl resume --cluster\n",
			line.Printable(p.By), line.Printable(p.Reason))
	}
}

// WarnOfPausedUnits names the paused groups of restarts, which Resume leaves alone. Without an answer it says nothing.
func (c *Client) WarnOfPausedUnits(ctx context.Context) {
	if p, err := plan.Read(ctx, c.Group); err == nil {
		render.PausedUnits(c.Notes, p)
	}
}
