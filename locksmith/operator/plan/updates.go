package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has the table that shows which machines are behind with their updates and reboots.

// Updates says how far behind each machine of a group is. In JSON, it is the output of 'locksmithctl updates -o json' and of
// package webapi.
type Updates struct {
	Group    string           `json:"group"`
	Machines []MachineUpdates `json:"machines"` // by their last complete update: never, unknown, and then the oldest first
	Revision int64            `json:"revision"`
}

// MachineUpdates is one machine of [Updates].
type MachineUpdates struct {
	ID       string `json:"id"`
	Hostname string `json:"hostname,omitempty"`
	Kernel   string `json:"kernel,omitempty"`
	slots.Updates

	// RebootWanted says since when the machine's own triggers have been asking for a reboot. It is "never" if they ask for none.
	RebootWanted slots.Occurrence `json:"reboot_wanted"`

	Absent   bool      `json:"absent,omitempty"`   // its agent does not respond, so all this is what it has last reported
	LastSeen time.Time `json:"last_seen,omitzero"` // of a missing machine
}

// Name returns the host name or, without one, the id.
func (m *MachineUpdates) Name() string { return cmp.Or(m.Hostname, m.ID) }

// Identity returns what tells the machine from others.
func (m *MachineUpdates) Identity() machine.Identity {
	return machine.Identity{ID: m.ID, Hostname: m.Hostname}
}

// IsCurrent reports whether the machine responds, needs no reboot, and has got every package in an update after a given time.
func (m *MachineUpdates) IsCurrent(after time.Time) bool {
	switch {
	case m.Absent, m.RebootWanted.Known != slots.KnownNever:
		return false
	case m.HasFailed, m.LeftOut != "", m.KeptBack != "":
		return false
	}
	return m.LastComplete.At.After(after)
}

// UpdatesOf returns the table of a group. It has each machine that has an agent or is listed, whether or not it has a slot.
func UpdatesOf(s *slots.Snapshot, group string) *Updates {
	u := &Updates{Group: group, Machines: []MachineUpdates{}, Revision: s.Revision}
	g := s.Groups[group]
	if g == nil {
		return u
	}

	isLeftOver := newBuilder(g).taken // the statuses from before a reboot into another name
	for i := range g.Agents {
		if a := &g.Agents[i]; !isLeftOver[a] {
			u.Machines = append(u.Machines, updatesOfStatus(a))
		}
	}
	for _, a := range s.Unheard(group) {
		u.Machines = append(u.Machines, updatesOfEntry(a))
	}

	for i := range u.Machines {
		last := &u.Machines[i].LastComplete
		last.Known = cmp.Or(last.Known, slots.NotKnown) // an earlier release does not say
	}
	slices.SortFunc(u.Machines, oldestFirst)
	return u
}

func updatesOfStatus(a *slots.Status) MachineUpdates {
	isUndecided := a.Undecided && !a.Unhealthy // an unhealthy machine always reports that it is undecided
	return MachineUpdates{
		ID: a.ID, Hostname: a.Hostname, Kernel: a.Kernel, Updates: a.Updates,
		RebootWanted: rebootWanted(a.WantedSince, a.NeedsReboot() || isUndecided),
	}
}

func updatesOfEntry(a *slots.Absence) MachineUpdates {
	isOfEarlierRelease := a.Updates == slots.Updates{} // such an entry may lack the wish for a reboot
	m := MachineUpdates{
		ID: a.ID, Hostname: a.Hostname, Kernel: a.Kernel, Updates: a.Updates,
		RebootWanted: rebootWanted(a.WantedSince, isOfEarlierRelease), Absent: true,
	}
	if a.Missing {
		m.LastSeen = a.Seen
	}
	return m
}

// rebootWanted returns since when a machine wants a reboot. mayWant says that it may want one even if since is zero.
func rebootWanted(since time.Time, mayWant bool) slots.Occurrence {
	switch {
	case !since.IsZero():
		return slots.OccurredAt(since)
	case mayWant:
		return slots.Occurrence{Known: slots.NotKnown}
	}
	return slots.Occurrence{Known: slots.KnownNever}
}

// oldestFirst is the order of [Updates.Machines].
func oldestFirst(a, b MachineUpdates) int {
	rank := func(m *MachineUpdates) int {
		return slices.Index([]slots.Knowledge{slots.KnownNever, slots.NotKnown, slots.KnownTime}, m.LastComplete.Known)
	}
	return cmp.Or(
		cmp.Compare(rank(&a), rank(&b)), a.LastComplete.At.Compare(b.LastComplete.At),
		cmp.Compare(a.Name(), b.Name()), cmp.Compare(a.ID, b.ID),
	)
}
