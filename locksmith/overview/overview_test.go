package overview

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

var now = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func codesOf(o *Overview) (codes []report.Code) {
	for _, f := range o.Problems {
		codes = append(codes, f.Code)
	}
	return codes
}

func TestMachinesThatNeedAPerson(t *testing.T) {
	slot := func(since time.Duration, home string) *slots.Record {
		return &slots.Record{Request: slots.Request{ID: "a", Group: "web", Home: home}, Phase: slots.Rebooting, PhaseSince: now.Add(-since)}
	}
	for name, c := range map[string]struct {
		machine plan.Machine
		want    []report.Code
		command string
	}{
		"idle":                {plan.Machine{Standing: plan.Settled}, nil, ""},
		"rebooting":           {plan.Machine{Standing: plan.Holds, Holder: slot(time.Minute, "")}, nil, ""},
		"not back":            {plan.Machine{Standing: plan.Holds, Holder: slot(time.Hour, "")}, []report.Code{report.MachineStuck}, "--group web unlock a"},
		"of another group":    {plan.Machine{Standing: plan.Holds, Holder: slot(time.Hour, "db")}, nil, ""},
		"missing":             {plan.Machine{Standing: plan.Missing}, []report.Code{report.MachineMissing}, "--group web forget a"},
		"silent":              {plan.Machine{Standing: plan.Silent}, []report.Code{report.MachineSilent}, "--group web forget a"},
		"failed":              {plan.Machine{Standing: plan.Settled, Failed: true}, []report.Code{report.MachineFailed}, "explain a"},
		"recovering":          {plan.Machine{Standing: plan.Settled, Failed: true, Reasons: reason.List{{Code: reason.Stabilizing}}}, nil, ""},
		"invalid settings":    {plan.Machine{Standing: plan.Kept, Since: now, Reasons: reason.List{{Code: reason.Settings}}}, []report.Code{report.SettingsInvalid}, "locksmithd check"},
		"invalid for long":    {plan.Machine{Standing: plan.Kept, State: "blocked", Reasons: reason.List{{Code: reason.Settings}}}, []report.Code{report.SettingsInvalid}, "locksmithd check"},
		"starting":            {plan.Machine{Standing: plan.Settled, Undecided: true, Since: now}, nil, ""},
		"its trigger fails":   {plan.Machine{Standing: plan.Settled, Undecided: true, Since: now.Add(-time.Hour)}, []report.Code{report.TriggerFails}, "locksmithd check"},
		"waits for a day":     {plan.Machine{Standing: plan.Kept, WantedSince: now.Add(-24 * time.Hour)}, nil, ""},
		"waits for two weeks": {plan.Machine{Standing: plan.Kept, WantedSince: now.Add(-report.OverdueAfter - time.Second)}, []report.Code{report.RebootOverdue}, "explain a"},
	} {
		c.machine.ID = "a"
		o := &Overview{}
		o.addGroup(&plan.Plan{Group: "web", Machines: []plan.Machine{c.machine}}, rollout.DefaultStuckAfter, now)
		if !slices.Equal(codesOf(o), c.want) {
			t.Errorf("%s: the findings are %+v, want the codes %v", name, o.Problems, c.want)
		} else if c.want != nil && !slices.ContainsFunc(o.Problems[0].Advice, func(a report.Advice) bool { return strings.HasSuffix(a.Command, c.command) }) {
			t.Errorf("%s: the advice is %+v, want %s", name, o.Problems[0].Advice, c.command)
		}
	}
}

