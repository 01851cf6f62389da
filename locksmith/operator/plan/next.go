package plan

import (
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

const maxNamesShown = 5

// AfterUnlock removes a slot from s, and returns a sentence that says which machines then go down, or why none does.
// It returns "" if no machine waits for that slot.
func AfterUnlock(s *slots.Snapshot, slot *slots.Record, now time.Time) string {
	was := map[string][]Machine{}
	for name, g := range s.Groups {
		if len(g.Queue) > 0 {
			was[name] = Of(s, name, now).with(Next)
		}
	}
	if g := s.Groups[slot.Group]; g != nil {
		g.Holders = slices.DeleteFunc(g.Holders, func(r slots.Record) bool { return r.ID == slot.ID })
	}
	if next := newlyNext(s, was, now); next != "" {
		return "Next to go down: " + next + "."
	}

	// The unlock accepts failed units, so a failed machine may be healthy in a moment.
	if acceptFailure(s.Groups[slot.Group], slot.ID) {
		if next := newlyNext(s, was, now); next != "" {
			return "Next to go down, unless a health check in the settings of " + slot.Name() + " fails: " + next + "."
		}
	}

	if waiting := Of(s, slot.Group, now).with(Waits); len(waiting) > 0 {
		return "No machine goes down yet. " + waiting[0].Name() + " is first in the queue, and waits: " + waiting[0].Why[0] // it may end with a command
	}
	return ""
}

// newlyNext names the machines that are next in s, and were not before. The limits of the cluster and of restarts reach into other groups.
func newlyNext(s *slots.Snapshot, was map[string][]Machine, now time.Time) string {
	var next []string
	for name, before := range was {
		for _, m := range Of(s, name, now).with(Next) {
			if !slices.ContainsFunc(before, func(other Machine) bool { return other.ID == m.ID }) {
				next = append(next, m.Name())
			}
		}
	}

	slices.Sort(next)
	return line.Few(slices.Compact(next), ", ", maxNamesShown)
}

// acceptFailure changes the status of a failed machine in g to a healthy one. It reports whether there was such a status.
func acceptFailure(g *slots.GroupView, id string) bool {
	if g == nil {
		return false
	}

	i := slices.IndexFunc(g.Agents, func(a slots.Status) bool { return a.ID == id && a.State == "failed" })
	if i < 0 {
		return false
	}
	g.Agents[i].State, g.Agents[i].Unhealthy, g.Agents[i].Severity = "idle", false, 0
	return true
}

// with returns the machines that have one standing.
func (p *Plan) with(standing Progress) []Machine {
	return slices.DeleteFunc(slices.Clone(p.Machines), func(m Machine) bool { return m.Standing != standing })
}
