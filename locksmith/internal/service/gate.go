package service

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
)

// ErrUnfit says that a unit cannot run under a holder as it is. Another try will not help.
var ErrUnfit = errors.New("cannot run")

// isGated reports whether a unit starts only with the permit of u.
func (u *Unit) isGated(c *bus.Component) bool { return slices.Contains(c.Needs, u.path(permitFile)) }

// ungated returns the units of a set that need the gate and lack it. A socket that is not PartOf= the service needs none.
func (u *Unit) ungated(s *set) []*bus.Component {
	return slices.DeleteFunc(s.owned(), func(c *bus.Component) bool {
		return u.isGated(c) || c.Load != "loaded" || (isSocket(c.ID) && len(c.PartOf) == 0)
	})
}

// makeGate runs the generator again if a gate is missing. At a first boot, systemd applies the presets only after its generators.
func (u *Unit) makeGate(ctx context.Context) error {
	s, err := u.readSet(ctx)
	if err != nil || len(u.ungated(s)) == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	if err := u.Systemd.Reload(ctx); err != nil && !u.isGated(s.main) {
		return fmt.Errorf("reload systemd for the gate of %s: %w", u.Name, err)
	}
	return nil // checkFit and findHazards tell what is still missing
}

// checkFit returns [ErrUnfit] unless the unit exists, can be fenced, and starts only with the permit. template names the holder's unit.
func (u *Unit) checkFit(ctx context.Context, template string) error {
	s, err := u.read(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("status of %s: %w", u.Name, err)
	case s.Load != "loaded":
		return fmt.Errorf("%w %s: systemd reports %s", ErrUnfit, u.Name, s.Load)
	case s.ID != u.Name:
		return fmt.Errorf("%w %s: it is an alias; use %s@%s", ErrUnfit, u.Name, template, strings.TrimSuffix(s.ID, ".service"))
	case s.PAMName != "":
		return fmt.Errorf("%w %s: with PAMName=, its processes leave its cgroup, and would outlive the lease. Reset that setting in a drop-in", ErrUnfit, u.Name)
	case s.RefusesStart || s.RefusesStop:
		return fmt.Errorf("%w %s: it has RefuseManualStart= or RefuseManualStop=. Set them to no in a drop-in", ErrUnfit, u.Name)
	case !u.isGated(&s):
		return fmt.Errorf("%w %s: nothing keeps it from starting by itself, because a drop-in resets its conditions, or "+
			"locksmith-generator has failed. See: systemctl cat %[2]s", ErrUnfit, u.Name)
	}
	return nil
}

// findHazards says what of a set could run on two machines, each with its remedy.
func (u *Unit) findHazards(ctx context.Context, s *set) (hazards []string) {
	for _, part := range s.shared {
		hazards = append(hazards, fmt.Sprintf("%s can start on a standby, because another service uses it too. "+
			"'systemctl cat %[1]s' names that service: make it PartOf=%s, or remove its dependency", part.ID, u.Name))
	}
	for _, c := range u.ungated(s) {
		hazards = append(hazards, fmt.Sprintf("%s can start on a standby, because it has no gate. "+
			"Put each PartOf= into a drop-in in /etc/systemd/system, reset no conditions, and run 'systemctl daemon-reload'", c.ID))
	}
	for _, name := range u.diskUnitsOnDemand(ctx, s) {
		remedy := fmt.Sprintf("Give it a drop-in with PartOf=%s or, if all machines may have it, start it at boot", u.Name)
		if strings.HasPrefix(name, "systemd-fsck@") {
			remedy = "That can damage a disk that the leader has mounted. Set the last field in /etc/fstab to 0"
		}
		hazards = append(hazards, fmt.Sprintf("each start of %s on a standby starts %s there. %s", u.Name, name, remedy))
	}
	for _, c := range s.owned() {
		if c.Type == "forking" && c.Sub == "exited" {
			hazards = append(hazards, fmt.Sprintf("%s is active without a process, so its daemon has ended or has left its cgroup. "+
				"Use User= or setpriv instead of su or, if it has no daemon, Type=oneshot", c.ID))
		}
		if u.isUnstoppable(ctx, s, c) {
			hazards = append(hazards, fmt.Sprintf("nothing stops what %s has started: it has no process and no stop command. "+
				"Give it an ExecStop=, or start its daemon with User= instead of su", c.ID))
		}
		if u.hasLeftCgroup(ctx, c) {
			hazards = append(hazards, fmt.Sprintf("a process of %s has left its cgroup, so it or its children would outlive "+
				"the lease. Use User= or setpriv instead of su", c.ID))
		}
	}
	return hazards
}

// diskUnitsOnDemand returns the units that touch a disk, are no parts, and that the set pulls in while a boot does not. These are
// mounts, as with noauto in fstab, and the services that a mount needs, such as its fsck.
func (u *Unit) diskUnitsOnDemand(ctx context.Context, s *set) []string {
	var needed []string
	for _, c := range s.owned() {
		for _, name := range slices.Concat(c.Wants, c.Requires) {
			if isMount(name) || (isMount(c.ID) && isService(name)) {
				needed = append(needed, name)
			}
		}
	}
	slices.Sort(needed)
	return slices.DeleteFunc(slices.Compact(needed), func(name string) bool {
		isPart := slices.ContainsFunc(append(s.owned(), s.shared...), func(c *bus.Component) bool { return c.ID == name })
		if isPart || name == "-.mount" || name == "tmp.mount" { // systemd adds those two itself
			return true
		}
		c, err := u.readOf(ctx, name)
		return err != nil || c.Load != "loaded" || startsAtBoot(&c)
	})
}

// hasLeftCgroup reports whether the main process of a unit, or a child of one of its processes, is in another cgroup.
func (u *Unit) hasLeftCgroup(ctx context.Context, c *bus.Component) bool {
	if !c.IsActive() {
		return false
	}
	isOutside := func(cgroup string) bool { return !strings.HasPrefix(cgroup+"/", c.Cgroup+"/") }
	processes, _ := u.processesOf(ctx, c.ID) // the next survey asks again
	return slices.ContainsFunc(processes, func(p bus.Process) bool {
		return (p.PID == c.MainPID && isOutside(p.Cgroup)) || slices.ContainsFunc(u.Systemd.CgroupsOfChildren(p.PID), isOutside)
	})
}

// isUnstoppable reports whether an active oneshot may have started something that neither a stop nor a kill reaches. A service
// that only stands for its parts has not. Nor has a part that only prepares something, unless it opens a session.
func (u *Unit) isUnstoppable(ctx context.Context, s *set, c *bus.Component) bool {
	isNotOfGate := func(command bus.Command) bool { return !slices.Contains(command.Argv, u.path(succeededFile)) }
	if !c.OneShot || c.Sub != "exited" || len(c.ExecStop) > 0 || slices.ContainsFunc(c.ExecStopPost, isNotOfGate) {
		return false
	}
	if processes, err := u.processesOf(ctx, c.ID); err != nil || len(processes) > 0 {
		return false
	}
	if c != s.main {
		return slices.ContainsFunc(c.ExecStart, func(command bus.Command) bool {
			return slices.Contains([]string{"su", "runuser", "sudo"}, filepath.Base(command.Path))
		})
	}
	doesSomething := func(command bus.Command) bool { return filepath.Base(command.Path) != "true" }
	return len(s.parts) == 0 || slices.ContainsFunc(c.ExecStart, doesSomething)
}
