package daemons

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

const (
	crashLoopTime = time.Minute // a daemon that has crashed so shortly before an update is broken already
	flakyTime     = time.Hour   // one that has crashed so shortly before an update is flaky
)

// List has the daemons that must run after an update. It is saved as JSON, and another release may read it.
type List []Daemon

func (l List) index(name string) int {
	return slices.IndexFunc(l, func(d Daemon) bool { return d.Name == name })
}

// HasFailed reports whether a daemon of the list counts although it had failed when it was recorded.
func (l List) HasFailed() bool {
	return slices.ContainsFunc(l, func(d Daemon) bool { return d.Before == Died })
}

// Has reports whether a service is on the list.
func (l List) Has(name string) bool { return l.index(name) >= 0 }

// NoteJudged notes that an operator is told of the daemons that fail after the installation. It reports whether the list has changed.
func (l List) NoteJudged() (hasChanged bool) {
	for i := range l {
		if l[i].Progress == Unjudged {
			l[i].Progress, hasChanged = Judged, true
		}
	}
	return hasChanged
}

// NoteRetry notes that an operator has asked to repeat the update, and so accepts what is disabled. That does not hold if the update
// has failed before its daemons were judged, because nobody has heard of them then. The repetition may belong to a later rollout.
func (l List) NoteRetry() {
	for i := range l {
		if l[i].Progress == Judged {
			l[i].Progress = Retried
		}
	}
}

// Machine has the daemons of one boot.
type Machine struct {
	Systemd    Systemd
	Candidates handover.Candidates
	BootID     string
	// Ignored has patterns of the units that are neither started nor judged.
	Ignored []string
	// IsDrained says that the hooks before an update have run, and those after it have not.
	IsDrained bool
	// Vouched is empty unless the machine is a canary.
	Vouched Memory
	// InstalledNothing says that the update has changed no package. A start would then only hide why a daemon had failed.
	InstalledNothing bool
	// isPlainReboot is set by [Machine.AfterPlainReboot].
	isPlainReboot bool
}

// ignores reports whether a unit is neither started nor judged. That always holds for those that only delay the boot until
// the network is up, because they time out on many healthy machines, such as those with an unused interface.
func (m Machine) ignores(name string) bool {
	matches := func(pattern string) bool { return unitname.Matches(pattern, name) }
	waitsOnline := matches("*-wait-online.service") || matches("*-wait-online@*.service")
	return waitsOnline || slices.ContainsFunc(m.Ignored, matches)
}

// Record returns the daemons, oneshot services and mounts of the machine, and those of an earlier list that have not passed.
func (m Machine) Record(ctx context.Context, earlier List, now time.Time) (List, error) {
	m = m.withSnapshot()

	list, err := m.Unpassed(ctx, earlier, now)
	if err != nil {
		return nil, err
	}
	for i := range list {
		list[i].StartedIn, list[i].FailedInInstall, list[i].RecoveredAt = "", false, time.Time{}

		// Nobody can disable a daemon that was never enabled. So another update is how an operator goes on without it.
		list[i].MayEnd, list[i].RestartedIn = true, ""

		if list[i].Progress == Retried {
			if err := m.acceptDisabling(ctx, &list[i], now); err != nil {
				return nil, err
			}
		}
		list[i].Progress = Unjudged
	}

	err = m.eachDaemon(ctx, now, func(d Daemon, c *systemd.Unit) {
		state := c.State()
		if i := list.index(d.Name); i >= 0 {
			list[i].IsDrained = list[i].IsDrained || state != systemd.Failed
			if d.isEnabled() { // an operator may have enabled it again
				list[i].Boot, list[i].File = Enabled, d.File
			}
			return
		}

		// What has begun to run on a drained machine may be part of the drain, such as a maintenance page.
		if m.IsDrained && d.Boot == NotAtBoot && !earlier.Has(d.Name) {
			return
		}

		d.Before = m.conditionOf(ctx, &d, c, now)
		hasShortRuns := d.IsIdle || c.ActiveSince.After(now.Add(-crashLoopTime))
		d.IsWorker = c.Restarts > 0 || state == systemd.Pausing || (hasSocket(c) && hasShortRuns)
		d.IsDrained = !d.IsIdle
		list = append(list, d)
	})
	if err != nil {
		return nil, err
	}

	// This comes first, because a daemon that has exited looks like a service that has done its work.
	list, err = m.addMissing(ctx, list, now)
	if err != nil {
		return nil, err
	}
	return m.addOneshotsAndMounts(ctx, list, now)
}

