package daemons

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/systemd"
)

// This file tells what kind of service a unit is, and what starts it.

func (m Machine) read(ctx context.Context, name string) (*systemd.Unit, error) {
	c, err := m.Systemd.Unit(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("state of %s: %w", name, err)
	}
	return &c, nil
}

// IsJob reports whether the work of a service ends by itself, or runs under a lock.
func (m Machine) IsJob(ctx context.Context, name string) (bool, error) {
	c, err := m.read(ctx, name)
	if err != nil {
		return false, err
	}

	if c.IsJob() || c.IsTransient {
		return true, nil
	}
	return m.usesLock(ctx, c)
}

// isDaemon reports whether a service is neither certainly a job nor a session. One that runs under a lock is a daemon if the
// boot starts it. Nothing tells what one with a timer is, so it is watched, but it may end while its timer waits, and is
// never started.
func (m Machine) isDaemon(ctx context.Context, c *systemd.Unit, startsAtBoot bool) (bool, error) {
	if c.OneShot || c.IsTransient || isSession(c) {
		return false, nil
	}
	if startsAtBoot {
		return true, nil
	}

	usesLock, err := m.usesLock(ctx, c)
	return !usesLock, err
}

// isOurs reports whether a unit is an instance of lock-leader@ or a similar template. These also fail when the store does.
func isOurs(name string) bool { return strings.HasPrefix(name, "lock-") && strings.Contains(name, "@") }

// isSession reports whether a service ends with a login or with a connection.
func isSession(c *systemd.Unit) bool {
	return strings.HasPrefix(c.ID, "user@") || (hasSocket(c) && strings.Contains(c.ID, "@") && !c.IsWanted())
}

// hasSocket reports whether a connection starts a service.
func hasSocket(c *systemd.Unit) bool {
	return slices.ContainsFunc(c.Triggers, func(unit string) bool { return strings.HasSuffix(unit, ".socket") })
}

func (m Machine) usesLock(ctx context.Context, c *systemd.Unit) (bool, error) {
	if c.Cgroup == "" {
		return false, nil
	}

	processes, err := m.Systemd.Processes(ctx, c.ID)
	if err != nil {
		return false, fmt.Errorf("processes of %s: %w", c.ID, err)
	}

	return slices.ContainsFunc(processes, func(p systemd.Process) bool {
		program, _, _ := strings.Cut(p.Command, " ")
		return slices.Contains([]string{"coordctl", "locksmithctl"}, filepath.Base(program))
	}), nil
}

// isGated reports whether a unit starts only with the permit of lock-leader@ or lock-timer@.
func isGated(c *systemd.Unit) bool {
	return slices.ContainsFunc(c.Needs, func(path string) bool { return strings.HasPrefix(path, standby.Dir("").Of("")+"/") })
}

// starters returns the units that start a unit.
func starters(c *systemd.Unit) []string {
	return slices.Concat(c.WantedBy, c.RequiredBy, c.BoundBy, c.UpheldBy, c.Triggers)
}

// followsElection reports whether a service is elected, or an elected one pulls it in. It then starts on each new leader.
func (m Machine) followsElection(ctx context.Context, service *systemd.Unit) (bool, error) {
	if isGated(service) {
		return true, nil
	}
	return m.reaches(ctx, service, starters, isGated)
}

// startsAtBoot reports whether a target of this boot or a device pulls a service in, also through other units.
func (m Machine) startsAtBoot(ctx context.Context, service *systemd.Unit) (bool, error) {
	return m.reaches(ctx, service, starters, isBootRoot)
}

// isBootRoot reports whether a unit is a target of this boot or a device.
func isBootRoot(c *systemd.Unit) bool {
	isOfThisBoot := isTarget(c.ID) && !c.IsDown()
	// The target of each boot is down if the update has broken a unit that it requires.
	return isOfThisBoot || isBootTarget(c) || strings.HasSuffix(c.ID, ".device")
}

