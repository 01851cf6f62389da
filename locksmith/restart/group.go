package restart

import (
	"context"
	"fmt"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/slots"
)

// IsGroup reports whether a group is that of a unit's restarts, such as unit-nginx.service. Such a group lists no machines.
func IsGroup(name string) bool { return unitname.IsGroup(name) }

// IsTemplateGroup reports whether a group has the limit for all instances of a template, such as unit-ceph-mon@.service.
func IsTemplateGroup(name string) bool { return IsGroup(name) && TemplateOf(name) == name }

// HasFullName reports whether the name of a group ends with the type of its unit. Restarts use only such groups by themselves.
func HasFullName(group string) bool { return unitname.Full(group) == group }

// UnusedWarning returns a warning if no recent restart has used the group of a unit, because its name may be wrong.
// It returns "" otherwise, and if the store does not answer.
func UnusedWarning(ctx context.Context, g *slots.Group) string {
	const recentEvents = 100
	name := g.Name()
	if IsTemplateGroup(name) && HasFullName(name) { // the history is in the groups of its instances
		return ""
	}

	events, err := g.History(ctx, recentEvents)
	if err != nil {
		return ""
	}
	if slices.ContainsFunc(events, func(e slots.Event) bool { return e.Kind == slots.Granted }) {
		return ""
	}

	if !HasFullName(name) {
		return fmt.Sprintf("no restart has used group %s. That of a service has its full name: %s", name, unitname.Full(name))
	}
	return fmt.Sprintf("no restart has used group %s yet. Check the name of the unit.", name)
}
