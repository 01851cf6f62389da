package plan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// This file finds the machine that an operator means by an id or a host name. Each action looks among the machines that it can apply
// to: unlock among the holders, forget among those that others may wait for, and so on. So a name that two machines share still works
// if the action fits only one of them.

// FindForgettable returns the list entry of the silent, missing or unhealthy machine with this id or host name. A reinstalled machine
// has two entries with one name, and the one whose agent does not respond is chosen. If the name belongs only to machines that cannot
// be forgotten, the error is [slots.ErrNotMissing]. If it fits no machine or several, the error is a [*NameError].
func FindForgettable(s *slots.Snapshot, group, name string, now time.Time) (*slots.Machine, error) {
	var found []slots.Machine
	for _, a := range s.Absent(group) {
		if isCalled(a.ID, a.Hostname, name) {
			a.Forgotten = false // in the result, Forgotten means that the machine stays listed, and an absent one does not
			found = append(found, a.Machine)
		}
	}
	machines := named(Of(s, group, now).Machines, name)
	if len(found) == 0 && len(machines) > 0 {
		found = forgettable(s.Groups[group], machines)
	}

	switch {
	case len(found) == 1:
		return &found[0], nil
	case len(found) > 1, len(machines) == 0:
		var candidates []Machine
		for _, m := range found {
			candidates = append(candidates, Machine{ID: m.ID, Hostname: m.Hostname})
		}
		return nil, nameError(name, candidates)
	case machines[0].Holder != nil && machines[0].Holder.TakenBy == slots.TakenByAgent && machines[0].IsLostOrFailed():
		return nil, fmt.Errorf("%w: %q holds a slot; to release it too, run: %s", slots.ErrNotMissing, name, slots.GiveUpCommand(group, name))
	case machines[0].Holder != nil:
		return nil, fmt.Errorf("%w: %q holds a slot; %s", slots.ErrNotMissing, name, machines[0].Holder.HowToRelease())
	}
	return nil, fmt.Errorf("%w: the agent of %q is alive; stop it first, or wait a minute if it has crashed", slots.ErrNotMissing, name)
}

// forgettable returns the list entries of those machines that are broken. It sets Forgotten in each, because such a machine stays
// listed when it is forgotten.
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

// FindListed returns the machine of a group with this id or host name, and its entry in the list. Of several machines with the name,
// it prefers one that is lost or has failed. It returns a [*NameError] unless that leaves exactly one.
func FindListed(s *slots.Snapshot, group, name string, now time.Time) (*Machine, *slots.Machine, error) {
	entryOf := func(m Machine) int {
		return slices.IndexFunc(s.Groups[group].Machines, func(e slots.Machine) bool { return e.Identity().Is(m.Identity()) })
	}
	found := slices.DeleteFunc(named(Of(s, group, now).Machines, name), func(m Machine) bool { return entryOf(m) < 0 })

	troubled := slices.DeleteFunc(slices.Clone(found), func(m Machine) bool { return !m.IsLostOrFailed() })
	if len(troubled) > 0 {
		found = troubled
	}
	if len(found) != 1 {
		return nil, nil, nameError(name, found)
	}
	return &found[0], new(s.Groups[group].Machines[entryOf(found[0])]), nil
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
	if len(found) == 0 && force {
		return &Machine{ID: name}, nil
	}

	isOther := func(m Machine) bool { return m.ID != found[0].ID } // clones count as one
	if len(found) == 0 || slices.ContainsFunc(found, isOther) {
		return nil, nameError(name, found)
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
	// Fail if the terms of the group or of the cluster are unreadable. Damage with an ID is only that of one machine's slot.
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
	return nil, nameError(name, found)
}

// IDOf returns the id of the group's machine with this id or host name. For the default group, it also looks in the others.
// A name that no machine has is an id itself. IDOf returns a [*NameError] if several machines have the name.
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

	// A default lock counts in the group of its machine, but only if it has that machine's id.
	if len(ids) == 0 && g.Name() == slots.DefaultGroup {
		ids = listedIDs(snapshot, name)
	}

	if len(ids) == 0 || slices.Contains(ids, name) {
		return name, nil
	}
	return onlyID(name, ids)
}

// listedIDs returns the ids of the machines with this id or host name in the lists of all groups, each once.
func listedIDs(s *slots.Snapshot, name string) (ids []string) {
	for _, m := range s.Machines() {
		if isCalled(m.ID, m.Hostname, name) {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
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
		r := m.Holder
		if r == nil || r.Group != g.Name() {
			continue
		}
		if isCalled(r.ID, r.Name(), name) || isCalled(m.ID, m.Name(), name) { // it may have been renamed
			ids = append(ids, r.ID)
		}
	}

	id, err := onlyID(name, ids)
	if err != nil {
		return nil, err
	}
	return g.Find(ctx, id)
}

// FindDefaultLock returns the default lock of the machine of a group that has this ID or host name. With orUnlisted, the name may
// also be the ID of a lock whose machine no group lists, such as "maintenance". FindDefaultLock returns [slots.ErrNotHeld] if there
// is no such lock, and a [*NameError] if there are several.
func FindDefaultLock(s *slots.Snapshot, group, name string, orUnlisted bool) (*slots.Record, error) {
	var found []slots.Record
	var ids []string
	for _, r := range s.Holders() {
		if !r.IsDefaultLock() {
			continue
		}
		isOfGroup := r.IsOfGroup(group) && isCalled(r.ID, r.Hostname, name)
		isUnlisted := r.ID == name && !isListed(s, r.ID)
		if isOfGroup || orUnlisted && isUnlisted {
			found, ids = append(found, r), append(ids, r.ID)
		}
	}

	if _, err := onlyID(name, ids); err != nil {
		return nil, err
	}
	return &found[0], nil
}

// isListed reports whether any group lists a machine with this ID.
func isListed(s *slots.Snapshot, id string) bool {
	return slices.ContainsFunc(s.Machines(), func(m slots.Machine) bool { return m.ID == id })
}
