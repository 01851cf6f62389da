package plan

import (
	"slices"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// addDefaultLock adds a machine of the group that is locked with a slot of the default group.
func (b *builder) addDefaultLock(r slots.Record) {
	why := reason.New(reason.Busy, "its lock in group "+r.Group+" counts here too; "+r.HowToRelease())
	if m := b.holding(r.Request); m != nil {
		m.because(why)
		return
	}

	m := holder(r, b.agentOf(r.Request))
	m.because(why)
	b.add(m)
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
		if isOfGroup || orUnlisted && r.ID == name && !isListed(s, r.ID) {
			found, ids = append(found, r), append(ids, r.ID)
		}
	}

	switch len(found) {
	case 0:
		return nil, slots.ErrNotHeld
	case 1:
		return &found[0], nil
	}
	return nil, severalIDs(name, ids)
}

// isListed reports whether any group lists a machine with this ID.
func isListed(s *slots.Snapshot, id string) bool {
	for _, g := range s.Groups {
		if slices.ContainsFunc(g.Machines, func(m slots.Machine) bool { return m.ID == id }) {
			return true
		}
	}
	return false
}
