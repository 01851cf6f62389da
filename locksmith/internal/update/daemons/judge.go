package daemons

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

const (
	// SettleTime is how long a daemon must run after its start until that counts. Type=simple is active even if it exits at once.
	SettleTime = 5 * time.Second
	// minRun tells a daemon that exits with 0 instead of starting from one that has done some work.
	minRun = time.Second
)

// Verdict names the daemons of a list that are not known to work.
type Verdict struct {
	Dead     []string // they are down, and systemd does not start them again
	Crashing []string // they have crashed, and systemd restarts them
	Disabled []string // they run, but are no longer enabled, so the next boot would not start them
	// Restarting daemons may do so by habit: they are flaky and have crashed, or have exited with 0 right after their start.
	Restarting []string
	Unsettled  []string // they start or stop, or have run for less than SettleTime
	Left       []string // they are down, and need not run anymore
}

// Failing returns the daemons that are worse off than before the update.
func (v Verdict) Failing() []string { return slices.Concat(v.Dead, v.Crashing, v.Disabled) }

// Judge looks at each daemon of a list once. A crash counts if the daemon has come back from it later than since.
func (m Machine) Judge(ctx context.Context, list List, since, now time.Time) (Verdict, error) {
	m = m.withSnapshot()

	var v Verdict
	for i := range list {
		if err := m.judge(ctx, &v, &list[i], since, now); err != nil {
			return Verdict{}, err
		}
	}
	return v, nil
}

// judge adds one daemon to a verdict, unless it works.
func (m Machine) judge(ctx context.Context, v *Verdict, d *Daemon, since, now time.Time) error {
	c, err := m.read(ctx, d.Name)
	if err != nil {
		return err
	}

	m.noteEndOfStop(d, c)
	if !d.Counts() || m.ignores(d.Name) {
		return nil
	}

	if d.Kind != Service && !c.OneShot && c.Restarts > 0 { // it has become a daemon, whose crashes count
		d.Kind, d.Before = Service, New
	}
	if d.Kind != Service {
		return m.judgeOneshotOrMount(ctx, v, d, c, now)
	}

	if err := m.correctEarlier(ctx, d); err != nil {
		return err
	}

	hasFinished, err := m.hasFinished(ctx, d, c)
	if err != nil || hasFinished {
		return err
	}

	isNotNeededYet, err := m.isNotNeededYet(ctx, d, c)
	if err != nil || isNotNeededYet {
		return err
	}

	isDead, err := m.isDead(ctx, c)
	if err != nil {
		return err
	}

	hasCrashed := m.hasCrashed(ctx, c, since)
	if !d.RecoveredAt.IsZero() && !hasCrashed { // its update is over, so only a death counts
		if !isDead {
			return nil
		}
		if hasDied, err := m.hasDied(ctx, c); err != nil || !hasDied {
			return err
		}
	}

	isDisabled, err := m.isDisabled(ctx, d)
	if err != nil {
		return err
	}

	var group *[]string
	switch {
	case isDead:
		group = &v.Dead
	case hasCrashed && d.Before != Flaky:
		group = &v.Crashing
	case isDisabled:
		group = &v.Disabled
	case hasCrashed, !d.IsWorker && c.State() == systemd.Pausing && c.LastRun < minRun:
		group = &v.Restarting
	case isUnsettled(d, c, now):
		group = &v.Unsettled
	default:
		return nil
	}

	if (d.IsElected || isGated(c)) && m.runsElsewhere(ctx, d.Name) {
		return nil
	}

	hasLeft, err := m.hasLeft(ctx, d, c)
	if err != nil {
		return err
	}

	if !hasLeft {
		*group = append(*group, d.Name)
	} else if isDead {
		v.Left = append(v.Left, d.Name)
	}
	return nil
}

// HasFailed reports whether a service that is no job has failed, or has crashed as for Judge. It is for the units of an elected
// service, which stop whenever the service moves.
func (m Machine) HasFailed(ctx context.Context, name string, since time.Time) (bool, error) {
	c, err := m.read(ctx, name)
	if err != nil || c.IsJob() || m.ignores(name) {
		return false, err
	}
	return c.State() == systemd.Failed || m.hasCrashed(ctx, c, since), nil
}

// hasFinished reports whether a service has ended cleanly, and is not missed: the update has brought it, or a timer starts it again.
func (m Machine) hasFinished(ctx context.Context, d *Daemon, c *systemd.Unit) (bool, error) {
	state := c.State()
	hasEnded := state == systemd.Stopped || state == systemd.Exited || state == systemd.Pausing
	if !c.IsJob() {
		return d.Before == New && hasEnded, nil
	}
	if !hasEnded && state != systemd.Idle {
		return false, nil
	}

	if d.Before == New || isGated(c) || c.OneShot {
		return true, nil
	}
	return m.startsOnDemand(ctx, c)
}

