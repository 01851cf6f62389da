package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

const maxExplainedEvents = 200 // events of the group that an explanation searches

// Explanation says how far one machine is in its reboot, and what happened to it.
type Explanation struct {
	Machine
	History []slots.Event         `json:"history"`
	Damaged []*slots.DamagedError `json:"-"` // in the whole fleet
}

// NameError says that a name does not identify exactly one machine.
type NameError struct {
	Found int // machines with this name
	text  string
}

func (e *NameError) Error() string { return e.text }

// Explain finds a machine by name: its id, its host name, or the beginning of one. The machine may be known only from
// the history. Explain returns a [*NameError] unless exactly one machine matches.
func Explain(ctx context.Context, g *slots.Group, name string, now time.Time) (*Explanation, error) {
	snapshot, events, err := readWithHistory(ctx, g)
	if err != nil {
		return nil, err
	}
	p := Of(snapshot, g.Name(), now)
	found := find(p.known(events, now), name)
	switch len(found) {
	case 0:
		return nil, &NameError{0, fmt.Sprintf("no machine of the group is called %q", name)}
	case 1:
		p.addPauses(&found[0])
		others := func(e slots.Event) bool { return e.ID != found[0].ID }
		return &Explanation{found[0], slices.DeleteFunc(events, others), snapshot.Damaged}, nil
	}
	return nil, ambiguous(name, found)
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

func ambiguous(name string, found []Machine) *NameError {
	var names []string
	for _, m := range found {
		names = append(names, m.Name()+" ("+m.ID+")")
	}
	return &NameError{len(found), fmt.Sprintf("%q may be any of %s", name, strings.Join(names, ", "))}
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

// find returns the machines that a person may mean by name: those with that id or host
// name, with or without the domain, or, if there are none, those whose id or host name begins with it.
func find(machines []Machine, name string) (found []Machine) {
	isEqual := func(text, name string) bool { return text == name }
	for _, isMeant := range []func(text, name string) bool{isEqual, slots.SameHost, strings.HasPrefix} {
		for _, m := range machines {
			if isMeant(m.ID, name) || isMeant(m.Hostname, name) {
				found = append(found, m)
			}
		}
		if len(found) > 0 {
			break
		}
	}
	return found
}

// IDOf returns the id of the group's machine with this id or host name. A name that no machine has is an id itself. It
// returns a [*NameError] if several machines have the name.
func IDOf(ctx context.Context, g *slots.Group, name string) (string, error) {
	if _, isAlive, err := g.StatusOf(ctx, name); isAlive || err != nil {
		return name, err
	}
	snapshot, err := g.Snapshot(ctx)
	if err != nil {
		return "", err
	}
	var ids []string
	for _, m := range Of(snapshot, g.Name(), time.Now()).Machines {
		if m.ID == name {
			return name, nil
		}
		if isCalled(m.ID, m.Hostname, name) {
			ids = append(ids, m.ID)
		}
	}
	switch len(ids) {
	case 0:
		return name, nil
	case 1:
		return ids[0], nil
	}
	return "", severalIDs(name, ids)
}

func severalIDs(name string, ids []string) *NameError {
	return &NameError{len(ids), fmt.Sprintf("several machines are named %q: use one of the ids %s", name, strings.Join(ids, ", "))}
}

// FindSlot finds the slot of a machine by its id or its host name, with or without the domain. It returns [slots.ErrNotHeld] if
// there is none, and a [*NameError] if there are several.
func FindSlot(ctx context.Context, g *slots.Group, name string) (*slots.Slot, error) {
	slot, err := g.Find(ctx, name)
	if !errors.Is(err, slots.ErrNotHeld) {
		return slot, err
	}
	snapshot, err := g.Snapshot(ctx) // unlike the group's state, it tolerates records that cannot be read
	if err != nil {
		return nil, err
	}
	var ids []string
	for _, m := range Of(snapshot, g.Name(), time.Now()).Machines {
		if r := m.Holder; r != nil && r.Group == g.Name() && (isCalled(r.ID, r.Name(), name) || isCalled(m.ID, m.Name(), name)) { // it may have been renamed
			ids = append(ids, r.ID)
		}
	}
	switch len(ids) {
	case 0:
		return nil, slots.ErrNotHeld
	case 1:
		return g.Find(ctx, ids[0])
	}
	return nil, severalIDs(name, ids)
}
