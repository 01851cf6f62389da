//go:build !race

package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

var noon = time.Date(2020, 1, 1, 12, 0, 0, 0, time.UTC)

func at(n int) *int { return &n }

func TestWarnsWithoutCanary(t *testing.T) {
	s := &slots.Snapshot{Groups: map[string]*slots.GroupView{
		"web": {Queue: []slots.Request{{ID: "a", Group: "web", Stage: 1, Kernel: "6.8.0-45-generic"}}},
	}}
	if p := Of(s, "web", noon); len(p.CanaryWarnings) != 1 || p.Machines[0].Standing != Next {
		t.Errorf("the plan is %+v, want that the machine goes with a warning", p)
	}
}

func TestOf(t *testing.T) {
	s := &slots.Snapshot{Groups: map[string]*slots.GroupView{
		"web": {
			Holders: []slots.Record{{Request: slots.Request{ID: "h", Group: "web", TakenBy: slots.TakenByAgent, Reason: "a new kernel"}, Phase: slots.Verifying, Failed: "nginx.service is failed"}},
			Queue:   []slots.Request{{ID: "q1", Group: "web", Hostname: "queen"}, {ID: "q2", Group: "web"}},
			Agents: []slots.Status{
				{ID: "h", State: "failed"}, {ID: "idle", State: "idle"}, {ID: "q1", State: "queued"},
				{ID: "kept", State: "closed", Wanted: "a new kernel", Reasons: reason.List{reason.New(reason.Other, "window: opens Sat 02:00")}},
			},
		},
		"other": {Holders: []slots.Record{{Request: slots.Request{ID: "o", Group: "other"}}}},
	}}
	describe := func() (lines []string) {
		for _, m := range Of(s, "web", noon).Machines {
			lines = append(lines, fmt.Sprintf("%s %s %s: %s", m.Name(), m.Standing, m.State, strings.Join(m.Why, "; ")))
		}
		return lines
	}
	want := []string{
		"h holds failed: nginx.service is failed",
		"queen waits queued: every slot is taken: by h",
		"q2 waits : every slot is taken: by h",
		"kept kept closed: window: opens Sat 02:00",
		"idle settled idle: ",
	}
	if got := describe(); !slices.Equal(got, want) {
		t.Errorf("plan:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	s.Groups["web"].Policy.Max = at(2)
	want[1], want[2] = "queen next queued: ", "q2 waits : next is queen"
	if got := describe(); !slices.Equal(got, want) {
		t.Errorf("plan with a free slot:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if len(Of(s, "nobody", noon).Machines) != 0 {
		t.Error("an unknown group has machines")
	}
}

// TestInterruptedRestart: the plans of both groups tell a restart that runs from one whose machine has crashed.
func TestInterruptedRestart(t *testing.T) {
	restart := slots.Record{
		Request:    slots.Request{ID: "c", Group: "unit-web", Home: "web", TakenBy: slots.TakenByRestart, Reason: "restart of web", BootID: "first"},
		PhaseSince: noon,
	}
	for name, test := range map[string]struct {
		agents []slots.Status
		want   string // "": no remedy
	}{
		"runs":                {[]slots.Status{{ID: "c", BootID: "first+1", Since: noon.Add(time.Minute)}}, ""},
		"status of last boot": {[]slots.Status{{ID: "c", BootID: "before", Since: noon.Add(-time.Hour)}}, ""},
		"off":                 {nil, "its agent does not respond"},
		"back":                {[]slots.Status{{ID: "c", BootID: "second", Since: noon.Add(time.Minute)}}, "a new boot has interrupted"},
	} {
		s := &slots.Snapshot{Groups: map[string]*slots.GroupView{
			"unit-web": {Holders: []slots.Record{restart}},
			"web":      {Agents: test.agents, Machines: []slots.Machine{{ID: "c", Group: "web"}}},
		}}
		for group := range s.Groups {
			why := strings.Join(Of(s, group, noon).Machines[0].Why, "; ")
			if !strings.Contains(why, test.want) || strings.Contains(why, "--group unit-web unlock c") != (test.want != "") {
				t.Errorf("%s: the plan of %s says %q, want %q", name, group, why, test.want)
			}
		}
	}
}

func TestFailureWithoutAReboot(t *testing.T) {
	m := holder(slots.Record{Request: slots.Request{ID: "a"}, Phase: slots.Draining, Failed: "the drain cannot be undone"}, nil)
	if want := "it has not rebooted, but the drain cannot be undone"; m.Why[0] != want {
		t.Errorf("the plan says %q, want %q", m.Why, want)
	}
}

// TestClones: machines that were cloned with their id are two machines.
func TestClones(t *testing.T) {
	s := &slots.Snapshot{Groups: map[string]*slots.GroupView{"web": {
		Holders: []slots.Record{{Request: slots.Request{ID: "m", Group: "web", Hostname: "a", TakenBy: slots.TakenByAgent}, Phase: slots.Rebooting}},
		Agents:  []slots.Status{{ID: "m", Hostname: "b", State: "queued", Wanted: "a new kernel", Reasons: reason.List{reason.New(reason.Other, "a has the same id")}}},
	}}}
	machines := Of(s, "web", noon).Machines
	if len(machines) != 2 || machines[0].Name() != "a" || machines[0].Why[0] != "its agent does not respond" || machines[1].Name() != "b" || machines[1].Standing != Kept {
		t.Errorf("the machines are %+v, want a and b", machines)
	}
}

// TestWaitingSince: the time of a waiting machine comes from its agent's status. Without a
// status, as for a restart lock, it comes from the record.
func TestWaitingSince(t *testing.T) {
	s := &slots.Snapshot{Groups: map[string]*slots.GroupView{"web": {
		Queue:  []slots.Request{{ID: "a", Group: "web", Since: noon}, {ID: "b", Group: "web", Since: noon}},
		Agents: []slots.Status{{ID: "a", State: "queued", Since: noon.Add(time.Minute)}},
	}}}
	machines := Of(s, "web", noon).Machines
	if !machines[0].Since.Equal(noon.Add(time.Minute)) || !machines[1].Since.Equal(noon) {
		t.Errorf("the machines have wrong times: %+v", machines)
	}
}

// TestManyHolders: the text about a waiting machine does not grow with the number of
// holders.
func TestManyHolders(t *testing.T) {
	g := &slots.GroupView{Terms: slots.Terms{Policy: slots.Policy{Max: at(5000)}}}
	for i := range 10000 {
		r := slots.Request{ID: fmt.Sprint("machine-", i), Group: "web"}
		if i < 5000 {
			g.Holders = append(g.Holders, slots.Record{Request: r})
		} else {
			g.Queue = append(g.Queue, r)
		}
	}
	machines := Of(&slots.Snapshot{Groups: map[string]*slots.GroupView{"web": g}}, "web", noon).Machines
	want := "every slot is taken: by machine-0, machine-1, machine-2, machine-3, machine-4 and 4995 more"
	if last := machines[len(machines)-1]; len(machines) != 10000 || len(last.Why) != 1 || last.Why[0] != want {
		t.Errorf("%d machines, the last waits because of %q, want %q", len(machines), last.Why, want)
	}
}

func TestFind(t *testing.T) {
	machines := []Machine{{ID: "aa1", Hostname: "web-1"}, {ID: "aa2", Hostname: "web-10"}, {ID: "bb", Hostname: "aa1"}}
	for name, want := range map[string]int{"web-1": 1, "web": 2, "aa": 3, "aa1": 2, "bb": 1, "x": 0} {
		if got := find(machines, name); len(got) != want {
			t.Errorf("%s: find returned %d machines, want %d", name, len(got), want)
		}
	}
}

// fleet returns machines for words like "a/zone/stage".
func fleet(words ...string) (records []slots.Request) {
	for _, w := range words {
		parts := append(strings.Split(w, "/"), "", "")
		r := slots.Request{ID: parts[0], Group: "g", Zone: parts[1]}
		if parts[2] != "" {
			r.Stage = int(parts[2][0] - '0')
		}
		records = append(records, r)
	}
	return records
}

func TestSimulate(t *testing.T) {
	for _, test := range []struct {
		name     string
		rules    slots.Rules
		machines []slots.Request
		want     string // minute:machines that go down then, and never:machine
	}{
		{"one after another", slots.Rules{}, fleet("a", "b", "c"), "0:a 10:b 20:c"},
		{"two at once", slots.Rules{Group: slots.Policy{Max: at(2)}}, fleet("a", "b", "c"), "0:a,b 10:c"},
		{"zone after zone", slots.Rules{Group: slots.Policy{Max: at(2), Zones: 1}}, fleet("a/1", "b/2", "c/1", "d/2"), "0:a,c 10:b,d"},
		{"one of each zone", slots.Rules{Group: slots.Policy{Max: at(9), PerZone: 1}}, fleet("a/1", "b/2", "c/1"), "0:a,b 10:c"},
		{"members one at a time", slots.Rules{Group: slots.Policy{Max: at(9)}}, []slots.Request{{ID: "a", Group: "g", Member: "1"}, {ID: "b", Group: "g", Member: "2"}, {ID: "c", Group: "g"}}, "0:a,c 10:b"},
		{"canaries soak", slots.Rules{Group: slots.Policy{Max: at(9), SoakSeconds: 1800}}, fleet("b//1", "a//0", "c//1"), "0:a 40:b,c"},
		{"paused", slots.Rules{Standing: slots.Standing{Pause: &slots.Pause{By: "ann"}}}, fleet("a"), "never:a"},
		{"the limit is 0", slots.Rules{Group: slots.Policy{Max: at(0)}}, fleet("a", "b"), "never:a never:b"},
		{"no machines", slots.Rules{}, nil, ""},
	} {
		r := Simulate(test.rules, test.machines, 10*time.Minute, noon)
		var words []string
		for _, s := range r.Steps {
			if len(s.Goes) > 0 {
				words = append(words, fmt.Sprintf("%d:%s", int(s.After.Minutes()), strings.Join(s.Goes, ",")))
			}
		}
		for _, m := range r.Never {
			if len(m.Why) == 0 {
				t.Errorf("%s: %s never reboots, and the rollout gives no reason", test.name, m.ID)
			}
			words = append(words, "never:"+m.ID)
		}
		if got := strings.Join(words, " "); got != test.want {
			t.Errorf("%s: the rollout is %s, want %s", test.name, got, test.want)
		}
	}
}

// TestSlowBlockers: a machine that wants a reboot is outside the queue until its blockers have answered.
func TestSlowBlockers(t *testing.T) {
	for _, state := range []slots.AgentState{"idle", "queued"} {
		s := &slots.Snapshot{Groups: map[string]*slots.GroupView{"web": {Agents: []slots.Status{{ID: "m", State: state, Wanted: "a new kernel"}}}}}
		if why := Of(s, "web", noon).Machines[0].Why; !slices.Equal(why, []string{"its agent is still asking the blockers"}) {
			t.Errorf("the reasons of a machine that is %s are %q", state, why)
		}
	}
}

func TestUnprotectedQuorumIsAWarningAndNoReasonToWait(t *testing.T) {
	s := &slots.Snapshot{Groups: map[string]*slots.GroupView{
		"web": {Agents: []slots.Status{{ID: "a", Notes: []string{rules.QuorumIsOff}}, {ID: "b"}}},
	}}
	p := Of(s, "web", noon)
	if want := []string{"on a, " + rules.QuorumIsOff}; !slices.Equal(p.QuorumWarnings, want) || len(p.Machines[0].Why) > 0 {
		t.Errorf("the warnings are %q, and a waits for %q; want only the warning %q", p.QuorumWarnings, p.Machines[0].Why, want)
	}
}
