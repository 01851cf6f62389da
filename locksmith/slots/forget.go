package slots

import (
	"strings"

	"github.com/coordd/coordd/locksmith/shell"
)

// A machine that was retired or switched off looks like one that has crashed, so others wait for it until an operator forgets it.
// Whatever tells of that wait also gives the command.

// ForgetCommand returns the command after which nobody waits for the machine of a record that [Record.IsAbsent].
func (r *Record) ForgetCommand() string {
	if r.needsID {
		return shell.Forget(r.Group, r.ID)
	}
	return shell.Forget(r.Group, r.Name())
}

// howToForget returns the end of a refusal that r causes. It is empty if r is nil, or has a slot.
func (r *Record) howToForget() string {
	switch {
	case r == nil || !r.IsAbsent():
		return ""
	case r.isUnhealthy():
		return "; repair " + r.Name() + " or, to continue while it is down, run: " + r.ForgetCommand()
	}
	return "; if " + r.Name() + " is gone for good, was reinstalled or no longer runs an agent, run: " + r.ForgetCommand()
}

// likelierGone returns the one of two machines that a refusal should advise to forget: missing ones come before silent ones,
// and those before unhealthy ones. Either may be nil. It returns nil if neither can be forgotten.
func likelierGone(a, b *Record) *Record {
	for _, phase := range []Phase{Missing, Silent, unhealthyPhase} {
		isA, isB := a != nil && a.Phase == phase, b != nil && b.Phase == phase
		if isA && (!isB || a.Name() <= b.Name()) {
			return a
		}
		if isB {
			return b
		}
	}
	return nil
}

// toForgetOutside is [usage.toForget] for all zones but one.
func (u *usage) toForgetOutside(zone string) (found *Record) {
	for other, r := range u.toForgetIn {
		if other != zone {
			found = likelierGone(found, r)
		}
	}
	return found
}

// namesakes tells which of the silent and missing machines of a group 'forget' cannot find by their host name. A machine that was
// reinstalled twice has left two entries with one name.
type namesakes struct {
	names, ids map[string]int // how many of the machines have each
}

func namesakesAmong(machines []*Machine) namesakes {
	n := namesakes{names: map[string]int{}, ids: map[string]int{}}
	for _, m := range machines {
		n.names[shortName(m)]++
		n.ids[m.ID]++
	}
	return n
}

// needsID reports whether only the id is unique. Clones share it.
func (n namesakes) needsID(m *Machine) bool { return n.names[shortName(m)] > 1 && n.ids[m.ID] == 1 }

// silentRecord returns the record of one of the machines, for the rules of the stages.
func (n namesakes) silentRecord(m *Machine) Record {
	r := m.record()
	r.Phase, r.needsID = Silent, n.needsID(m)
	return r
}

// shortName returns the name of a machine without its domain, as commands accept it.
func shortName(m *Machine) string {
	name, _, _ := strings.Cut(strings.ToLower(m.Name()), ".")
	return name
}
