package audit

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// unitsOnDemand returns the units that the set starts, also indirectly, and that are neither parts nor meant for all machines.
// The gate does not cover them: a failed condition skips a unit, but not what the unit pulls in. Nor does a handover stop them.
func (a Auditor) unitsOnDemand(ctx context.Context, s *unit.Set) (found []string) {
	seen := map[string]bool{"-.mount": true, "tmp.mount": true} // systemd adds these two itself
	for _, c := range s.Shared {
		seen[c.ID] = true
	}
	var queue []string
	for _, c := range s.Owned() {
		seen[c.ID] = true
		queue = append(queue, c.StartedUnits()...)
	}
	for ; len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		if seen[name] || slices.Contains([]string{".slice", ".device"}, filepath.Ext(name)) {
			continue
		}
		seen[name] = true
		c, err := a.ReadOf(ctx, name) // after an error, the next survey asks again
		if err != nil || !c.Load.IsLoaded() || a.hasAnyGate(&c) || a.isForAllMachines(ctx, s, &c) {
			continue
		}
		if !unitname.IsTarget(name) {
			found = append(found, name)
		}
		queue = append(queue, c.StartedUnits()...)
	}
	slices.Sort(found)
	return found
}

// hasAnyGate reports whether a unit needs the permit of this election or of another one.
func (a Auditor) hasAnyGate(c *systemd.Unit) bool {
	return slices.ContainsFunc(c.Needs, func(path string) bool {
		election := filepath.Base(filepath.Dir(path))
		return path == filepath.Join(a.Dir.Of(election), unit.PermitFile)
	})
}

// isForAllMachines reports whether the system starts a unit without the set: through a chain of dependencies or sockets that begins
// at one of systemd's own units, or at the default target. For a mount, only a chain of targets counts, because a service that
// mounts the leader's disk on each machine is a mistake.
func (a Auditor) isForAllMachines(ctx context.Context, s *unit.Set, unit *systemd.Unit) bool {
	seen := map[string]bool{unit.ID: true}
	for _, c := range s.Owned() {
		seen[c.ID] = true
	}
	for queue := []*systemd.Unit{unit}; len(queue) > 0; queue = queue[1:] {
		c := queue[0]
		users := slices.Concat(c.WantedBy, c.RequiredBy, c.BoundBy, c.Sockets())
		isDefaultTarget := unitname.IsTarget(c.ID) && c.IsActive() && len(users) == 0
		if c.IsSpecial || isDefaultTarget {
			return true
		}
		for _, name := range users {
			if seen[name] || (unitname.IsMount(unit.ID) && !unitname.IsTarget(name)) {
				continue
			}
			seen[name] = true
			user, err := a.ReadOf(ctx, name)
			if err != nil { // the next survey asks again
				return true
			}
			if !a.hasAnyGate(&user) {
				queue = append(queue, &user)
			}
		}
	}
	return false
}
