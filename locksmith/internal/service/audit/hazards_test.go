package audit

import (
	"testing"

	"github.com/coordd/coordd/locksmith/internal/service/servicetest"
	"github.com/coordd/coordd/locksmith/internal/service/unit"
	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

func TestOneshotThatNothingStopsIsAHazard(t *testing.T) {
	a := Auditor{&unit.Unit{Name: "app.service", Systemd: &servicetest.Systemd{}}}
	oneshot := func(start string, stop ...systemd.Command) *systemd.Unit {
		c := &systemd.Unit{ExecStart: []systemd.Command{{Path: start}}, ExecStopPost: stop}
		c.ID, c.Activity, c.OneShot = a.Name, systemdtest.Exited, true
		return c
	}
	ofGate := systemd.Command{Argv: []string{"/bin/sh", a.Path(unit.SucceededFile)}}
	preparation := []*systemd.Unit{oneshot("/bin/mkdir")}
	for name, c := range map[string]struct {
		set  unit.Set
		want int
	}{
		"su":                     {unit.Set{Main: oneshot("/bin/su", ofGate)}, 1},
		"su with a stop command": {unit.Set{Main: oneshot("/bin/su", systemd.Command{Path: "/opt/stop"}, ofGate)}, 0},
		"a script with a part":   {unit.Set{Main: oneshot("/opt/start"), Parts: preparation}, 1},
		"only its parts":         {unit.Set{Main: oneshot("/bin/true"), Parts: preparation}, 0},
	} {
		if got := a.Hazards(t.Context(), &c.set); len(got) != c.want {
			t.Errorf("%s: the hazards are %q, want %d", name, got, c.want)
		}
	}
}
