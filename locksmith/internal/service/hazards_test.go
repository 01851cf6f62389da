package service

import (
	"testing"

	"github.com/coordd/coordd/locksmith/internal/host/bus"
)

func TestOneshotThatNothingStopsIsAHazard(t *testing.T) {
	u := &Unit{Name: "app.service", Systemd: &fakeSystemd{t: t}}
	oneshot := func(start string, stop ...bus.Command) *bus.Component {
		c := &bus.Component{ExecStart: []bus.Command{{Path: start}}, ExecStopPost: stop}
		c.Unit = bus.Unit{ID: u.Name, Active: "active", Sub: "exited", OneShot: true}
		return c
	}
	ofGate := bus.Command{Argv: []string{"/bin/sh", u.path(succeededFile)}}
	preparation := []*bus.Component{oneshot("/bin/mkdir")}
	for name, c := range map[string]struct {
		set  set
		want int
	}{
		"su":                     {set{main: oneshot("/bin/su", ofGate)}, 1},
		"su with a stop command": {set{main: oneshot("/bin/su", bus.Command{Path: "/opt/stop"}, ofGate)}, 0},
		"a script with a part":   {set{main: oneshot("/opt/start"), parts: preparation}, 1},
		"only its parts":         {set{main: oneshot("/bin/true"), parts: preparation}, 0},
	} {
		if got := u.findHazards(t.Context(), &c.set); len(got) != c.want {
			t.Errorf("%s: the hazards are %q, want %d", name, got, c.want)
		}
	}
}
