package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// An unlock lets another machine go down, perhaps into the same fault, and a hold or a skip may leave others waiting. This file
// tells the operator what follows from such an action, by asking the rules "what if".

const maxNamesShown = 5

// AfterUnlock removes a slot from s, and returns a sentence that says which machines then go down, or why none does.
// It returns "" if no machine waits for that slot.
func AfterUnlock(s *slots.Snapshot, slot *slots.Record, now time.Time) string {
	before := whoMayGo(s, now)
	newlyNext := func() string {
		next := slices.DeleteFunc(whoMayGo(s, now), func(name string) bool { return slices.Contains(before, name) })
		return line.Few(next, ", ", maxNamesShown)
	}

	g := cmp.Or(s.Groups[slot.Group], &slots.GroupView{})
	g.Holders = slices.DeleteFunc(g.Holders, func(r slots.Record) bool { return r.ID == slot.ID })
	if next := newlyNext(); next != "" {
		return "Next to go down: " + next + "."
	}

	// After an unlock, the agent no longer holds the failed systemd units against its machine, so a failed machine may be healthy in
	// a moment. Ask again as if it were.
	if i := slices.IndexFunc(g.Agents, func(a slots.Status) bool { return a.ID == slot.ID && a.State == slots.AgentFailed }); i >= 0 {
		g.Agents[i].State, g.Agents[i].Unhealthy, g.Agents[i].Severity = slots.AgentIdle, false, 0
		if next := newlyNext(); next != "" {
			return "Next to go down, unless a health check in the settings of " + slot.Name() + " fails: " + next + "."
		}
	}

	for _, turn := range s.Decide(slot.Group, now) {
		if len(turn.Verdict) > 0 { // its sentence may end with a command, so it gets no full stop
			return "No machine goes down yet. " + turn.Request.Name() + " is first in the queue, and waits: " + turn.Verdict[0].Why
		}
	}
	return ""
}

// whoMayGo names the machines that may get a slot now. It looks at all groups, because they share the limit of the cluster.
func whoMayGo(s *slots.Snapshot, now time.Time) (names []string) {
	for group, g := range s.Groups {
		if len(g.Queue) == 0 {
			continue
		}
		for _, turn := range s.Decide(group, now) {
			if len(turn.Verdict) == 0 {
				names = append(names, turn.Request.Name())
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// AwaitedByLaterStages returns the machines that the last stage of the group waits for when it asks for a reboot. facts are
// those of the group, and the caller may have changed them.
func (p *Plan) AwaitedByLaterStages(facts *slots.Facts, now time.Time) machine.Index[bool] {
	// Make up a request of the last stage, and see whom the rules of the stages make it wait for. It is as old as the oldest waiting
	// request, because an older request waits for more machines: a canary that does not respond holds it back only if that canary's
	// last reboot or update came after the request, or less than one soak time before it.
	want := slots.Request{Group: p.Group, Since: now}
	for _, m := range p.Machines {
		want.Stage = max(want.Stage, m.Stage)
		if m.Standing == Waits && m.Request.Since.Before(want.Since) {
			want.Since = m.Request.Since
		}
	}

	awaited := machine.Index[bool]{}
	_, verdict := facts.Turns(now).Next(&want)
	for _, refused := range verdict {
		if refused.Kind != slots.RefusedStage {
			continue
		}
		for _, o := range refused.WaitsFor {
			awaited.Set(o.Identity(), true)
		}
	}
	return awaited
}