// conditionOf tells how well a daemon works that is being recorded.
func (m Machine) conditionOf(ctx context.Context, d *Daemon, c *systemd.Unit, now time.Time) Condition {
	state := c.State()
	runs := state == systemd.Running || state == systemd.Pausing || state == systemd.Idle
	isBroken := !runs || m.hasCrashed(ctx, c, now.Add(-crashLoopTime))
	isVouched := d.isEnabled() && !d.IsJob && slices.Contains(m.Vouched.Ran, d.Name) && !m.ignores(d.Name)

	switch {
	case isBroken && isVouched:
		return Died
	case isBroken:
		return Broken
	case m.hasCrashed(ctx, c, now.Add(-flakyTime)):
		return Flaky
	}
	return Steady
}

// acceptDisabling is how a retry goes on with a daemon that is disabled by now. Until then, that may have been the work of a package.
// One that still runs is not excused: the operator must say what is meant, by enabling it or by stopping it.
func (m Machine) acceptDisabling(ctx context.Context, d *Daemon, now time.Time) error {
	if isDisabled, err := m.isDisabled(ctx, d); err != nil || !isDisabled {
		return err
	}

	c, err := m.read(ctx, d.Name)
	if err != nil {
		return err
	}
	if d.Kind != Service && c.IsActive() {
		return nil
	}
	if state := c.State(); isDown(state) || state == systemd.Idle { // one with a socket or a name on D-Bus is idle after a stop
		d.Boot, d.ExcusedAt = PulledIn, now.UTC()
	}
	return nil
}

// correctEarlier corrects an entry of an earlier release, which took a daemon with a runtime link for enabled. That works only
// while the link exists, so it must precede the reboot.
func (m Machine) correctEarlier(ctx context.Context, d *Daemon) error {
	if d.KnowsLinks || !d.isEnabled() {
		return nil
	}

	c, err := m.read(ctx, d.Name)
	if err != nil {
		return err
	}

	isLinked, err := m.reaches(ctx, c, starters, isBootTarget)
	if err != nil {
		return err
	}

	isEnabled, err := m.isEnabled(ctx, c)
	if err != nil {
		return err
	}

	d.KnowsLinks = true
	if isLinked && !isEnabled {
		d.Boot = PulledIn
	}
	return nil
}

// AddNew returns a list with the enabled daemons that the installation has started, such as one whose unit has a new name.
func (m Machine) AddNew(ctx context.Context, list List, now time.Time) (List, error) {
	m = m.withSnapshot()

	for i := range list {
		if err := m.correctEarlier(ctx, &list[i]); err != nil {
			return list, err
		}
	}

	err := m.eachDaemon(ctx, now, func(d Daemon, c *systemd.Unit) {
		if i := list.index(d.Name); i >= 0 {
			list[i].noteInstallation(c)
		}
		if d.Boot != NotAtBoot && !d.IsElected && !list.Has(d.Name) {
			d.Before = New
			list = append(list, d)
		}
	})
	return list, err
}

// noteInstallation notes what the installation has done to a daemon. One that a retry has excused counts again if
// the installation has started it, because the other machines will run it too.
func (d *Daemon) noteInstallation(c *systemd.Unit) {
	switch state := c.State(); {
	case d.ExcusedAt.IsZero():
		d.FailedInInstall = state == systemd.Failed || state == systemd.Crashed
	case c.StartedAt.After(d.ExcusedAt):
		d.Boot, d.ExcusedAt = Enabled, time.Time{}
	}
}