// isEnabled reports whether each boot starts a service. Unlike startsAtBoot, that does not depend on what has happened in this one.
func (m Machine) isEnabled(ctx context.Context, service *systemd.Unit) (bool, error) {
	return m.reachesAtNextBoot(ctx, service, starters, isBootTarget)
}

// reachesAtNextBoot is reaches for a chain of starters, without the links that end with this boot.
func (m Machine) reachesAtNextBoot(ctx context.Context, from *systemd.Unit, next func(*systemd.Unit) []string, isGoal func(*systemd.Unit) bool) (bool, error) {
	var linksErr error
	lastingStarters := func(c *systemd.Unit) []string {
		runtime, err := m.Systemd.RuntimeStarters(ctx, c)
		if err != nil {
			linksErr = fmt.Errorf("links to %s: %w", c.ID, err)
		}
		return without(next(c), runtime)
	}

	isReached, err := m.reaches(ctx, from, lastingStarters, isGoal)
	return isReached, errors.Join(err, linksErr)
}

// without removes some names from a list, which it changes.
func without(names, unwanted []string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(unwanted, name) })
}

func isTarget(name string) bool { return strings.HasSuffix(name, ".target") }

// isBootTarget reports whether each boot asks for a target.
func isBootTarget(c *systemd.Unit) bool { return c.ID == "multi-user.target" || c.IsDefaultTarget() }

// isDisabled reports whether a daemon that was enabled still has its unit, and no boot starts it anymore.
// After a plain reboot that is no fault, and the answer is no.
func (m Machine) isDisabled(ctx context.Context, d *Daemon) (bool, error) {
	if !d.isEnabled() {
		return false, nil
	}

	c, err := m.read(ctx, d.Name)
	if err != nil {
		return false, err
	}
	if !c.Load.IsLoaded() || isGated(c) {
		return m.isUnlinked(d, c), nil
	}
	if m.followsPlainReboot(d) {
		return false, nil
	}
	if d.Kind != Service && isEnabledItself(c) {
		return false, nil
	}

	// Any other target may be active only in this boot.
	startsAtBoot, err := m.reachesAtNextBoot(ctx, c, starters, func(c *systemd.Unit) bool {
		return isBootTarget(c) || strings.HasSuffix(c.ID, ".device")
	})
	return !startsAtBoot, err
}

// isUnlinked reports whether systemd no longer finds an enabled daemon whose unit file is still there. That is how systemctl
// disable leaves a unit that was enabled by its path. After a plain reboot it matters only if the boot still wants the unit,
// as when the file is on a disk that is mounted too late.
func (m Machine) isUnlinked(d *Daemon, c *systemd.Unit) bool {
	if m.followsPlainReboot(d) && !c.IsWanted() {
		return false
	}

	isOfNix := strings.HasPrefix(d.File, "/nix/store/") // NixOS keeps the files of removed units, and cannot disable a unit
	if !c.Load.IsNotFound() || !d.isEnabled() || d.File == "" || isOfNix {
		return false
	}
	_, err := os.Stat(d.File)
	return !errors.Is(err, fs.ErrNotExist)
}

// linkedFile returns the path to which a unit file links, or else that of the file. Further links stay, because an upgrade
// can change one such as /opt/app, and remove the folder behind it.
func linkedFile(path string) string {
	target, err := os.Readlink(path)
	switch {
	case err != nil:
		return path
	case filepath.IsAbs(target):
		return target
	}
	return filepath.Join(filepath.Dir(path), target)
}

// hasFailedInStop reports whether a unit is in the state failed only because of how it has ended when systemd was told to stop it.
// A JVM exits with 143 then.
func (m Machine) hasFailedInStop(ctx context.Context, c *systemd.Unit) bool {
	return c.HasFailed() && m.Systemd.WasStopped(ctx, c)
}

