package audit

import (
	"context"
	"fmt"
	"slices"

	"github.com/coordd/coordd/locksmith/internal/host/unitname"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes/input"
)

// The gate of an elected service has two commands. An ExecStartPre= checks the permit, and an ExecStopPost= of the main unit
// records its result. Both run with the settings of the unit, so the generator leaves them out where it sees a conflict.

func (a Auditor) namesPermit(command systemd.Command) bool {
	return slices.Contains(command.Argv, a.Path(unit.PermitFile))
}

func (a Auditor) recordsResult(command systemd.Command) bool {
	return slices.Contains(command.Argv, a.Path(unit.SucceededFile))
}

// Conflicts lists the settings of a set that behave differently because of its gate. Each entry names the setting and a remedy.
func (a Auditor) Conflicts(ctx context.Context, s *unit.Set) (conflicts []string) {
	main := s.Main
	setting, remedy := conflictingSetting(&main.ExecContext)
	hasRecord := slices.ContainsFunc(main.ExecStopPost, a.recordsResult)

	switch {
	case hasRecord && setting != "":
		conflicts = append(conflicts, fmt.Sprintf("%s of %s also applies to the commands of the gate, because the generator "+
			"has missed it. Repeat the setting in 'systemctl edit %s'", setting, main.ID, input.ShellWord(main.ID)))
	case hasRecord || !a.IsGated(main) || !mayExitCleanly(main):
	case setting != "":
		conflicts = append(conflicts, fmt.Sprintf("each exit of %s counts as a failure, because of its %s. %s",
			main.ID, setting, remedy))
	default:
		conflicts = append(conflicts, fmt.Sprintf("each exit of %s counts as a failure, because a drop-in resets ExecStopPost=. "+
			"Give that drop-in a name before 50-lock-leader.conf, such as 40-override.conf", main.ID))
	}

	for _, c := range s.Owned() {
		if why := a.whyCheckFails(c); why != "" {
			conflicts = append(conflicts, fmt.Sprintf("%s cannot start, because %s", c.ID, why))
		}
	}
	for _, name := range a.strandedDependents(ctx, s) {
		conflicts = append(conflicts, fmt.Sprintf("each handover stops %s because of its Requires= or BindsTo=, and nothing starts it again. "+
			"If it belongs on the leader, give it PartOf=%s. If it belongs on every machine, write Wants= instead", name, a.Name))
	}
	return conflicts
}

// strandedDependents returns the enabled daemons that stop with the set, and are no part of it.
func (a Auditor) strandedDependents(ctx context.Context, s *unit.Set) (names []string) {
	for _, c := range s.Owned() {
		names = slices.Concat(names, c.RequiredBy, c.BoundBy)
	}
	slices.Sort(names)

	return slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		if !unitname.HasServiceType(name) || slices.ContainsFunc(append(s.Owned(), s.Shared...), func(c *systemd.Unit) bool { return c.ID == name }) {
			return true
		}
		c, err := a.ReadOf(ctx, name) // after an error, the next survey asks again
		return err != nil || c.OneShot || !c.StartsAtBoot() || a.hasAnyGate(&c)
	})
}

// mayExitCleanly reports whether a service is meant to go on after it has exited with 0. Only then is its result needed.
func mayExitCleanly(c *systemd.Unit) bool {
	return c.RestartsAfterSuccess() || c.IsTask() || slices.ContainsFunc(c.Triggers, unitname.IsSocket)
}

// conflictingSetting returns the setting with which a unit cannot have the gate's ExecStopPost=, or "". It follows the generator.
func conflictingSetting(c *systemd.ExecContext) (setting, remedy string) {
	const startOnly = "Add RootDirectoryStartOnly=yes"
	needed := []string{"/", "/run", "/usr", "/usr/bin", "/usr/lib", "/bin", "/lib", "/lib64"}
	for _, hidden := range c.TemporaryFileSystems {
		if slices.Contains(needed, hidden.Path) {
			return "TemporaryFileSystem=" + hidden.Path, "Hide directories with InaccessiblePaths= instead"
		}
	}

	switch {
	case c.RootDirectory != "" && !c.RootDirectoryStartOnly:
		return "RootDirectory=", startOnly
	case c.RootImage != "" && !c.RootDirectoryStartOnly:
		return "RootImage=", startOnly
	case c.StandardOutput == "truncate":
		return "StandardOutput=truncate:", "Use append: instead"
	case c.StandardError == "truncate":
		return "StandardError=truncate:", "Use append: instead"
	}
	return "", ""
}

// whyCheckFails explains a unit that has failed because systemd could not run the check of the permit, or returns "". Only two
// of systemd's steps can fail for that command and succeed for the unit's own.
func (a Auditor) whyCheckFails(c *systemd.Unit) string {
	const exitChdir, exitExec = 200, 203 // see systemd.exec(5)
	i := slices.IndexFunc(c.ExecStartPre, a.namesPermit)
	if i < 0 || !c.HasFailed() {
		return ""
	}

	switch c.ExecStartPre[i].Status {
	case exitChdir:
		return "root cannot enter its WorkingDirectory=. Create that directory, or write - before its path"
	case exitExec:
		return "a setting such as BindPaths= hides /usr/bin/test from it. Make that program visible"
	}
	return ""
}
