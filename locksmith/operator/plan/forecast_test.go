//go:build !race

package plan

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

func TestForecast(t *testing.T) {
	const each = 10 * time.Minute
	for _, c := range []struct {
		name   string
		each   time.Duration
		change func(*slots.GroupView)
		want   string
	}{
		{"one at a time", each, func(*slots.GroupView) {}, "q1 6m0s, q2 16m0s, early 26m0s, late 2h0m0s"},
		{"two at a time", each, func(g *slots.GroupView) { g.Policy.Max = at(2) }, "q1 0s, q2 6m0s, early 10m0s, late 2h0m0s"},
		{"one in each zone", each, func(g *slots.GroupView) {
			g.Policy.Max, g.Policy.PerZone, g.Queue[1].Zone = at(2), 1, "other"
		}, "q2 0s, q1 6m0s, early 16m0s, late 2h0m0s"},
		{"a priority passes the queue", each, func(g *slots.GroupView) { g.Agents[1].Priority = 1 }, "early 6m0s, q1 16m0s, q2 26m0s, late 2h0m0s"},
		{"a later stage soaks", each, func(g *slots.GroupView) {
			g.Policy.SoakSeconds, g.Queue[1].Stage, g.Agents[2].Stage = 3600, 1, 1
		}, "q1 6m0s, early 16m0s, late 2h0m0s, q2 3h10m0s"},
		{"a canary is blocked", each, func(g *slots.GroupView) { g.Queue[1].Stage = 1 }, "q1 6m0s, early 16m0s, late 2h0m0s"},
		{"a missing machine takes one of two slots", each, func(g *slots.GroupView) {
			g.Policy.Max, g.Policy.CountMissing, g.Machines = at(2), true, []slots.Machine{{ID: "gone", Group: "web"}}
		}, "q1 6m0s, q2 16m0s, early 26m0s, late 2h0m0s"},
		{"a pause between machines", each, func(g *slots.GroupView) { g.Schedule.PauseBetweenSeconds = 300 }, "q1 11m0s, q2 26m0s, early 41m0s, late 2h0m0s"},
		{"the group's window closes", each, func(g *slots.GroupView) {
			g.Schedule.Windows = []string{"12:10 15m UTC"}
		}, "q1 10m0s, q2 20m0s, early 24h10m0s, late 24h20m0s"},
		{"a hold", each, func(g *slots.GroupView) {
			g.Schedule.Holds = []slots.MachineHold{{ID: "q1", Until: noon.Add(time.Hour)}}
		}, "q2 6m0s, early 16m0s, q1 1h0m0s, late 2h0m0s"},
		{"no reboot has succeeded yet", 0, func(g *slots.GroupView) { g.Policy.Max = at(2) }, "q1 0s"},
		{"paused", each, func(g *slots.GroupView) { g.Standing.Pause = &slots.Pause{} }, ""},
		{"the holder has failed", each, func(g *slots.GroupView) { g.Holders[0].Failed = "no network" }, ""},
		{"the holder is overdue", each, func(g *slots.GroupView) { g.Holders[0].Since = noon.Add(-time.Hour) }, ""},
	} {
		g := &slots.GroupView{
			Holders: []slots.Record{{Request: slots.Request{ID: "h", Group: "web", Since: noon.Add(-4 * time.Minute)}, PhaseSince: noon}},
			Queue:   []slots.Request{{ID: "q1", Group: "web", Position: 1}, {ID: "q2", Group: "web", Position: 2}},
			Agents: []slots.Status{
				{ID: "late", Wanted: "a kernel", Opens: noon.Add(2 * time.Hour)}, {ID: "early", Wanted: "a kernel", Opens: noon.Add(time.Minute)},
				{ID: "blocked", Wanted: "a kernel"}, {ID: "idle"},
			},
		}
		for i := range g.Agents {
			g.Agents[i].Group = "web"
		}
		c.change(g)
		var turns []string
		for _, turn := range forecast(&slots.Snapshot{Groups: map[string]*slots.GroupView{"web": g}}, "web", c.each, noon).Turns {
			turns = append(turns, fmt.Sprint(turn.ID, " ", turn.At.Sub(noon)))
		}
		if got := strings.Join(turns, ", "); got != c.want {
			t.Errorf("%s: the turns are %q, want %q", c.name, got, c.want)
		}
	}
}

func TestUsualReboot(t *testing.T) {
	events := []slots.Event{{Kind: slots.Returned, ID: "its grant is forgotten", Time: noon}}
	if got := usualReboot(events); got != 0 {
		t.Errorf("without a whole reboot, one takes %v", got)
	}
	for end, minutes := range map[slots.Kind][]time.Duration{slots.Returned: {3, 600, 5}, slots.Unlocked: {900, 900}} {
		for _, n := range minutes {
			events = append(events, slots.Event{Kind: slots.Granted, ID: "a", Time: noon}, slots.Event{Kind: end, ID: "a", Time: noon.Add(n * time.Minute)})
		}
	}
	if got := usualReboot(events); got != 5*time.Minute {
		t.Errorf("a reboot takes %v, want the median of the good ones, 5m", got)
	}
}
