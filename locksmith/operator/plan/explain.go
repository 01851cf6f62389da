package plan

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// This file answers 'locksmithctl explain': the line of the plan for one machine, and its history.

const maxExplainedEvents = 200 // events of the group that an explanation searches

// Explanation says how far one machine is in its reboot, and what happened to it.
type Explanation struct {
	Machine
	History []slots.Event         `json:"history"`
	Damaged []*slots.DamagedError `json:"-"` // in the whole fleet
}

// Explain finds a machine by name: its id, its host name, or the beginning of one. The machine may be known only from
// the history. Explain returns a [*NameError] unless exactly one machine matches.
func Explain(ctx context.Context, g *slots.Group, name string, now time.Time) (*Explanation, error) {
	snapshot, events, err := readWithHistory(ctx, g)
	if err != nil {
		return nil, err
	}

	p := Of(snapshot, g.Name(), now)
	found := find(p.known(events, now), name)
	if len(found) != 1 {
		return nil, nameError(name, found)
	}

	p.addPauses(&found[0])
	others := func(e slots.Event) bool { return e.ID != found[0].ID }
	return &Explanation{found[0], slices.DeleteFunc(events, others), snapshot.Damaged}, nil
}

// addPauses adds the pauses that stop a machine which waits. Its agent and the queue report only the first obstacle, such as a
// closed window. A plan names each pause once, and an explanation has no other place for them.
func (p *Plan) addPauses(m *Machine) {
	if m.Standing != Kept && m.Standing != Waits {
		return
	}
	if pause := p.Cluster.Standing.Pause; pause != nil {
		m.because(pause.Refusal("the cluster").Reason())
	}
	if pause := p.Standing.Pause; pause != nil {
		m.because(pause.Refusal("the group").Reason())
	}
}

// known returns the machines of the plan, and those that only events or holds name.
func (p *Plan) known(events []slots.Event, now time.Time) []Machine {
	machines := slices.Clone(p.Machines)
	add := func(id, hostname string) {
		if id != "" && !slices.ContainsFunc(machines, func(m Machine) bool { return m.ID == id }) {
			m := Machine{ID: id, Hostname: hostname, Standing: Absent}
			m.because(noAgent())
			m.addHold(p.Schedule.HoldOf(id, now))
			machines = append(machines, m)
		}
	}
	for _, e := range events {
		add(e.ID, e.Hostname)
	}
	for _, h := range p.Schedule.Holds {
		add(h.ID, h.Hostname)
	}
	return machines
}

func readWithHistory(ctx context.Context, g *slots.Group) (s *slots.Snapshot, events []slots.Event, err error) {
	if s, err = g.Snapshot(ctx); err == nil {
		events, err = g.History(ctx, maxExplainedEvents)
	}
	return s, events, err
}
