package app

import (
	"context"
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/render"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// Plan shows which machines are down, next or waiting. With all, its text also lists the idle ones.
func (c *Client) Plan(ctx context.Context, all bool) (*Result, error) {
	p, err := c.reports().Plan(ctx, c.Group)
	if err != nil {
		return nil, err
	}
	c.warnIfFull(ctx)
	return show(p, func(w io.Writer) { render.Plan(w, p, all) }), nil
}

// Watch reads the plan at each interval until ctx ends. It calls update if the plan has changed, or always.
// After the first plan, it waits through outages of the store.
func (c *Client) Watch(ctx context.Context, interval time.Duration, always bool, update func(plan *Result, machines int) error) error {
	tick := time.Tick(interval)
	for shown, isSilent := "", false; ; {
		readCtx, cancel := context.WithTimeout(ctx, c.Timeout)
		p, err := c.reports().Plan(readCtx, c.Group)
		timedOut := readCtx.Err() != nil
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && (shown == "" || !timedOut):
			return err
		case err != nil && !isSilent:
			c.warn("the store does not answer, so the plan may be out of date; still trying")
		case err == nil && (always || isSilent || p.Digest() != shown):
			if err := update(show(p, func(w io.Writer) { render.Plan(w, p, false) }), len(p.Machines)); err != nil {
				return err
			}
			shown = p.Digest()
		}
		isSilent = err != nil
		select {
		case <-ctx.Done():
			return nil
		case <-tick:
		}
	}
}

// Explain shows one machine and why it waits.
func (c *Client) Explain(ctx context.Context, name string) (*Result, error) {
	e, err := plan.Explain(ctx, c.Group, name, time.Now())
	if err != nil {
		return nil, err
	}
	c.warnIfFull(ctx)
	return show(e, func(w io.Writer) { render.Explanation(w, c.Group.Name(), e, c.inRollouts(ctx, &e.Machine)) }), nil
}

// Location has the groups that know a name, each list in ascending order.
type Location struct {
	Homes   []string // list a machine of that name, or have its agent
	Slots   []string // have given it a slot
	Holds   []string // have it on hold
	Similar []string // have a machine whose id or host name begins with the name
}

// Locate looks for an id or a host name in all groups.
func Locate(snapshot *slots.Snapshot, name string) Location {
	return Location(plan.Locate(snapshot, name, time.Now()))
}

// inRollouts says what the rollouts in effect mean for a machine.
func (c *Client) inRollouts(ctx context.Context, m *plan.Machine) (lines []string) {
	open, _ := c.reports().InEffect(ctx, c.Group.Name(), time.Now()) // none without the permission or an answer
	for _, r := range open {
		status, err := c.reports().Read(ctx, r)
		if err != nil {
			c.warn("cannot tell whether rollout %s includes it: %v", r.ID, err)
			continue
		}
		for _, t := range status.Targets {
			switch {
			case !t.Identity().Is(m.Identity()), t.State == report.Skipped:
			case status.Binds.Code != "" && (t.State == rollout.Done || status.State.IsOver()):
				lines = append(lines, status.Binds.String())
			case t.State != rollout.Done:
				text := fmt.Sprintf("%s (%s) is %s, and this machine is %s", r.ID, r.Action(), status.State, t.State)
				lines = append(lines, strings.TrimSuffix(text+": "+t.Why, ": "))
			}
		}
	}
	return lines
}

// History shows the newest n events of the group, or of the cluster. n is at least 1.
func (c *Client) History(ctx context.Context, cluster bool, n int) (*Result, error) {
	what, _ := c.scope(cluster)
	events, err := what.History(ctx, min(n, math.MaxInt-1)+1) // one more shows whether the list is cut
	if err != nil {
		return nil, err
	}
	if len(events) > n {
		events = events[1:]
		fmt.Fprintf(c.Notes, "These are the newest %d events. There are more: raise --lines.\n", n)
	}
	return show(events, func(w io.Writer) { render.Events(w, events) }), nil
}

// Simulate shows when the machines would reboot, if each is down for this long and the absent ones stay down.
func Simulate(rules *slots.Rules, machines, absent []slots.Record, each time.Duration) *Result {
	r := plan.Simulate(*rules, machines, each, time.Now().UTC().Truncate(time.Second), absent...)
	return show(r, func(w io.Writer) { render.Simulation(w, r, len(machines)) })
}

// Candidate is a machine that a command may name.
type Candidate struct {
	ID, Name                    string
	HasSlot, IsOnHold, IsAbsent bool
}

// Candidates returns the machines of a group, for the shell's completion.
func Candidates(snapshot *slots.Snapshot, group string) (all []Candidate) {
	for _, m := range plan.Of(snapshot, group, time.Now()).Machines {
		all = append(all, Candidate{ID: m.ID, Name: m.Name(), HasSlot: m.Holder != nil, IsOnHold: m.Hold != nil, IsAbsent: m.IsAbsent()})
	}
	return all
}
