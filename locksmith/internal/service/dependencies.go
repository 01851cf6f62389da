package service

import (
	"context"
	"path/filepath"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// dependencies returns the units that a unit starts.
func dependencies(c *systemd.Unit) []string {
	return slices.Concat(c.Wants, c.Requires, c.BindsTo, c.Upholds, c.Activates)
}

// unitsOnDemand returns the units that the set starts, also indirectly, and that are neither parts nor meant for all machines.
// The gate does not cover them: a failed condition skips a unit, but not what the unit pulls in. Nor does a handover stop them.
func (u *Unit) unitsOnDemand(ctx context.Context, s *set) (found []string) {
	seen := map[string]bool{"-.mount": true, "tmp.mount": true} // systemd adds these two itself
	for _, c := range s.shared {
		seen[c.ID] = true
	}
	var queue []string
	for _, c := range s.owned() {
		seen[c.ID] = true
		queue = append(queue, dependencies(c)...)
	}
	for ; len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		if seen[name] || slices.Contains([]string{".slice", ".device"}, filepath.Ext(name)) {
			continue
		}
		seen[name] = true
		c, err := u.readOf(ctx, name) // after an error, the next survey asks again
		if err != nil || !c.Load.IsLoaded() || u.hasAnyGate(&c) || u.isForAllMachines(ctx, s, &c) {
			continue
		}
		if !isTarget(name) {
			found = append(found, name)
		}
		queue = append(queue, dependencies(&c)...)
	}
	slices.Sort(found)
	return found
}

// hasAnyGate reports whether a unit needs the permit of this election or of another one.
func (u *Unit) hasAnyGate(c *systemd.Unit) bool {
	return slices.ContainsFunc(c.Needs, func(path string) bool {
		election := filepath.Base(filepath.Dir(path))
		return path == filepath.Join(u.Dir.Of(election), permitFile)
	})
}

// isForAllMachines reports whether the system starts a unit without the set: through a chain of dependencies or sockets that begins
// at one of systemd's own units, or at the default target. For a mount, only a chain of targets counts, because a service that
// mounts the leader's disk on each machine is a mistake.
func (u *Unit) isForAllMachines(ctx context.Context, s *set, unit *systemd.Unit) bool {
	seen := map[string]bool{unit.ID: true}
	for _, c := range s.owned() {
		seen[c.ID] = true
	}
	for queue := []*systemd.Unit{unit}; len(queue) > 0; queue = queue[1:] {
		c := queue[0]
		users := slices.Concat(c.WantedBy, c.RequiredBy, c.BoundBy, socketsOf(c))
		isDefaultTarget := isTarget(c.ID) && c.IsActive() && len(users) == 0
		if c.IsSpecial || isDefaultTarget {
			return true
		}
		for _, name := range users {
			if seen[name] || (isMount(unit.ID) && !isTarget(name)) {
				continue
			}
			seen[name] = true
			user, err := u.readOf(ctx, name)
			if err != nil { // the next survey asks again
				return true
			}
			if !u.hasAnyGate(&user) {
				queue = append(queue, &user)
			}
		}
	}
	return false
}

func socketsOf(c *systemd.Unit) []string {
	return slices.DeleteFunc(slices.Clone(c.Triggers), func(name string) bool { return !isSocket(name) })
}
