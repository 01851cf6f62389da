package slots

import (
	"cmp"

	"github.com/coordd/coordd/locksmith/internal/machine"
)

// A machine id alone does not identify a machine: clones share it, and machines are renamed or moved to another group. So each type
// that describes a machine has a method Identity, which returns its id, group, host name and boot ids as far as they are known.
// [machine.Identity.Is] compares two identities. An empty group or host name matches any.

// Identity returns the machine of the request. For a restart, the machine's group is Home, and is unknown if Home is empty.
func (r *Request) Identity() machine.Identity {
	if r.listing != nil { // a default lock has no group, so that it matches its machine's other records in either group
		return machine.Identity{ID: r.ID, Hostname: r.listing.hostname}
	}

	i := machine.Identity{ID: r.ID, Group: cmp.Or(r.Home, r.Group), Hostname: r.Hostname, BootID: r.BootID}
	if r.lacksHome() {
		i.Group = ""
	}
	return i
}

// Identity returns the machine that has reported the status.
func (s *Status) Identity() machine.Identity {
	i := machine.Identity{ID: s.ID, Group: s.Group, Hostname: s.Hostname, BootID: s.BootID}
	if s.PreviousBoot != "" {
		i.Boots = []string{s.PreviousBoot}
	}
	return i
}

// Identity returns the machine of the entry.
func (m *Machine) Identity() machine.Identity {
	return machine.Identity{ID: m.ID, Group: m.Group, Hostname: m.Hostname, BootID: m.BootID}
}

// SameHost is [machine.SameHost].
func SameHost(a, b string) bool { return machine.SameHost(a, b) }

// MayBeSameHost is [SameHost] for records that need not have a host name.
func MayBeSameHost(a, b string) bool {
	return machine.Identity{Hostname: a}.Is(machine.Identity{Hostname: b})
}

// mayShareHost reports whether r may be of the machine other. It is [machine.Identity.Is], except that it ignores the groups if
// both have a host name, because a command may have been given the wrong group.
func (r *Request) mayShareHost(other machine.Identity) bool {
	i := r.Identity()
	if r.Hostname != "" && other.Hostname != "" {
		i.Group = ""
	}
	return i.Is(other)
}
