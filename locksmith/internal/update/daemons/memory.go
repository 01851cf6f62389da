package daemons

import (
	"context"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// Memory names the enabled daemons that ran in earlier updates of a machine. On a canary, such a daemon counts even if it has died
// since, unless somebody has stopped or disabled it. Otherwise the canary would vouch for a version that does not run on it.
//
// No update makes a machine forget a daemon. Whether it is still enabled is read from systemd when the memory is used.
type Memory struct {
	Ran []string
	New []string // those of Ran that only an installation has started so far, and that may be meant to end
}

// Add adds the daemons of an update that is over.
func (m *Memory) Add(list List) {
	for _, d := range list {
		if d.Kind != Service || !d.isEnabled() || d.IsJob || !d.Counts() {
			continue
		}

		if d.Before != New {
			m.New = slices.DeleteFunc(m.New, func(name string) bool { return name == d.Name })
		}
		if slices.Contains(m.Ran, d.Name) {
			continue
		}

		m.Ran = append(m.Ran, d.Name)
		if d.Before == New {
			m.New = append(m.New, d.Name)
		}
	}
}

// addMissing adds the daemons of Vouched that are enabled and down, and that a list lacks. One that somebody has stopped is only
// named in the report.
func (m Machine) addMissing(ctx context.Context, list List, now time.Time) (List, error) {
	for _, name := range m.Vouched.Ran {
		c, err := m.read(ctx, name)
		if err != nil {
			return nil, err
		}
		isOut := isDown(c.State()) || c.State() == systemd.Idle // one with a socket or a name on D-Bus is idle after a stop
		if list.Has(name) || m.ignores(name) || !c.Load.IsLoaded() || !isOut {
			continue
		}

		hasEndedCleanly := (c.HasEndedByItself() || c.HasExited()) && c.ExitStatus == 0
		if (hasEndedCleanly && slices.Contains(m.Vouched.New, name)) || c.IsJob() || isGated(c) {
			continue
		}

		isEnabled, err := m.isEnabled(ctx, c)
		if err != nil {
			return nil, err
		}
		if !isEnabled {
			continue
		}

		rests, err := m.restsWithOwner(ctx, c)
		if err != nil {
			return nil, err
		}
		if rests {
			continue
		}

		hasDied, err := m.hasDied(ctx, c)
		if err != nil {
			return nil, err
		}

		d := Daemon{Name: name, RecordedAt: now.UTC(), BootID: m.BootID, Before: Stopped, Boot: Enabled, File: linkedFile(c.File), KnowsLinks: true}
		if hasDied {
			d.Before = Died
		}
		list = append(list, d)
	}
	return list, nil
}

// noteEndOfStop lets a stopped daemon count again once anything has started it, be that the installation, a connection or the boot.
// Like a daemon that is new with the update, it may then end, but it must not fail.
func (m Machine) noteEndOfStop(d *Daemon, c *systemd.Unit) {
	if d.Before == Stopped && (d.BootID != m.BootID || c.StartedAt.After(d.RecordedAt)) {
		d.Before = New
	}
}

// hasDied reports whether a daemon is down although nobody has stopped it. For one that starts on demand, a clean exit is no death,
// but the failure of its socket is.
func (m Machine) hasDied(ctx context.Context, c *systemd.Unit) (bool, error) {
	if c.State() == systemd.Idle && c.ExitStatus == 0 {
		hasLostTrigger, err := m.hasAny(ctx, c.Triggers, (*systemd.Unit).HasFailed)
		if err != nil || hasLostTrigger {
			return hasLostTrigger, err
		}
		return m.lacksRequirement(ctx, c)
	}

	if c.HasExited() || ((c.HasFailed() || c.HasEndedByItself()) && !m.Systemd.WasStopped(ctx, c)) {
		return true, nil
	}
	return m.lacksRequirement(ctx, c)
}
