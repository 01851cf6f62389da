package plan

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

// Forget is [slots.Group.Forget] for the silent, missing or unhealthy machine with this id or host name, and returns it. A machine
// that was installed again has its name twice in the list: the one that is alive stays. Forget returns [slots.ErrNotMissing] if
// only other machines have the name, and otherwise a [*NameError] unless exactly one has.
func Forget(ctx context.Context, g *slots.Group, name, by, reason string, now time.Time) (*slots.Machine, error) {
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
		return &found[0], g.Forget(ctx, found[0], by, reason, now)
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

// forgettable returns the entries of the broken ones among some machines, as they are when they have been forgotten. An agent of
// an earlier release would undo that.
func forgettable(g *slots.GroupView, machines []Machine) (found []slots.Machine) {
	for _, entry := range g.Machines {
		isBroken := func(m Machine) bool { return m.IsBroken() && m.ID == entry.ID && m.Hostname == entry.Hostname }
		keepsIt := func(s slots.Status) bool { return entry.Is(&s) && s.CountsUnhealthy }
		if slices.ContainsFunc(machines, isBroken) && slices.ContainsFunc(g.Agents, keepsIt) {
			entry.Forgotten = true
			found = append(found, entry)
		}
	}
	return found
}