// isNotNeededYet reports whether a daemon has not started since a reboot because only a unit that comes later pulls it in: the job of
// a timer, the service of a socket, or an elected service.
func (m Machine) isNotNeededYet(ctx context.Context, d *Daemon, c *systemd.Unit) (bool, error) {
	wasTried := c.Starts != 0 || d.RestartedIn == m.BootID
	if d.BootID == m.BootID || wasTried || !c.IsInactive() {
		return false, nil
	}
	if len(c.Triggers) > 0 || isGated(c) { // other rules know whether it can start
		return false, nil
	}

	isPartOfBoot, err := m.isPartOfBoot(ctx, c)
	if err != nil || isPartOfBoot {
		return false, err
	}
	return m.isEnabled(ctx, c)
}

// isDown reports whether a daemon in this state has no process, and gets none by itself.
func isDown(state systemd.State) bool {
	return state == systemd.Failed || state == systemd.Stopped || state == systemd.Exited
}

// isDead is isDown, and also holds for an idle daemon that demand cannot start. A helper that rests with its owner is not dead.
func (m Machine) isDead(ctx context.Context, c *systemd.Unit) (bool, error) {
	if rests, err := m.restsWithOwner(ctx, c); err != nil || rests {
		return false, err
	}
	if state := c.State(); state != systemd.Idle {
		return isDown(state), nil
	}

	canStart, err := m.startsOnDemand(ctx, c)
	return !canStart, err
}

// isUnsettled leaves out a daemon that Restart= or its socket starts again and again, because a worker may never run for long.
func isUnsettled(d *Daemon, c *systemd.Unit, now time.Time) bool {
	if c.Restarts > 0 || (d.IsWorker && hasSocket(c)) {
		return false
	}

	state := c.State()
	isYoung := state == systemd.Running && now.Sub(c.ActiveSince).Abs() < SettleTime
	return isYoung || state == systemd.Starting || state == systemd.Stopping
}

// hasCrashed reports whether a service has yet to come back from a crash, or has done so later than since. With Restart= or a busy
// socket, a daemon that keeps crashing is running at almost any moment.
func (m Machine) hasCrashed(ctx context.Context, c *systemd.Unit, since time.Time) bool {
	state := c.State()
	isRecent := state == systemd.Starting || (state == systemd.Running && c.ActiveSince.After(since))
	if !isRecent || (c.Restarts == 0 && !hasSocket(c)) {
		return state == systemd.Crashed
	}

	// systemd does not count the starts by a socket, so only the journal tells whether there was an earlier run.
	last := m.Systemd.LastResult(ctx, c.ID)
	hasEndedBefore := c.Restarts > 0 || last != systemd.Result{}
	return hasEndedBefore && !c.IsEndByDesign(last)
}

// runsElsewhere reports whether this machine stands by for an elected service, or takes no part in its election.
func (m Machine) runsElsewhere(ctx context.Context, name string) bool {
	status, err := m.Candidates.Status(ctx, name)
	return errors.Is(err, standby.ErrNoCandidate) || (err == nil && status.IsStandby())
}

// hasLeft reports whether a daemon is no longer meant to run on this machine.
func (m Machine) hasLeft(ctx context.Context, d *Daemon, c *systemd.Unit) (bool, error) {
	if c.Load.IsNotFound() || c.Load.IsMasked() {
		return !m.isUnlinked(d, c), nil
	}
	if isGated(c) {
		return false, nil
	}

	staysOff, err := m.isMeantToStayOff(ctx, d, c)
	if err != nil || staysOff {
		return staysOff, err
	}

	startsAtBoot, err := m.startsAtBoot(ctx, c)
	if err != nil || startsAtBoot {
		return false, err
	}

	if d.isEnabled() { // a package can disable it as well as an operator can
		return false, nil
	}
	if d.Boot != NotAtBoot { // the link, device or target that started it is gone, which explains a stop but no failure
		isExcused := d.IsElected || !d.ExcusedAt.IsZero()
		return isExcused || c.IsInactive() || m.hasFailedInStop(ctx, c), nil
	}

	// A daemon that was never enabled may be a job, or belong to a cluster manager. So its clean end counts only if it
	// falls into the installation, or if the daemon has been started since.
	hasOtherCause := d.IsDrained || d.MayEnd || d.BootID != m.BootID
	return hasOtherCause && c.IsInactive() && d.RestartedIn != m.BootID, nil
}
