package pkgmanager

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/recipes/input"
)

// Systemd is a [systemd.Manager] or a simulation.
type Systemd interface {
	Unit(ctx context.Context, name string) (systemd.Unit, error)
	Start(ctx context.Context, unit string) error
	Stop(ctx context.Context, unit string) error
}

// Unit is the service that the setting rollouts.update names.
type Unit struct {
	Name    string // with ".service"
	Dir     string // of requests and reports
	Systemd Systemd
}

// Local returns a unit of this machine.
func Local(name string) Unit { return Unit{Name: name, Dir: RunDir, Systemd: systemd.Manager{}} }

// Manager returns "apt" or "dnf" for a shipped unit, and "" for any other.
func (u Unit) Manager() string {
	switch u.Name {
	case "locksmith-apt-upgrade.service":
		return "apt"
	case "locksmith-dnf-upgrade.service":
		return "dnf"
	}
	return ""
}

// Preparer returns the name of the service that prepares the updates of a shipped unit.
func (u Unit) Preparer() string { return "locksmith-prepare@" + u.Manager() + ".service" }

// CanPrepare reports whether the unit is a shipped one that runs only its shipped command. A command, a service or
// a mount that the operator has added may set up the repository, or update more than packages. No preparation could
// tell what such a unit will do.
func (u Unit) CanPrepare(ctx context.Context) (bool, error) {
	if u.Manager() == "" {
		return false, nil
	}
	definition, err := u.Systemd.Unit(ctx, u.Name)
	if err != nil {
		return false, err
	}
	startsService := slices.ContainsFunc(definition.Dependencies(), func(unit string) bool { return strings.HasSuffix(unit, ".service") })
	if startsService || definition.ExecContext.HasOwnView {
		return false, nil
	}
	shipped := []string{"upgrade", u.Manager(), "--", "$UPGRADE_OPTIONS"}
	for _, command := range definition.Commands() {
		if len(command.Argv) == 0 || !slices.Equal(command.Argv[1:], shipped) {
			return false, nil
		}
	}
	preparer, err := u.Systemd.Unit(ctx, u.Preparer())
	if err != nil {
		return false, err
	}
	return preparer.Load.IsLoaded(), nil
}

// Start begins the step Record or Download, and does not wait for its end. It first stops a preparation that runs.
func (u Unit) Start(ctx context.Context, request Request) error {
	if err := u.Stop(ctx); err != nil {
		return err
	}
	definition, err := u.Systemd.Unit(ctx, u.Name)
	if err != nil {
		return err
	}
	environment, err := environmentFile(&definition.ExecContext)
	if err != nil {
		return fmt.Errorf("environment of %s: %w", u.Name, err)
	}
	if err := PrepareMailbox(u.Dir).putRequest(request); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(u.Dir, "prepare.env"), environment, 0o600); err != nil {
		return err
	}
	return u.Systemd.Start(ctx, u.Preparer())
}

// environmentFile returns all variables of a service in the format of EnvironmentFile=. They hold the options and the
// proxy of the package manager. As in systemd, the files override Environment=.
func environmentFile(definition *systemd.ExecContext) ([]byte, error) {
	var text []byte
	escape := strings.NewReplacer(`\`, `\\`, `"`, `\"`)
	for _, variable := range definition.Environment {
		key, value, _ := strings.Cut(variable, "=")
		text = fmt.Appendf(text, "%s=\"%s\"\n", key, escape.Replace(value))
	}
	for _, file := range definition.EnvironmentFiles {
		paths, _ := filepath.Glob(file.Pattern) // a bad pattern matches nothing
		if len(paths) == 0 && !file.IsOptional {
			return nil, fmt.Errorf("%s: %w", file.Pattern, os.ErrNotExist)
		}
		for _, path := range paths {
			content, err := os.ReadFile(path)
			if err != nil {
				return nil, err
			}
			text = fmt.Appendf(text, "%s\n", content)
		}
	}
	return text, nil
}

const stopPoll = 100 * time.Millisecond

// Stop ends a preparation that runs, and waits for that.
func (u Unit) Stop(ctx context.Context) error {
	for {
		preparer, err := u.Systemd.Unit(ctx, u.Preparer())
		if err != nil || preparer.IsDown() {
			return err
		}
		if err := u.Systemd.Stop(ctx, u.Preparer()); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(stopPoll):
		}
	}
}

// Preparation returns the report of the step that Start has begun. After an error, the step may still run.
func (u Unit) Preparation(ctx context.Context) (Report, error) {
	preparer, err := u.Systemd.Unit(ctx, u.Preparer())
	if err != nil || !preparer.IsDown() {
		return Report{Outcome: Running}, err
	}
	report, err := readJSON[Report](PrepareMailbox(u.Dir).reportFile())
	if err != nil {
		report = Report{Outcome: Failed, Error: fmt.Sprintf("%s has left no report: see journalctl -u %s", u.Preparer(), input.ShellWord(u.Preparer()))}
	}
	return report, nil
}

// RequestInstall makes the next run of the unit install the record with this ID or, with "", the newest versions.
// It must precede each start of the unit.
func (u Unit) RequestInstall(id string) error {
	if u.Manager() == "" {
		return nil
	}
	return InstallMailbox(u.Dir).putRequest(Request{ID: id, Step: Install, AgentJudges: true})
}

// Installation returns the report of a unit that has ended. The operator's own units and those of earlier releases
// leave none, so only package update tells whether a unit has succeeded.
func (u Unit) Installation() (Report, bool) {
	if u.Manager() == "" {
		return Report{}, false
	}
	report, err := readJSON[Report](InstallMailbox(u.Dir).reportFile())
	return report, err == nil
}
