package daemons

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes/input"
)

// Explain says what is wrong with a failing daemon of a list, and what an operator can do.
func (m Machine) Explain(ctx context.Context, list List, name string) string {
	return m.explain(ctx, list, name) + "; or add it to health.ignore_units"
}

func (m Machine) explain(ctx context.Context, list List, name string) string {
	d := &list[list.index(name)]
	isDisabled, _ := m.isDisabled(ctx, d) // after an error, the general advice is right too

	advice := "restart, mask or remove it"
	switch {
	case isDisabled:
		return m.explainDisabled(ctx, list, name)
	case d.Before == Died && d.RestartedIn == "": // otherwise the new version has had its chance
		return fmt.Sprintf("%s had failed before the update, or had exited, but a canary must run it (journalctl -u %s); %s", name, input.ShellWord(name), advice)
	case d.IsStranded:
		advice = "it stops with an elected service: give it PartOf=, or use Wants= and start it"
	case d.Kind != Service:
		advice = "start, mask or remove it"
	case !d.IsElected && (d.Boot == NotAtBoot || (d.Boot == PulledIn && d.BootID != m.BootID)):
		advice = "if it may stay down, retry after systemctl reset-failed " + input.ShellWord(name)
	}
	return fmt.Sprintf("%s has failed since the update, or was stopped (journalctl -u %s); %s", name, input.ShellWord(name), advice)
}

// explainDisabled names all units that an operator must stop to go on without a disabled daemon: a socket would start it again.
func (m Machine) explainDisabled(ctx context.Context, list List, name string) string {
	c, err := m.read(ctx, name)
	if err != nil {
		c = &systemd.Unit{ID: name} // the advice for an ordinary daemon is the best that is left
	}
	if owner, _ := m.ownerOf(ctx, c); owner != nil && list.Has(owner.ID) { // nobody can enable or disable a helper
		c = owner
	}

	units, them := "it", "it"
	if others := slices.Concat(c.Triggers, c.Activates); len(others) > 0 {
		units, them = "it and "+strings.Join(others, ", "), "them"
	}

	text := fmt.Sprintf("%s was disabled during an update; enable it again, or its socket, target or linked unit file. "+
		"If that is meant, stop %s here, disable and stop %s on the remaining machines, and retry", c.ID, units, them)
	if c.BusName != "" {
		text += "; mask it if D-Bus starts it again"
	}
	return text
}

// Warnings names the services that do not run after an update, and do not count against it.
func (m Machine) Warnings(ctx context.Context, list List, now time.Time) (warnings []string) {
	verdict, err := m.Judge(ctx, list, now, now)
	if err != nil {
		return []string{"cannot tell which services run: " + err.Error()}
	}
	if len(verdict.Left) > 0 {
		warnings = append(warnings, "units have ended with the update, and stay down because they are removed, masked or not enabled: "+strings.Join(verdict.Left, ", "))
	}

	var stopped, flaky []string
	for _, d := range list {
		if m.ignores(d.Name) {
			continue
		}
		if d.Before == Flaky {
			flaky = append(flaky, d.Name)
		}
		if d.Before == Stopped && m.staysStopped(ctx, d.Name) {
			stopped = append(stopped, d.Name)
		}
	}
	if len(stopped) > 0 {
		warnings = append(warnings, "enabled services are stopped on this canary, and have not tried the update: "+strings.Join(stopped, ", "))
	}
	if len(flaky) > 0 {
		warnings = append(warnings, "services had crashed in the hour before the update, so their crashes in a soak do not stop it: "+
			strings.Join(flaky, ", "))
	}

	failed, err := m.Systemd.FailedUnits(ctx)
	if err != nil {
		return append(warnings, "cannot list the failed services: "+err.Error())
	}

	slices.Sort(failed)
	named := slices.Concat(verdict.Left, stopped)
	failed = slices.DeleteFunc(failed, func(name string) bool {
		return !strings.HasSuffix(name, ".service") || strings.HasPrefix(name, "locksmith-") || slices.Contains(named, name) || m.ignores(name)
	})
	if len(failed) > 0 {
		warnings = append(warnings, "failed services have not tried the update: "+strings.Join(failed, ", "))
	}
	return warnings
}

// staysStopped reports whether a daemon that was stopped before the update is still down. An error counts as yes.
func (m Machine) staysStopped(ctx context.Context, name string) bool {
	c, err := m.read(ctx, name)
	if err != nil {
		return true
	}

	isDead, err := m.isDead(ctx, c)
	return err != nil || isDead || m.Systemd.WasStopped(ctx, c) // D-Bus could start it, but has not
}
