package pkgmanager

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
)

const aptUnit = "locksmith-apt-upgrade.service"

// simulated is a systemd with the definition of an update unit, and the state of its preparer.
type simulated struct {
	definition bus.Definition
	preparer   bus.Unit
}

func (s *simulated) Service(context.Context, string) (bus.Service, error) {
	return bus.Service{Unit: s.preparer}, nil
}

func (s *simulated) Definition(context.Context, string) (bus.Definition, error) {
	return s.definition, nil
}

func (s *simulated) Start(context.Context, string) error {
	s.preparer.Active = "activating"
	return nil
}

func (s *simulated) Stop(context.Context, string) error {
	s.preparer.Active = "inactive"
	return nil
}

func TestOnlyShippedUnitsArePrepared(t *testing.T) {
	shipped := []string{"/usr/local/bin/locksmithd", "upgrade", "apt", "--", "$UPGRADE_OPTIONS"}
	for name, change := range map[string]func(*Unit, *simulated){
		"shipped":       func(*Unit, *simulated) {},
		"own unit":      func(u *Unit, _ *simulated) { u.Name = "own.service" },
		"masked":        func(_ *Unit, s *simulated) { s.preparer.Load = "masked" },
		"added command": func(_ *Unit, s *simulated) { s.definition.Commands = [][]string{{"snapshot"}, shipped} },
		"added service": func(_ *Unit, s *simulated) { s.definition.Dependencies = []string{"vpn.service"} },
		"own network":   func(_ *Unit, s *simulated) { s.definition.HasOwnView = true },
		"earlier release": func(_ *Unit, s *simulated) {
			s.definition.Commands = [][]string{{"/usr/lib/locksmith/upgrade", "apt", "$UPGRADE_OPTIONS"}}
		},
	} {
		systemd := &simulated{bus.Definition{Commands: [][]string{shipped}}, bus.Unit{Load: "loaded"}}
		unit := Unit{Name: aptUnit, Systemd: systemd}
		change(&unit, systemd)
		if got, err := unit.CanPrepare(t.Context()); err != nil || got != (name == "shipped") {
			t.Errorf("%s: CanPrepare returns %v, %v", name, got, err)
		}
	}
}

func TestKilledPreparationDoesNotInheritASuccess(t *testing.T) {
	unit := Unit{Name: aptUnit, Dir: t.TempDir(), Systemd: &simulated{}}
	wantOutcome := func(want Outcome) {
		t.Helper()
		if report, err := unit.Preparation(t.Context()); err != nil || report.Outcome != want {
			t.Fatalf("the report is %+v, %v, want %s", report, err, want)
		}
	}
	testenv.Must(t, unit.Start(t.Context(), Request{ID: "1", Step: Record}))
	testenv.Must(t, PrepareMailbox(unit.Dir).PutReport(Report{Outcome: Succeeded}))
	wantOutcome(Running)
	testenv.Must(t, unit.Stop(t.Context()))
	wantOutcome(Succeeded)
	testenv.Must(t, unit.Start(t.Context(), Request{ID: "1", Step: Download}))
	testenv.Must(t, unit.Stop(t.Context()))
	wantOutcome(Failed)
}

func TestEnvironmentFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "proxy")
	definition := bus.Definition{
		Environment:      []string{`UPGRADE_OPTIONS=-o "A=\b"`},
		EnvironmentFiles: []bus.EnvironmentFile{{Pattern: path}, {Pattern: path + ".absent", IsOptional: true}},
	}
	if _, err := environmentFile(definition); err == nil {
		t.Error("a missing file is no error")
	}
	testenv.Must(t, os.WriteFile(path, []byte("http_proxy=p"), 0o600))
	got, err := environmentFile(definition)
	if want := `UPGRADE_OPTIONS="-o \"A=\\b\""` + "\nhttp_proxy=p\n"; err != nil || string(got) != want {
		t.Errorf("the file is %q, %v, want %q", got, err, want)
	}
}
