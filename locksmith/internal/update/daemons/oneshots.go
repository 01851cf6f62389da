package daemons

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// This file has the rules for oneshot services and mounts. They set something up, and then have no process. A oneshot service
// is known by that, and not by its Type=: firewalls also come as init scripts, and as units without any Type=.
//
// Start leaves them alone. A oneshot service may not be safe to run twice in a boot, or after it has failed halfway, and a mount
// would hide what has been written to its directory meanwhile.

// addOneshotsAndMounts adds those that have done their work, and that each boot starts.
func (m Machine) addOneshotsAndMounts(ctx context.Context, list List, now time.Time) (List, error) {
	services, err := m.Systemd.FinishedServices(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the oneshot services: %w", err)
	}

	mounts, err := m.Systemd.ConfiguredMounts(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the mounts: %w", err)
	}

	inFstab, err := m.Systemd.FstabMounts(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the mounts of /etc/fstab: %w", err)
	}

	for _, name := range slices.Sorted(slices.Values(slices.Concat(services, mounts, inFstab))) {
		if list.Has(name) { // it is listed twice, or has not passed since an earlier Record
			continue
		}

		c, err := m.read(ctx, name)
		if err != nil {
			return nil, err
		}

		kind := m.kindOf(ctx, c)
		if kind == Service {
			continue
		}

		isNeeded, err := m.isNeededAtEachBoot(ctx, c, inFstab)
		if err != nil {
			return nil, err
		}
		if !isNeeded {
			continue
		}

		d := Daemon{
			Name: name, RecordedAt: now.UTC(), BootID: m.BootID,
			Kind: kind, Boot: PulledIn, File: linkedFile(c.File), KnowsLinks: true, IsDrained: kind != Task,
		}
		if isEnabledItself(c) {
			d.Boot = Enabled
		}

		list = append(list, d)
	}
	return list, nil
}

// kindOf returns the kind of a unit that has done its work. For any other unit, it returns Service.
func (m Machine) kindOf(ctx context.Context, c *systemd.Unit) Kind {
	switch {
	case strings.HasSuffix(c.ID, ".mount"):
		if c.IsActive() {
			return Mount
		}
	case c.HasExited():
		return Oneshot
	case m.hasRunToItsEnd(ctx, c):
		return Task
	}
	return Service
}

// hasRunToItsEnd reports whether the last run of a service in this boot has ended without a failure, and without an order to stop.
// Neither its Type= nor what else starts it matters.
func (m Machine) hasRunToItsEnd(ctx context.Context, c *systemd.Unit) bool {
	hasRun := c.Starts != 0 && !c.IsSkipped
	if !hasRun || !c.IsInactive() || c.ExitStatus != 0 {
		return false
	}
	if c.RemainsAfterExit { // it would still be active
		return false
	}
	return !c.WasActive || !m.Systemd.WasStopped(ctx, c)
}

// isNeededAtEachBoot reports whether each boot starts a unit, and nothing stops it by design.
func (m Machine) isNeededAtEachBoot(ctx context.Context, c *systemd.Unit, inFstab []string) (bool, error) {
	if !c.Load.IsLoaded() || c.IsTransient || isOurs(c.ID) {
		return false, nil
	}

	hasAutomount := slices.ContainsFunc(c.Triggers, func(name string) bool { return strings.HasSuffix(name, ".automount") })
	if hasAutomount || c.StopsWhenUnneeded { // it comes and goes
		return false, nil
	}

	if !slices.Contains(inFstab, c.ID) {
		isPartOfBoot, err := m.isPartOfBoot(ctx, c)
		if err != nil || !isPartOfBoot {
			return false, err
		}
	}

	stopsWith := func(u *systemd.Unit) []string { return slices.Concat(u.Requires, u.Requisite, u.BindsTo, u.PartOf) }
	stopsWithElected, err := m.reaches(ctx, c, stopsWith, isGated)
	return !stopsWithElected, err
}

// isPartOfBoot reports whether each boot starts a unit. Unlike for isEnabled, it is not enough that a timer, a socket or an
// automount may do so later.
func (m Machine) isPartOfBoot(ctx context.Context, c *systemd.Unit) (bool, error) {
	return m.reachesAtNextBoot(ctx, c, bootStarters, isBootTarget)
}

// bootStarters returns the units whose start always includes that of a unit. Elected services are left out, because they start on
// one machine only. So are devices and mounts: what they pull in, such as systemd-fsck@, changes with the disks, and shows its
// failure in the mount.
func bootStarters(c *systemd.Unit) []string {
	if isGated(c) {
		return nil
	}

	return slices.DeleteFunc(slices.Concat(c.WantedBy, c.RequiredBy, c.BoundBy, c.UpheldBy), func(name string) bool {
		return isOurs(name) || strings.HasSuffix(name, ".device") || strings.HasSuffix(name, ".mount")
	})
}

// isEnabledItself reports whether a unit has the lasting links of systemctl enable. A generator's links may differ at each boot.
func isEnabledItself(c *systemd.Unit) bool { return c.IsEnabled && !c.IsEnabledAtRuntime }

// judgeOneshotOrMount adds a unit to a verdict, unless it has done its work or need not.
func (m Machine) judgeOneshotOrMount(ctx context.Context, v *Verdict, d *Daemon, c *systemd.Unit, now time.Time) error {
	isDisabled, err := m.isDisabled(ctx, d)
	if err != nil {
		return err
	}

	// A task is inactive after its work. So is a oneshot service whose new version lacks RemainAfterExit=.
	isDone := d.Kind != Mount && !c.RemainsAfterExit && c.Starts != 0
	isYoung := d.Kind != Mount && c.State() == systemd.Running && isUnsettled(d, c, now)

	switch {
	case isYoung: // Type=simple is active before its script has failed
		v.Unsettled = append(v.Unsettled, d.Name)
		return nil
	case c.IsActive():
		if isDisabled {
			v.Disabled = append(v.Disabled, d.Name)
		}
		return nil
	case c.State() == systemd.Crashed:
		v.Crashing = append(v.Crashing, d.Name)
		return nil
	case !c.IsDown():
		v.Unsettled = append(v.Unsettled, d.Name)
		return nil
	case c.IsInactive() && (c.IsSkipped || isDone):
		return nil
	}

	hasLeft, err := m.hasLeftTheBoot(ctx, d, c)
	if err != nil {
		return err
	}

	if hasLeft && !isDisabled { // a package can disable it as well as an operator can
		v.Left = append(v.Left, d.Name)
	} else {
		v.Dead = append(v.Dead, d.Name)
	}
	return nil
}

// hasLeftTheBoot reports whether a oneshot service or a mount is down because the boot no longer starts it. That is so after a
// change of /etc/fstab, or when the unit that wanted it is gone. It explains no failure, unless a retry has accepted that.
func (m Machine) hasLeftTheBoot(ctx context.Context, d *Daemon, c *systemd.Unit) (bool, error) {
	if c.Load.IsNotFound() || c.Load.IsMasked() {
		return true, nil
	}

	isPartOfBoot, err := m.isPartOfBoot(ctx, c)
	if err != nil || isPartOfBoot {
		return false, err
	}
	return c.IsInactive() || !d.ExcusedAt.IsZero(), nil
}
