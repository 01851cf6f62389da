package plan

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// FindForgettable returns the entry of the silent, missing or unhealthy machine with this id or host name. A machine that
// was installed again has its name twice in the list: the entry that is alive is not meant. FindForgettable returns
// [slots.ErrNotMissing] if only other machines have the name, and otherwise a [*NameError] unless exactly one has.
func FindForgettable(ctx context.Context, g *slots.Group, name string, now time.Time) (*slots.Machine, error) {
	s, err := g.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	var found []slots.Machine
	for _, a := range s.Absent(g.Name()) {
		if isCalled(a.ID, a.Hostname, name) {
			a.Forgotten = false // that would say that it stays listed
			found = append(found, a.Machine)
		}
	}
	machines := named(Of(s, g.Name(), now).Machines, name)
	if len(found) == 0 && len(machines) > 0 {
		found = forgettable(s.Groups[g.Name()], machines)
	}
	if len(found) == 1 {
		return &found[0], nil
	}
	if len(found) > 1 {
		var names []string
		for _, m := range found {
			names = append(names, m.Name()+" ("+m.ID+")")
		}
		return nil, &NameError{len(found), fmt.Sprintf("%q may be any of %s", name, strings.Join(names, ", "))}
	}
	switch {
	case len(machines) == 0:
		return nil, &NameError{0, fmt.Sprintf("no machine of the group is called %q", name)}
	case machines[0].Holder != nil:
		return nil, fmt.Errorf("%w: %q holds a slot; %s", slots.ErrNotMissing, name, machines[0].Holder.HowToRelease())
	}
	return nil, fmt.Errorf("%w: the agent of %q is alive; stop it first, or wait a minute if it has crashed", slots.ErrNotMissing, name)
}

// forgettable returns the entries of the broken ones among some machines, as they are when they have been forgotten.
func forgettable(g *slots.GroupView, machines []Machine) (found []slots.Machine) {
	for _, entry := range g.Machines {
		isBroken := func(m Machine) bool { return m.IsBroken() && m.ID == entry.ID && m.Hostname == entry.Hostname }
		if slices.ContainsFunc(machines, isBroken) {
			entry.Forgotten = true
			found = append(found, entry)
		}
	}
	return found
}

// FindMachine returns the machine with this id or host name, or a [*NameError] unless exactly one machine has the name.
// With force, an unknown name is taken for an id: FleetLock clients are not listed.
func FindMachine(ctx context.Context, g *slots.Group, name string, force bool, now time.Time) (*Machine, error) {
	s, events, err := readWithHistory(ctx, g)
	if err != nil {
		return nil, err
	}
	p := Of(s, g.Name(), now)
	found := named(p.Machines, name) // a machine that was installed again has its name in the history too
	if len(found) == 0 {
		found = named(p.known(events, now), name)
	}
	switch {
	case len(found) == 0 && force:
		found = []Machine{{ID: name}}
	case len(found) == 0:
		return nil, &NameError{0, fmt.Sprintf("no machine of the group is called %q", name)}
	case slices.ContainsFunc(found, func(m Machine) bool { return m.ID != found[0].ID }):
		return nil, ambiguous(name, found)
	}
	return &found[0], nil
}

// FindHeld returns the machine on hold that has this id or host name. It returns [slots.ErrNotOnHold] if there
// is none, and a [*NameError] if there are several.
func FindHeld(ctx context.Context, g *slots.Group, name string, now time.Time) (*Machine, error) {
	s, err := g.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	if damage := s.Stops(g.Name()); damage != nil && damage.ID == "" {
		return nil, damage
	}
	p := Of(s, g.Name(), now)
	var found []Machine
	for _, h := range p.Schedule.Holds {
		isRenamed := slices.ContainsFunc(named(p.Machines, name), func(m Machine) bool { return m.ID == h.ID })
		if isCalled(h.ID, h.Hostname, name) || isRenamed {
			found = append(found, Machine{ID: h.ID, Hostname: h.Hostname})
		}
	}
	switch len(found) {
	case 0:
		return nil, fmt.Errorf("%q: %w", name, slots.ErrNotOnHold)
	case 1:
		return &found[0], nil
	}
	return nil, ambiguous(name, found)
}

func named(machines []Machine, name string) []Machine {
	return slices.DeleteFunc(slices.Clone(machines), func(m Machine) bool { return !isCalled(m.ID, m.Hostname, name) })
}

// isCalled reports whether name is the id of a machine, or its host name with or without the domain.
func isCalled(id, hostname, name string) bool {
	return id == name || hostname != "" && (slots.SameHost(hostname, name) || line.Printable(hostname) == name)
}

// Location has the groups that know a name, each list in ascending order.
type Location struct {
	Homes   []string // list a machine of that name, or have its agent
	Slots   []string // have given it a slot
	Holds   []string // have it on hold
	Similar []string // have a machine whose id or host name begins with the name
}

// Locate looks for an id or a host name in all groups of machines. The plans of those also show the restarts of units.
func Locate(s *slots.Snapshot, name string, now time.Time) (found Location) {
	for _, group := range slices.Sorted(maps.Keys(s.Groups)) {
		if unitname.IsGroup(group) {
			continue
		}
		g := s.Groups[group]
		var machines []Machine
		for _, a := range g.Agents {
			machines = append(machines, Machine{ID: a.ID, Hostname: a.Hostname})
		}
		for _, m := range g.Machines {
			machines = append(machines, Machine{ID: m.ID, Hostname: m.Hostname})
		}
		if len(named(machines, name)) > 0 {
			found.Homes = append(found.Homes, group)
		} else if len(find(machines, name)) > 0 {
			found.Similar = append(found.Similar, group)
		}
		if slices.ContainsFunc(g.Holders, func(r slots.Record) bool { return isCalled(r.ID, r.Hostname, name) }) {
			found.Slots = append(found.Slots, group)
		}
		if slices.ContainsFunc(Current(g.Schedule, now).Holds, func(h slots.MachineHold) bool { return isCalled(h.ID, h.Hostname, name) }) {
			found.Holds = append(found.Holds, group)
		}
	}
	return found
}
