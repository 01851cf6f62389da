package systemd

import (
	"slices"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
)

// StartedUnits returns the units that u starts: its dependencies, and those that it upholds or activates.
func (u *Unit) StartedUnits() []string {
	return slices.Concat(u.Wants, u.Requires, u.BindsTo, u.Upholds, u.Activates)
}

// Sockets returns the sockets that start u.
func (u *Unit) Sockets() []string {
	return slices.DeleteFunc(slices.Clone(u.Triggers), func(name string) bool { return !unitname.IsSocket(name) })
}

// StartsAtBoot reports whether a target pulls u in.
func (u *Unit) StartsAtBoot() bool {
	return slices.ContainsFunc(slices.Concat(u.WantedBy, u.RequiredBy), unitname.IsTarget)
}

// IsTask reports whether a service is meant to end, and is never active.
func (u *Unit) IsTask() bool { return u.OneShot && !u.RemainsAfterExit }

// RestartsAfterSuccess reports whether Restart= starts a service again that has exited with 0.
func (u *Unit) RestartsAfterSuccess() bool { return u.Restart == "always" || u.Restart == "on-success" }
