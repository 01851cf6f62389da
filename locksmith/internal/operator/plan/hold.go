package plan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// addSchedule adds what the schedule of the group means now.
func (p *Plan) addSchedule(g *slots.GroupView, now time.Time) {
	p.Schedule = Current(g.Schedule, now)
	if p.Schedule.IsZero() {
		return
	}
	if refused := p.Schedule.Refuses(now); refused != nil {
		p.Closed = refusal(refused).String()
	}
	for i := range p.Machines {
		p.Machines[i].addHold(p.Schedule.HoldOf(p.Machines[i].ID, now))
	}
	isForAll := len(p.Schedule.Windows)+len(p.Schedule.Blackouts) > 0 || p.Schedule.PauseBetweenSeconds > 0
	for _, a := range g.Agents {
		if !a.Listing && (isForAll || p.Schedule.HoldOf(a.ID, now) != nil) {
			p.Unscheduled = append(p.Unscheduled, cmp.Or(a.Hostname, a.ID))
		}
	}
}

// Current returns a schedule without the holds that have expired.
func Current(s slots.Schedule, now time.Time) slots.Schedule {
	s.Holds = slices.DeleteFunc(slices.Clone(s.Holds), func(h slots.MachineHold) bool { return !now.Before(h.Until) })
	return s
}

func (m *Machine) addHold(h *slots.MachineHold) {
	if m.Hold = h; h != nil {
		m.because(reason.Reason{Code: reason.OnHold, Until: h.Until, Detail: h.String()})
	}
}

// Held is a new hold.
type Held struct {
	slots.MachineHold
	Warnings []string `json:"warnings,omitempty"` // where it may not do what its operator expects
}

// Hold puts the machine with this id or host name on hold; h has the reason, the operator and the times. It returns a [*NameError]
// unless exactly one machine has the name. With force, an unknown name is taken for an id: FleetLock clients are not listed.
func Hold(ctx context.Context, g *slots.Group, name string, h slots.MachineHold, force bool) (*Held, error) {
	s, events, err := readWithHistory(ctx, g)
	if err != nil {
		return nil, err
	}
	p := Of(s, g.Name(), h.Since)
	found := named(p.Machines, name) // a machine that was installed again has its name in the history too
	if len(found) == 0 {
		found = named(p.known(events, h.Since), name)
	}
	switch {
	case len(found) == 0 && force:
		found = []Machine{{ID: name}}
	case len(found) == 0:
		return nil, &NameError{0, fmt.Sprintf("no machine of the group is called %q", name)}
	case slices.ContainsFunc(found, func(m Machine) bool { return m.ID != found[0].ID }):
		return nil, ambiguous(name, found)
	}
	h.ID, h.Hostname = found[0].ID, found[0].Hostname
	if err := g.PutOnHold(ctx, h); err != nil {
		return nil, err
	}
	if s, err = g.Snapshot(ctx); err != nil { // the machine may have got a slot just before the hold
		return &Held{h, []string{"cannot tell whether it holds a slot: " + err.Error()}}, nil
	}
	return &Held{h, holdWarnings(s, g.Name(), &h)}, nil
}

func named(machines []Machine, name string) []Machine {
	return slices.DeleteFunc(slices.Clone(machines), func(m Machine) bool { return !isCalled(m.ID, m.Hostname, name) })
}

// isCalled reports whether name is the id of a machine, or its host name with or without the domain.
func isCalled(id, hostname, name string) bool {
	return id == name || hostname != "" && (slots.SameHost(hostname, name) || line.Printable(hostname) == name)
}

func holdWarnings(s *slots.Snapshot, group string, h *slots.MachineHold) (warnings []string) {
	machines := Of(s, group, h.Since).Machines
	for _, m := range machines {
		if m.ID != h.ID {
			continue
		}
		if !m.Identity().Is(machine.Identity{ID: h.ID, Hostname: h.Hostname}) {
			warnings = append(warnings, m.Name()+" has the same machine id, so it is on hold too")
		}
		if m.Holder != nil && m.Holder.Home != "" {
			warnings = append(warnings, m.Name()+" holds a slot for a restart, and keeps it")
		} else if m.Holder != nil {
			warnings = append(warnings, m.Name()+" holds a slot ("+string(m.Phase)+"): only an agent that has not asked for the reboot yet gives it up")
		}
		if slices.ContainsFunc(machines, func(other Machine) bool { return other.Stage > m.Stage }) {
			warnings = append(warnings, "later stages wait for "+m.Name()+" while it needs a reboot")
		}
	}
	if g := s.Groups[group]; g != nil && slices.ContainsFunc(g.Agents, func(a slots.Status) bool { return a.ID == h.ID && !a.Listing }) {
		warnings = append(warnings, "the agent of "+h.Name()+" is of an earlier release and ignores the hold: upgrade or stop it")
	}
	return warnings
}

// Unhold ends the hold of the machine with this id or host name, and returns it. It returns [slots.ErrNotOnHold] if there
// is none, and a [*NameError] if there are several.
func Unhold(ctx context.Context, g *slots.Group, name, by string, now time.Time) (*slots.MachineHold, error) {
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
		return g.Unhold(ctx, found[0].ID, by, now)
	}
	return nil, ambiguous(name, found)
}
