package render

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
)

func wantTexts(t *testing.T, got string, want map[string]bool) {
	t.Helper()
	for text, isWanted := range want {
		if strings.Contains(got, text) != isWanted {
			t.Errorf("want %q: %t; the output is:\n%s", text, isWanted, got)
		}
	}
}

func updateReport(all bool, machines ...report.Machine) string {
	var out strings.Builder
	r := &report.Report{Targets: machines}
	r.ID, r.Group, r.Update = "1f", "web", true
	Report(&out, r, all, false)
	return out.String()
}

func updated(name string, u rollout.Update) report.Machine {
	return report.Machine{Name: name, Kernel: "6.1", KernelBefore: "6.1", Update: u}
}

func TestTableOfAnUpdate(t *testing.T) {
	three, untried := &rollout.Packages{Count: 3}, rollout.Packages{Count: 2, First: []string{"nginx\x1b 2"}}
	rebooted := updated("a", rollout.Update{Result: rollout.UpdateSucceeded, Rebooted: true, Packages: three})
	rebooted.Kernel = "6.12"
	wantTexts(t, updateReport(false, rebooted,
		updated("b", rollout.Update{Result: rollout.UpdateSucceeded, Packages: &rollout.Packages{}}),
		updated("c", rollout.Update{Result: rollout.UpdateNeedsReboot, Packages: three, Untried: untried}),
		updated("d", rollout.Update{Result: rollout.UpdateFailed}),
		updated("runs", rollout.Update{Result: rollout.UpdateRuns}),
		updated("waits", rollout.Update{}),
	), map[string]bool{
		"\na\t3\t6.12, was 6.1\tyes\t-\n":                true,
		"\nb\t0\t6.1\tno\t-\n":                           true,
		"\nc\t3\t6.1\tnot yet\tno canary has run nginx":  true,
		" 2 and 1 more\n":                                true,
		"\nd\tunknown\t6.1\tno\tthe update has failed\n": true,
		"Warning: 1 machine got a version":               true,
		"\x1b":                                           false, "\nruns\t": false, "\nwaits\t": false,
	})
	wantTexts(t, updateReport(false, updated("waits", rollout.Update{})), map[string]bool{"PACKAGES": false})
}

// A rollout that a relapse has failed goes on by itself when the checks pass.
func TestFailedRolloutMayGoOn(t *testing.T) {
	var out strings.Builder
	var r report.Report
	r.State = report.Failed
	Report(&out, &r, false, false)
	wantTexts(t, out.String(), map[string]bool{"while the problems below last": true, "until an operator acts": false})
}

func TestLongTableKeepsUntriedPackages(t *testing.T) {
	var machines []report.Machine
	for i := range maxUpdatesShown + 3 {
		machines = append(machines, updated(fmt.Sprint("m", i), rollout.Update{Result: rollout.UpdateSucceeded}))
	}
	machines[len(machines)-1].Update.Untried = rollout.PackagesOf([]string{"nginx 2"})
	hidden := fmt.Sprintf("\nm%d\tunknown", maxUpdatesShown)
	wantTexts(t, updateReport(false, machines...), map[string]bool{
		hidden: false, "no canary has run nginx 2": true, "and 2 more: see locksmithctl rollout status 1f --all": true,
	})
	wantTexts(t, updateReport(true, machines...), map[string]bool{hidden: true, "and 2 more": false})
}

func TestPlanShowsWhoNeedsAReboot(t *testing.T) { synctest.Test(t, testPlanShowsWhoNeedsAReboot) }

func testPlanShowsWhoNeedsAReboot(t *testing.T) {
	asked := time.Now().Add(-100 * time.Hour)
	m := plan.Machine{ID: "a", Standing: plan.Kept, State: "blocked", Since: time.Now(), Wanted: "a new kernel", WantedSince: asked}
	m.Reasons = reason.List{{Code: reason.AwaitsRollout, Subject: "web"}}
	var out strings.Builder
	Plan(&out, &plan.Plan{Group: "web", Machines: []plan.Machine{m}}, false)
	wantTexts(t, out.String(), map[string]bool{
		"0 blocked, 0 idle, 1 waiting for a rollout": true,
		"\tneeds reboot\t4d4h\ta new kernel\n":       true,
		"rollout start --group web --needed":         true,
	})
}
