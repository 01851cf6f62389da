package plan

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
)

// Commands name a machine by its id or its host name, and either may be shared. This file has the rules by which a name matches.

// NameError says that a name does not identify exactly one machine.
type NameError struct {
	Found int // machines with this name
	text  string
}

func (e *NameError) Error() string { return e.text }

// nameError returns the error for a name that several machines have, or none.
func nameError(name string, found []Machine) *NameError {
	if len(found) == 0 {
		return &NameError{0, fmt.Sprintf("no machine of the group is called %q", name)}
	}

	var names []string
	for _, m := range found {
		names = append(names, m.Name()+" ("+m.ID+")")
	}
	return &NameError{len(found), fmt.Sprintf("%q may be any of %s", name, strings.Join(names, ", "))}
}

// onlyID returns the id of the one slot or machine that has a name. It returns [slots.ErrNotHeld] if there is none.
func onlyID(name string, ids []string) (string, error) {
	switch len(ids) {
	case 0:
		return "", slots.ErrNotHeld
	case 1:
		return ids[0], nil
	}
	return "", &NameError{len(ids), fmt.Sprintf("several machines are named %q: use one of the ids %s", name, strings.Join(ids, ", "))}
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

func named(machines []Machine, name string) []Machine {
	return slices.DeleteFunc(slices.Clone(machines), func(m Machine) bool { return !isCalled(m.ID, m.Hostname, name) })
}

// isCalled reports whether name is the id of a machine, or its host name with or without the domain.
func isCalled(id, hostname, name string) bool {
	if id == name {
		return true
	}
	if hostname == "" {
		return false
	}
	return slots.SameHost(hostname, name) || line.Printable(hostname) == name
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
