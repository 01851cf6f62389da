package daemons

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// Start starts the daemons that are down and that a boot would start, each once, and notes that in the list. It returns their
// names, and does not wait for them. It never starts what the drain has stopped, a job, a oneshot service, a mount or an
// elected service. Call it again for those that must wait.
func (m Machine) Start(ctx context.Context, list List) (started []string, failed error) {
	phase := m.phase(list)
	for i := range list {
		d := &list[i]
		c, err := m.read(ctx, d.Name)
		if err != nil {
			return started, errors.Join(failed, err)
		}

		m.noteEndOfStop(d, c)
		if d.Before == Stopped { // if something else starts it later and it crashes, a start from here would hide that
			d.StartedIn = phase
		}

		if c.IsActive() && c.ActiveSince.After(d.RecordedAt) {
			d.RestartedIn = m.BootID
		} else if c.IsActive() && !c.HasJob {
			d.MayEnd = true
		}
		if d.Kind != Service || !d.Counts() || m.ignores(d.Name) {
			continue
		}
		if d.IsDrained || d.IsStranded || isGated(c) || c.IsJob() || d.StartedIn == phase {
			continue
		}
		if d.Before == Died && m.InstalledNothing {
			continue
		}

		action, err := m.choose(ctx, d, c, list)
		if err != nil {
			return started, errors.Join(failed, err)
		}
		if action != postpone {
			d.StartedIn = phase
		}
		if action != startNow {
			continue
		}

		d.RestartedIn = m.BootID
		if err := m.start(ctx, c); err != nil {
			failed = errors.Join(failed, fmt.Errorf("start %s: %w", d.Name, err))
			continue
		}
		started = append(started, d.Name)
	}
	return started, failed
}

// phase names the time in which a daemon is started once. That is a boot, but a start does not count while the drain keeps another
// daemon stopped: the first may need the second without saying so.
func (m Machine) phase(list List) string {
	if m.IsDrained && slices.ContainsFunc(list, func(d Daemon) bool { return d.IsDrained && d.Counts() }) {
		return m.BootID + " drained"
	}
	return m.BootID
}

// action is what Start does with a daemon.
type action int

const (
	leaveAlone action = iota
	postpone
	startNow
)

func (m Machine) choose(ctx context.Context, d *Daemon, c *systemd.Unit, list List) (action, error) {
	state := c.State()
	if state == systemd.Starting || state == systemd.Stopping {
		return postpone, nil
	}

	// Nobody may call an idle daemon in the soak, so only a start tries its new version. One that was idle before stays so.
	isIdle := state == systemd.Idle && !c.StopsWhenUnneeded && !d.IsIdle
	if !c.Load.IsLoaded() || (!isDown(state) && !isIdle) {
		return leaveAlone, nil
	}

	hasFinished, err := m.hasFinished(ctx, d, c)
	if err != nil || hasFinished {
		return leaveAlone, err
	}

	// A cluster manager may have moved any other daemon to another machine, or its work may be done.
	startsAtBoot, err := m.startsAtBoot(ctx, c)
	needsTry := d.FailedInInstall && (d.Boot != NotAtBoot || isIdle)
	if err != nil || (!startsAtBoot && !needsTry) {
		return leaveAlone, err
	}

	if m.IsDrained {
		mustWait, err := m.pullsInDrained(ctx, c, list)
		if err != nil || mustWait {
			return postpone, err
		}
	}
	return startNow, nil
}

func (m Machine) start(ctx context.Context, c *systemd.Unit) error {
	if c.State() == systemd.Exited { // systemd does not start an active unit
		return m.Systemd.QueueRestart(ctx, c.ID)
	}
	return m.Systemd.Start(ctx, c.ID)
}
