package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coordd/coordd/cmd/coordctl/internal/output"
	"github.com/coordd/coordd/cmd/internal/health"
)

func printStatus(t *testing.T, report *health.Report, all bool) string {
	t.Helper()
	status := output.Result{Text: func(out *output.Text) { writeHealth(out, report, all) }}
	printed, err := status.Encode("simple", false)
	if err != nil {
		t.Fatal(err)
	}
	return string(printed)
}

func TestStatusOfALargeOutageStaysShort(t *testing.T) {
	report := &health.Report{State: health.Warning}
	for _, area := range health.Areas() {
		report.Areas = append(report.Areas, health.AreaStatus{Area: area, State: health.OK, Summary: "fine"})
	}
	for i := range 5000 {
		name := fmt.Sprint("web-", i)
		report.Problems = append(report.Problems, health.Problem{
			Code: "machine_missing", Severity: health.Warning, Subject: name, Summary: "Machine " + name + " is missing.",
			Cause: strings.Repeat("word ", 30), Remedy: "Repair it.", Commands: []string{"locksmithctl forget " + name},
		})
	}
	got := printStatus(t, report, false)
	if lines := strings.Count(got, "\n"); lines > 24 || !strings.HasPrefix(got, "WARNING: 5000 problems\n") || !strings.Contains(got, "web-6 and 4993 more") {
		t.Errorf("the status has %d lines:\n%s", lines, got)
	}
	for line := range strings.Lines(got) {
		if len(line) > statusWidth+len("\n") {
			t.Errorf("too long: %s", line)
		}
	}
	if !strings.Contains(printStatus(t, report, true), "\n    locksmithctl forget web-4999\n") {
		t.Error("--all lacks the command for the last machine")
	}
}

func TestClusterThatFormsIsNotReady(t *testing.T) {
	forms := health.Problem{Code: health.WaitsForCluster, Severity: health.Critical, Summary: "The cluster does not serve yet."}
	report := &health.Report{State: health.Critical, Problems: []health.Problem{forms}}
	if got := printStatus(t, report, false); !strings.HasPrefix(got, "NOT READY: ") {
		t.Errorf("the status is:\n%s", got)
	}

	report.Problems = append(report.Problems, health.Problem{Code: health.OtherCluster, Severity: health.Critical})
	if got := printStatus(t, report, false); !strings.HasPrefix(got, "CRITICAL: 2 problems") {
		t.Errorf("with another problem, the status is:\n%s", got)
	}
}
