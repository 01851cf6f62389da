package daemons

import (
	"context"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// This file has the rules that hold only after a plain reboot. No package has run then, so what is disabled or turned off is meant
// to be. And the list may be an hour old, and have had no handover.

// AfterPlainReboot returns the machine for judging a list that belongs to no update.
func (m Machine) AfterPlainReboot() Machine {
	m.isPlainReboot = true
	return m
}

// followsPlainReboot reports whether a plain reboot has happened since a daemon was recorded. A drain that was undone is none.
func (m Machine) followsPlainReboot(d *Daemon) bool { return m.isPlainReboot && d.BootID != m.BootID }

// isMeantToStayOff reports whether a daemon is down because a plain reboot was not meant to start it. That explains no failure.
func (m Machine) isMeantToStayOff(ctx context.Context, d *Daemon, c *systemd.Unit) (bool, error) {
	if !m.followsPlainReboot(d) {
		return false, nil
	}
	if !c.IsInactive() && !m.hasFailedInStop(ctx, c) {
		return false, nil
	}
	if c.IsTurnedOff {
		return true, nil
	}

	// It cannot run without a unit that stays off. If the handover has stranded it, though, it runs on no machine.
	needs := func(u *systemd.Unit) []string { return slices.Concat(u.BindsTo, u.Requisite) }
	staysOff := func(u *systemd.Unit) bool { return u.IsTurnedOff || m.isElectedElsewhere(ctx, u) }
	lacksUnit, err := m.reaches(ctx, c, needs, staysOff)
	if err != nil {
		return false, err
	}
	if lacksUnit && !d.IsStranded {
		return true, nil
	}

	if d.IsGenerated && !c.IsWanted() { // no operator has removed that link: the generator may miss a file, like a plain condition
		return false, nil
	}

	isAskedFor, err := m.isAskedFor(ctx, c)
	return !isAskedFor, err
}

// isAskedFor is startsAtBoot without the chains that lead through an elected service on its standby, or through a socket or timer
// that is turned off. Any other unit that is skipped or has failed still asks for its dependencies.
func (m Machine) isAskedFor(ctx context.Context, c *systemd.Unit) (bool, error) {
	effectiveStarters := func(u *systemd.Unit) []string {
		isDeadTrigger := u.IsTurnedOff && len(u.Activates) > 0
		if isDeadTrigger || m.isElectedElsewhere(ctx, u) {
			return nil
		}
		return starters(u)
	}
	return m.reaches(ctx, c, effectiveStarters, isBootRoot)
}

func (m Machine) isElectedElsewhere(ctx context.Context, c *systemd.Unit) bool {
	return isGated(c) && m.runsElsewhere(ctx, c.ID)
}