// eachDaemon visits the daemons that run, start, have failed or wait for a connection. One that was stopped is none of
// these, whatever the result of its stop was.
func (m Machine) eachDaemon(ctx context.Context, now time.Time, visit func(Daemon, *systemd.Unit)) error {
	names, err := m.Systemd.StartedServices(ctx)
	if err != nil {
		return fmt.Errorf("list the services: %w", err)
	}

	waiting, err := m.waitingUnits(ctx)
	if err != nil {
		return err
	}

	names = slices.Compact(slices.Sorted(slices.Values(append(names, waiting...))))
	for _, name := range names {
		if isOurs(name) {
			continue
		}

		c, err := m.read(ctx, name)
		if err != nil {
			return err
		}

		startsAtBoot, err := m.startsAtBoot(ctx, c)
		if err != nil {
			return err
		}

		isDaemon, err := m.isDaemon(ctx, c, startsAtBoot)
		if err != nil {
			return err
		}
		if !isDaemon || m.hasFailedInStop(ctx, c) {
			continue
		}

		isEnabled, err := m.isEnabled(ctx, c)
		if err != nil {
			return err
		}

		boot := NotAtBoot
		switch {
		case startsAtBoot && isEnabled:
			boot = Enabled
		case startsAtBoot:
			boot = PulledIn
		}

		visit(Daemon{
			Name: name, RecordedAt: now.UTC(), BootID: m.BootID,
			Boot: boot, IsElected: isGated(c), IsJob: c.IsJob(),
			IsIdle: c.State() == systemd.Idle, File: linkedFile(c.File), KnowsLinks: true,
			IsGenerated: boot == Enabled && c.IsEnabledAtRuntime,
		}, c)
	}
	return nil
}

// NoteHandover returns a list without the daemons that have moved to another machine since they were recorded at a time:
// elected services, and what they start. It marks the other daemons that have stopped with them.
func (m Machine) NoteHandover(ctx context.Context, list List, recordedAt time.Time) (List, error) {
	var rest List
	for _, d := range list {
		c, err := m.read(ctx, d.Name)
		if err != nil {
			return nil, err
		}

		state := c.State()
		wasActive := d.RecordedAt.Equal(recordedAt) && d.Kind != Task
		if wasActive && (state == systemd.Stopped || state == systemd.Failed) {
			d.IsDrained = false
			d.IsStranded = state == systemd.Stopped && d.Before != Died // a client that has failed may work with the next leader
		}

		if d.IsStranded {
			hasMoved, err := m.followsElection(ctx, c)
			if err != nil {
				return nil, err
			}
			if hasMoved {
				continue
			}
		}
		rest = append(rest, d)
	}
	return rest, nil
}

// NoteDrain finds out which daemons of a list have outlasted the drain.
func (m Machine) NoteDrain(ctx context.Context, list List) error {
	for i := range list {
		c, err := m.read(ctx, list[i].Name)
		if err != nil {
			return err
		}

		state := c.State()
		runs := state == systemd.Running && !c.HasJob // the job may be a stop
		isInEffect := state == systemd.Exited && list[i].Kind == Oneshot
		if runs || isInEffect || state == systemd.Pausing || state == systemd.Crashed {
			list[i].IsDrained = false
		}
	}
	return nil
}

// Review is Judge for a list whose update is over. A crash counts for as long as the next Record would take it for a habit.
func (m Machine) Review(ctx context.Context, list List, now time.Time) (Verdict, error) {
	return m.Judge(ctx, list, now.Add(-flakyTime), now)
}

// Unpassed returns the daemons of a list that must still run, and that Review does not find working.
func (m Machine) Unpassed(ctx context.Context, list List, now time.Time) (List, error) {
	v, err := m.Review(ctx, list, now)
	if err != nil {
		return nil, err
	}

	names := slices.Concat(v.Failing(), v.Restarting, v.Unsettled)
	rest := slices.DeleteFunc(slices.Clone(list), func(d Daemon) bool { return !slices.Contains(names, d.Name) })
	for i := range rest {
		if err := m.noteRecovery(ctx, &rest[i], now); err != nil {
			return nil, err
		}
	}
	return rest, nil
}

// noteRecovery notes that a daemon which has not passed Review works again. It stays on the list, or the next Record would take
// its crash for a habit. But like one that has passed, an operator may now stop it.
func (m Machine) noteRecovery(ctx context.Context, d *Daemon, now time.Time) error {
	c, err := m.read(ctx, d.Name)
	if err != nil {
		return err
	}

	runs := c.State() == systemd.Running && now.Sub(c.ActiveSince) >= SettleTime
	if !runs || !d.RecoveredAt.IsZero() {
		return nil
	}

	isDisabled, err := m.isDisabled(ctx, d)
	if err != nil || isDisabled {
		return err
	}
	d.RecoveredAt = now.UTC()
	return nil
}