func TestMachineThatRestartsCountsOnce(t *testing.T) {
	const nginx, redis = "unit-nginx.service", "unit-redis.service"
	restart := func(id, group, home string, phase slots.Phase) slots.Record {
		return slots.Record{Request: slots.Request{ID: id, Group: group, Home: home, TakenBy: slots.TakenByRestart, Unit: "x.service", Reason: "restart"}, Phase: phase}
	}
	for home, agents := range map[string][]slots.Status{"web": {{ID: "a"}, {ID: "b"}, {ID: "c"}}, "": nil} {
		fleet := &slots.Snapshot{Groups: map[string]*slots.GroupView{
			"web": {Agents: agents},
			nginx: {
				Holders: []slots.Record{restart("a", nginx, home, slots.Rebooting)},
				Queue:   []slots.Request{restart("b", nginx, home, slots.Waiting).Request, restart("c", nginx, home, slots.Waiting).Request},
			},
			redis: {Queue: []slots.Request{restart("a", redis, home, slots.Waiting).Request, restart("b", redis, home, slots.Waiting).Request}},
		}}
		machines := census{}
		for group := range fleet.Groups {
			machines.add(plan.Of(fleet, group, now))
		}

		var o Overview
		machines.sumUp(&o)
		if o.Groups != 1 || o.Machines != 3 || o.Down != 1 || o.Waiting != 2 {
			t.Errorf("with the home group %q, the overview is %+v, want 3 machines in 1 group, 1 down and 2 waiting", home, o)
		}
	}
}

func TestOperatorMayShareAMember(t *testing.T) {
	fleet := &slots.Snapshot{Groups: map[string]*slots.GroupView{
		"db": {Agents: []slots.Status{{ID: "vm", Member: "n1"}, {ID: "host", Member: "n1"}}},
	}}
	for source, want := range map[slots.ClaimSource][]report.Code{slots.ClaimSetting: {report.MemberShared}, slots.ClaimOperator: nil} {
		o := &Overview{}
		o.addClaims([]slots.MemberClaim{
			{Member: "n1", Machine: "vm", Source: slots.ClaimOperator}, {Member: "n1", Machine: "host", Source: source},
		}, fleet)
		if !slices.Equal(codesOf(o), want) {
			t.Errorf("with a claim of the source %s, the findings are %+v", source, o.Problems)
		}
	}
}

func TestRolloutMayAllowLongSteps(t *testing.T) {
	rollouts := []*rollout.Rollout{{Group: "web", StuckAfterSeconds: 7200}}
	if web, db := stuckAfter(rollouts, "web"), stuckAfter(rollouts, "db"); web != 2*time.Hour || db != rollout.DefaultStuckAfter {
		t.Errorf("a step may take %v in its group, and %v in another", web, db)
	}
}

func TestProblemOfARunningRolloutShows(t *testing.T) {
	o := &Overview{}
	o.addRollout(&report.Report{
		Brief:    report.Brief{Rollout: rollout.Rollout{ID: "r1", Group: "web"}, State: report.Running},
		Problems: []report.Problem{{Kind: report.KindFailed, Hostname: "web-3", Why: "its drain has failed"}},
	})
	if !slices.Equal(codesOf(o), []report.Code{report.RolloutFailed}) || o.Problems[0].Why != "web-3: its drain has failed" {
		t.Errorf("the findings are %+v", o.Problems)
	}
}

// TestStatusKnowsTheCodes reads the page that is generated from the list of 'coordctl status'.
func TestStatusKnowsTheCodes(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/problems.md")
	testenv.Must(t, err)
	source, err := os.ReadFile("../operator/report/problem.go")
	testenv.Must(t, err)

	codes := regexp.MustCompile(`Code = "(\w+)"`).FindAllStringSubmatch(string(source), -1)
	if len(codes) == 0 {
		t.Fatal("problem.go has no codes")
	}
	for _, match := range codes {
		if code := match[1]; !strings.Contains(string(page), "### `"+code+"`") {
			t.Errorf("the status does not know the code %s", code)
		}
	}
}

