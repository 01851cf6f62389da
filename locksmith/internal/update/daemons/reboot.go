package daemons

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// This file has the rules that hold only after a plain reboot. No package has run then, so what is disabled or turned off is meant
// to be. And the list may be an hour old, and have had no handover.

// AfterPlainReboot returns the machine for judging a list that belongs to no update.
func (m Machine) AfterPlainReboot() Machine {
	m.isPlainReboot = true
	return m
}

// Missed returns the daemons of an earlier list that worked after a time, are down in the current list, and are still enabled.
// The next boot must start them, although they did not run up to it.
func (m Machine) Missed(ctx context.Context, current, earlier List, since time.Time) (missed List, _ error) {
	m = m.withSnapshot()

	for _, d := range earlier {
		wasWorking := d.Counts() && !d.RecordedAt.Before(since)
		if !wasWorking || current.counts(d.Name) {
			continue
		}

		c, err := m.read(ctx, d.Name)
		if err != nil {
			return nil, err
		}
		isEnabled, err := m.isEnabled(ctx, c)
		if err != nil {
			return nil, err
		}
		if isEnabled {
			missed = append(missed, d)
		}
	}
	return missed, nil
}

// With returns a list that also has those of the missed daemons that do not count in l.
func (l List) With(missed List) List {
	added := slices.DeleteFunc(slices.Clone(missed), func(d Daemon) bool { return l.counts(d.Name) })
	kept := slices.DeleteFunc(slices.Clone(l), func(d Daemon) bool { return added.Has(d.Name) })
	return append(kept, added...)
}

func (l List) counts(name string) bool {
	i := l.index(name)
	return i >= 0 && l[i].Counts()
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
