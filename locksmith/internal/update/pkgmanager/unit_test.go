package pkgmanager

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

const aptUnit = "locksmith-apt-upgrade.service"

// newUnit returns the shipped unit for apt on a fake systemd, with its definition and its preparer.
func newUnit(t *testing.T) (u Unit, definition, preparer *systemdtest.Unit) {
	manager := &systemdtest.Manager{}
	u = Unit{Name: aptUnit, Dir: t.TempDir(), Systemd: manager}
	definition, preparer = manager.Add(aptUnit), manager.Add(u.Preparer())
	definition.ExecStart = []systemd.Command{{Argv: []string{"/usr/local/bin/locksmithd", "upgrade", "apt", "--", "$UPGRADE_OPTIONS"}}}
	preparer.Stop()
	return u, definition, preparer
}

func TestOnlyShippedUnitsArePrepared(t *testing.T) {
	for name, change := range map[string]func(u *Unit, definition, preparer *systemdtest.Unit){
		"shipped":  func(*Unit, *systemdtest.Unit, *systemdtest.Unit) {},
		"own unit": func(u *Unit, _, _ *systemdtest.Unit) { u.Name = "own.service" },
		"masked":   func(_ *Unit, _, p *systemdtest.Unit) { p.Load = systemdtest.Masked },
		"added command": func(_ *Unit, d, _ *systemdtest.Unit) {
			d.ExecStartPre = []systemd.Command{{Argv: []string{"snapshot"}}}
		},
		"added service": func(_ *Unit, d, _ *systemdtest.Unit) { d.Wants = []string{"vpn.service"} },
		"own network":   func(_ *Unit, d, _ *systemdtest.Unit) { d.ExecContext.HasOwnView = true },
		"earlier release": func(_ *Unit, d, _ *systemdtest.Unit) {
			d.ExecStart[0].Argv = []string{"/usr/lib/locksmith/upgrade", "apt", "$UPGRADE_OPTIONS"}
		},
	} {
		unit, definition, preparer := newUnit(t)
		change(&unit, definition, preparer)
		if got, err := unit.CanPrepare(t.Context()); err != nil || got != (name == "shipped") {
			t.Errorf("%s: CanPrepare returns %v, %v", name, got, err)
		}
	}
}

func TestKilledPreparationDoesNotInheritASuccess(t *testing.T) {
	unit, _, _ := newUnit(t)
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
	definition := &systemd.ExecContext{
		Environment:      []string{`UPGRADE_OPTIONS=-o "A=\b"`},
		EnvironmentFiles: []systemd.EnvironmentFile{{Pattern: path}, {Pattern: path + ".absent", IsOptional: true}},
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
