// Package machine identifies machines, and compares the kernels that they run.
package machine

import (
	"slices"
	"strings"
)

// Identity is what is known about which machine a record is of. All but the ID may be unknown.
type Identity struct {
	ID       string // unique in the group, unless a machine was cloned with it
	Group    string // of the machine's agent
	Hostname string
	BootID   string
	Boots    []string // earlier boot ids
}

// Is reports whether both are one machine. They are if they have the same ID, unless their groups differ, or their host names
// show that one is a clone. A common boot id shows that the machine was only renamed.
func (i Identity) Is(other Identity) bool {
	if i.ID != other.ID || i.Group != "" && other.Group != "" && i.Group != other.Group {
		return false
	}
	return i.Hostname == "" || other.Hostname == "" || SameHost(i.Hostname, other.Hostname) ||
		i.HasBooted(other.BootID) || other.HasBooted(i.BootID)
}

// HasBooted reports whether the machine runs or has run under a boot id.
func (i Identity) HasBooted(bootID string) bool {
	return bootID != "" && (i.BootID == bootID || slices.Contains(i.Boots, bootID))
}

// SameHost reports whether two names can be those of one machine: one may lack the domain.
func SameHost(a, b string) bool {
	a, b = strings.ToLower(a), strings.ToLower(b)
	return a == b || strings.HasPrefix(a, b+".") || strings.HasPrefix(b, a+".")
}
