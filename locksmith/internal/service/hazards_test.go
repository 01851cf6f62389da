package service

import (
	"testing"

	"github.com/coordd/coordd/locksmith/internal/systemd"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

func TestOneshotThatNothingStopsIsAHazard(t *testing.T) {
	u := &Unit{Name: "app.service", Systemd: &fakeSystemd{t: t}}
	oneshot := func(start string, stop ...systemd.Command) *systemd.Unit {
		c := &systemd.Unit{ExecStart: []systemd.Command{{Path: start}}, ExecStopPost: stop}
		c.ID, c.Activity, c.OneShot = u.Name, systemdtest.Exited, true
		return c
	}
	ofGate := systemd.Command{Argv: []string{"/bin/sh", u.path(succeededFile)}}
	preparation := []*systemd.Unit{oneshot("/bin/mkdir")}
	for name, c := range map[string]struct {
		set  set
		want int
	}{
		"su":                     {set{main: oneshot("/bin/su", ofGate)}, 1},
		"su with a stop command": {set{main: oneshot("/bin/su", systemd.Command{Path: "/opt/stop"}, ofGate)}, 0},
		"a script with a part":   {set{main: oneshot("/opt/start"), parts: preparation}, 1},
		"only its parts":         {set{main: oneshot("/bin/true"), parts: preparation}, 0},
	} {
		if got := u.findHazards(t.Context(), &c.set); len(got) != c.want {
			t.Errorf("%s: the hazards are %q, want %d", name, got, c.want)
		}
	}
}
