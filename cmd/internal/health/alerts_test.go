package health

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/operator/report"
)

// trends are the alerts that need a history of measurements. One look at a cluster cannot find them.
var trends = []string{
	"CoorddLeaderChanges", "CoorddSlowLogDisk", "CoorddSlowStoreDisk", "CoorddSlowNetwork", "CoorddLateHeartbeats", "CoorddWritesWait",
	"CoorddSlowApply", "CoorddHistoryGrows", "CoorddReserveInUse", "CoorddErrors", "CoorddMembersNotCompared", "CoorddLeadershipYielded",
	"CoorddTooManyRequests", "CoorddSlowRequests", "RebootQueueStands", "RebootRefused",
	"CoorddMemberLost", "RebootMachineLost",
}

// onlyInMetrics are the alerts about what a member or an agent tells only to Prometheus.
var onlyInMetrics = []string{
	"CoorddFewFileDescriptors", "CoorddJobsNotChecked", "CoorddLockStuck", "CoorddShardsUnowned", "RebootUpdatesOverdue",
}

type alert struct {
	Alert, Expr string
	Labels      struct{ Severity string }
}

func shippedAlerts(t *testing.T) map[string]alert {
	all := map[string]alert{}
	for _, file := range []string{"prometheus-coordd.yaml", "prometheus-rules.yaml"} {
		text, err := os.ReadFile("../../../docs/" + file)
		testenv.Must(t, err)
		var rules struct{ Groups []struct{ Rules []alert } }
		testenv.Must(t, yaml.Unmarshal(text, &rules))
		for _, group := range rules.Groups {
			for _, a := range group.Rules {
				all[a.Alert] = a
			}
		}
	}
	return all
}

func TestEachAlertIsAProblem(t *testing.T) {
	alerts, accounted := shippedAlerts(t), slices.Concat(trends, onlyInMetrics)
	for _, kind := range Kinds() {
		for _, name := range kind.Alerts {
			if got := map[string]State{"warning": Warning, "page": Critical}[alerts[name].Labels.Severity]; got != kind.Severity {
				t.Errorf("the alert %s is %q, and the problem %s is %q", name, got, kind.Code, kind.Severity)
			}
			accounted = append(accounted, name)
		}
	}
	for name := range alerts {
		if !slices.Contains(accounted, name) {
			t.Errorf("no problem reports what the alert %s does", name)
		}
	}
	for _, name := range accounted {
		if _, ok := alerts[name]; !ok {
			t.Errorf("there is no alert %s", name)
		}
	}
}

func TestEachCriticalProblemPages(t *testing.T) {
	for _, kind := range Kinds() {
		if kind.Severity == Critical && len(kind.Alerts) == 0 {
			t.Errorf("no alert reports the critical problem %s", kind.Code)
		}
	}
}

func TestThresholdsAreThoseOfTheAlerts(t *testing.T) {
	alerts := shippedAlerts(t)
	for name, want := range map[string]string{
		"CoorddCertificateExpires": fmt.Sprintf("< %v * 86400 unless coordd_certificate_life_left_ratio > 1 / %d", certificateNotice.Hours()/24, certificateLifeDivisor),
		"CoorddCAExpires":          fmt.Sprintf("< %v * 86400", certificateNotice.Hours()/24),
		"CoorddJobOverdue":         fmt.Sprintf("> %v * 60", jobMaxDelay.Minutes()),
		"CoorddBackupOld":          fmt.Sprintf("> %v", 3*backupMaxAge.Seconds()), // an alert can wait longer
		"CoorddStoreNearlyFull":    fmt.Sprintf("> %v", nearlyFullPercent/100.0),
		"CoorddLimitNearlyReached": fmt.Sprintf("> %v", nearlyFullPercent/100.0),
		"CoorddDiskNearlyFull":     fmt.Sprintf("/ %d, %de6)", diskRoomDivisor, minDiskRoomBytes/1_000_000),
		"CoorddFragmented":         fmt.Sprintf("> %de8) < 0.5", minFragmentedBytes/100_000_000),
		"RebootOverdue":            fmt.Sprintf("[%vd]", report.OverdueAfter.Hours()/24),
	} {
		if !strings.Contains(alerts[name].Expr, want) {
			t.Errorf("the alert %s lacks %q: %s", name, want, alerts[name].Expr)
		}
	}
}
