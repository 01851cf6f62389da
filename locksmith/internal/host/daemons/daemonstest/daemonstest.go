// Package daemonstest has a fake of the service manager, as package daemons uses it.
package daemonstest

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
)

// Systemd has the units that a test adds. The zero value has none.
type Systemd struct {
	Started []string // the units that were started or restarted, in order
	Err     error    // of the list of services
	FileErr error    // of the state of a unit file

	units map[string]*Unit
}

// Unit is a unit whose state a test changes.
type Unit struct {
	bus.Component
	Command    string // of its process
	LastResult string // of the run before a restart
	FailsStart bool
	LacksLinks bool   // it is disabled on the disk, and systemd has not reloaded
	OnStart    func() // may be nil
}

// Add adds a unit that has been running for a long time, and that nothing starts at a boot.
func (s *Systemd) Add(name string) *Unit {
	u := &Unit{}
	u.ID = name
	u.Load = "loaded"
	u.Cgroup = "/" + name
	u.Run(time.Time{})

	if s.units == nil {
		s.units = map[string]*Unit{}
	}
	s.units[name] = u
	return u
}

// Enable makes the boot start the unit.
func (u *Unit) Enable() *Unit {
	u.WantedBy = []string{"multi-user.target"}
	return u
}

// Run starts the unit at a time.
func (u *Unit) Run(at time.Time) {
	u.set("active", "running", "success")
	u.ActiveSince = at
	u.Restarts = 0
	u.Starts++
}

// Stop ends the unit cleanly.
func (u *Unit) Stop() { u.set("inactive", "dead", "success") }

// Fail ends the unit with an error.
func (u *Unit) Fail() { u.set("failed", "failed", "exit-code") }

// Break is Fail for a unit that also fails at each start.
func (u *Unit) Break() {
	u.Fail()
	u.FailsStart = true
}

// AwaitRestart ends a run with a result, after which RestartSec= passes.
func (u *Unit) AwaitRestart(result string) { u.set("activating", "auto-restart", result) }

// Restart is what Restart= does at a time, after a run with a result.
func (u *Unit) Restart(result string, at time.Time) {
	u.set("active", "running", "success")
	u.LastResult = result
	u.ActiveSince = at
	u.Restarts++
}

func (u *Unit) set(active, sub, result string) { u.Active, u.Sub, u.Result = active, sub, result }

// ServicesIn implements daemons.Systemd.
func (s *Systemd) ServicesIn(_ context.Context, states ...string) (names []string, _ error) {
	for name, u := range s.units {
		if strings.HasSuffix(name, ".service") && (slices.Contains(states, u.Active) || slices.Contains(states, u.Sub)) {
			names = append(names, name)
		}
	}
	return names, s.Err
}

// Component implements daemons.Systemd.
func (s *Systemd) Component(_ context.Context, name string) (c bus.Component, _ error) {
	if u := s.units[name]; u != nil {
		return u.Component, nil
	}

	c.Unit = bus.Unit{ID: name, Load: "not-found", Active: "inactive", Sub: "dead"}
	return c, nil
}

// Processes implements daemons.Systemd.
func (s *Systemd) Processes(_ context.Context, name string) ([]bus.Process, error) {
	return []bus.Process{{Command: s.units[name].Command}}, nil
}

// LastResult implements daemons.Systemd.
func (s *Systemd) LastResult(_ context.Context, name string) string { return s.units[name].LastResult }

// Start implements daemons.Systemd. Like the real one, it leaves an active unit alone.
func (s *Systemd) Start(ctx context.Context, name string) error {
	if s.units[name].IsActive() {
		return nil
	}
	return s.QueueRestart(ctx, name)
}

// FileState implements daemons.Systemd.
func (s *Systemd) FileState(_ context.Context, name string) (string, error) {
	if s.FileErr != nil {
		return "", s.FileErr
	}
	if u := s.units[name]; u != nil && len(u.WantedBy) > 0 && !u.LacksLinks {
		return "enabled", nil
	}
	return "disabled", nil
}

// QueueRestart implements daemons.Systemd. A unit that starts has settled at once.
func (s *Systemd) QueueRestart(_ context.Context, name string) error {
	s.Started = append(s.Started, name)

	u := s.units[name]
	u.Run(time.Time{})
	if u.FailsStart {
		u.Fail()
	}
	if u.OnStart != nil {
		u.OnStart()
	}
	return nil
}