func TestRolloutSharesARootOnlyForTheSameCause(t *testing.T) {
	failed := &slots.GroupView{Agents: []slots.Status{
		{ID: "a", State: slots.AgentFailed, CountsByDefault: true}, {ID: "b", State: slots.AgentIdle, CountsByDefault: true},
	}}
	silent := &slots.GroupView{Machines: []slots.Machine{{ID: "a", Group: "web"}}}
	for name, c := range map[string]struct {
		group  *slots.GroupView
		target string
		state  rollout.State
		want   bool
	}{
		"failed":          {failed, "a", rollout.Failed, true},
		"missing":         {silent, "a", rollout.Waiting, true},
		"another machine": {failed, "b", rollout.Failed, false},
		"another cause":   {failed, "a", rollout.Refused, false},
	} {
		fleet := &slots.Snapshot{Groups: map[string]*slots.GroupView{"web": c.group}}
		view := &rollout.View{
			Rollout: rollout.Rollout{Group: "web", Machines: 1, Pending: 1, Expires: now.Add(time.Hour)},
			Targets: []rollout.Machine{{Target: rollout.Target{ID: c.target}, Progress: rollout.Progress{State: c.state}}},
		}

		o := &Overview{}
		o.addGroup(plan.Of(fleet, "web", now), rollout.DefaultStuckAfter, now)
		o.addRollout(report.Of(view, fleet, 0, now))
		if len(o.Problems) != 2 || (o.Problems[0].Root == o.Problems[1].Root) != c.want {
			t.Errorf("%s: the problems are %+v", name, o.Problems)
		}
	}
}

func TestFullLimitsAreNamedOnce(t *testing.T) {
	fleet := &slots.Snapshot{Terms: slots.Terms{Policy: slots.Policy{Max: new(1)}}, Groups: map[string]*slots.GroupView{
		"db":   {Machines: []slots.Machine{{ID: "silent", Group: "db"}}},
		"mail": {},
		"web":  {},
	}}
	o := &Overview{}
	for _, group := range []string{"db", "mail", "web"} {
		o.addGroup(plan.Of(fleet, group, now), rollout.DefaultStuckAfter, now)
	}

	want := []slots.Limit{{Group: "db", Max: 1, Taken: 1, WithoutSlot: 1}, {Max: 1, Taken: 1, WithoutSlot: 1}}
	if !slices.Equal(o.Full, want) {
		t.Errorf("the full limits are %v, want %v", o.Full, want)
	}
}

func TestZoneLimitIsNamedWhileMachinesWait(t *testing.T) {
	db := &slots.GroupView{Machines: []slots.Machine{{ID: "silent", Group: "db"}}}
	db.Policy = slots.Policy{Max: new(3), PerZone: 1}
	limits := func() []slots.Limit {
		o := &Overview{}
		o.addGroup(plan.Of(&slots.Snapshot{Groups: map[string]*slots.GroupView{"db": db}}, "db", now), rollout.DefaultStuckAfter, now)
		return o.Full
	}
	if got := limits(); len(got) > 0 {
		t.Errorf("nobody waits, but the overview names %v", got)
	}

	db.Queue = []slots.Request{{ID: "waiting", Group: "db"}}
	want := []slots.Limit{{Group: "db", Max: 3, Taken: 1, WithoutSlot: 1, PerZone: 1}}
	if got := limits(); !slices.Equal(got, want) {
		t.Errorf("the overview names %v, want %v", got, want)
	}
}

func TestMachinesWithOneReasonShareARoot(t *testing.T) {
	o := &Overview{}
	o.addRollout(&report.Report{Problems: []report.Problem{
		{ID: "a", Kind: report.KindRefused, Why: "rollouts.reboot is off"},
		{ID: "b", Kind: report.KindRefused, Why: "its agent is too old"},
		{ID: "c", Kind: report.KindRefused, Why: "rollouts.reboot is off"},
	}})
	if f := o.Problems; f[0].Root != f[2].Root || f[0].Root == f[1].Root || f[0].Why != "a, c: rollouts.reboot is off" {
		t.Errorf("the findings are %+v", f)
	}
}