// lacksRequirement reports whether something that a service requires has failed or is missing. A stop is no failure.
func (m Machine) lacksRequirement(ctx context.Context, service *systemd.Unit) (bool, error) {
	requirements := func(c *systemd.Unit) []string {
		if c.IsActive() { // it needs no start
			return nil
		}
		return slices.Concat(c.Requires, c.BindsTo)
	}

	return m.reaches(ctx, service, requirements, func(c *systemd.Unit) bool {
		return (c.HasFailed() && !m.hasFailedInStop(ctx, c)) || (c.IsDown() && !c.Load.IsLoaded())
	})
}

// startsOnDemand reports whether something can still start a service that is down, and nothing that it requires has failed.
func (m Machine) startsOnDemand(ctx context.Context, service *systemd.Unit) (bool, error) {
	if isBlocked, err := m.lacksRequirement(ctx, service); err != nil || isBlocked {
		return false, err
	}
	if service.BusName != "" || service.StopsWhenUnneeded {
		return true, nil
	}

	// A timer with only OnBootSec= elapses once.
	return m.hasAny(ctx, service.Triggers, func(trigger *systemd.Unit) bool { return !trigger.IsDown() && !trigger.HasElapsed() })
}

// waitingUnits returns the enabled sockets that wait for a connection, and the idle services that a connection can start.
func (m Machine) waitingUnits(ctx context.Context) (names []string, _ error) {
	sockets, err := m.Systemd.ListeningSockets(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the sockets: %w", err)
	}

	for _, name := range sockets {
		socket, err := m.read(ctx, name)
		if err != nil {
			return nil, err
		}

		isEnabled, err := m.isEnabled(ctx, socket)
		if err != nil {
			return nil, err
		}
		if !isEnabled {
			continue
		}

		names = append(names, name)
		for _, service := range socket.Activates {
			isWaiting, err := m.isWaiting(ctx, service)
			if err != nil {
				return nil, err
			}
			if isWaiting {
				names = append(names, service)
			}
		}
	}
	return names, nil
}

// isWaiting reports whether a service is idle, and demand can start it.
func (m Machine) isWaiting(ctx context.Context, name string) (bool, error) {
	c, err := m.read(ctx, name)
	if err != nil || !c.Load.IsLoaded() || c.State() != systemd.Idle {
		return false, err
	}
	return m.startsOnDemand(ctx, c)
}

// pullsInDrained reports whether the start of a service would start a daemon that the drain has stopped.
func (m Machine) pullsInDrained(ctx context.Context, service *systemd.Unit, list List) (bool, error) {
	dependencies := func(c *systemd.Unit) []string { return append(c.Dependencies(), c.Upholds...) }

	return m.reaches(ctx, service, dependencies, func(c *systemd.Unit) bool {
		i := list.index(c.ID)
		return i >= 0 && list[i].IsDrained && list[i].Counts() && c.IsDown()
	})
}

// hasAny reports whether one of the units meets a condition.
func (m Machine) hasAny(ctx context.Context, names []string, isMet func(*systemd.Unit) bool) (bool, error) {
	for _, name := range names {
		c, err := m.read(ctx, name)
		if err != nil {
			return false, err
		}
		if isMet(c) {
			return true, nil
		}
	}
	return false, nil
}

// reaches reports whether a chain of relations leads from a unit to another one that meets a condition.
func (m Machine) reaches(ctx context.Context, from *systemd.Unit, next func(*systemd.Unit) []string, isGoal func(*systemd.Unit) bool) (bool, error) {
	seen := map[string]bool{from.ID: true}
	for queue := next(from); len(queue) > 0; queue = queue[1:] {
		// Most searches end at a target, and nearly all services lie one step from sysinit.target. So targets go first.
		if i := slices.IndexFunc(queue, isTarget); i > 0 {
			queue[0], queue[i] = queue[i], queue[0]
		}

		name := queue[0]
		if seen[name] {
			continue
		}
		seen[name] = true

		c, err := m.read(ctx, name)
		if err != nil {
			return false, err
		}
		if isGoal(c) {
			return true, nil
		}
		queue = append(queue, next(c)...)
	}
	return false, nil
}
