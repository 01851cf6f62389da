//go:build long

package operations

import (
	"encoding/json"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"go.yaml.in/yaml/v3"
)

// TestRulesAndDashboard checks that the sample rules and dashboard in docs are valid and use existing metrics.
func TestRulesAndDashboard(t *testing.T) {
	t.Parallel()
	known := metricsOf(t, "../../locksmith")
	for _, r := range rulesOf(t, "../../docs/prometheus-rules.yaml") {
		usesMetrics(t, known, r.Alert, r.Expr)
	}
	for title, expr := range queriesOf(t, "../../docs/grafana-reboots.json") {
		usesMetrics(t, known, title, expr)
	}
}

// queriesOf yields each query of a dashboard for Grafana, with the title of its panel.
func queriesOf(t *testing.T, file string) iter.Seq2[string, string] {
	t.Helper()
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(harness.ReadFile(t, file), &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("the dashboard is invalid or empty: %v", err)
	}

	return func(yield func(title, expr string) bool) {
		for _, p := range dashboard.Panels {
			for _, target := range p.Targets {
				if !yield(p.Title, target.Expr) {
					return
				}
			}
		}
	}
}

// TestAlertsFire checks with promtool when the alerts about lost voters and full prefixes fire.
func TestAlertsFire(t *testing.T) {
	t.Parallel()
	promtool := testenv.NeedProgram(t, "promtool")
	if out, err := exec.Command(promtool, "test", "rules", "testdata/alerts.yaml").CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

// alertRule is one alert of a file for Prometheus.
type alertRule struct {
	Alert       string            `yaml:"alert"`
	Expr        string            `yaml:"expr"`
	Annotations map[string]string `yaml:"annotations"`
}

// rulesOf returns the alerts of a file. Each must say what is wrong and what to do.
func rulesOf(t *testing.T, file string) []alertRule {
	t.Helper()
	var rules struct {
		Groups []struct {
			Rules []alertRule `yaml:"rules"`
		} `yaml:"groups"`
	}
	if err := yaml.Unmarshal(harness.ReadFile(t, file), &rules); err != nil || len(rules.Groups) != 1 || len(rules.Groups[0].Rules) == 0 {
		t.Fatalf("the file has the rules %+v, %v; want one group", rules, err)
	}
	for _, r := range rules.Groups[0].Rules {
		if r.Alert == "" || r.Annotations["summary"] == "" || r.Annotations["action"] == "" {
			t.Errorf("alert without a name, a summary or an action: %+v", r)
		}
	}
	if promtool, err := exec.LookPath("promtool"); err == nil {
		if out, err := exec.Command(promtool, "check", "rules", file).CombinedOutput(); err != nil {
			t.Errorf("promtool: %v\n%s", err, out)
		}
	}
	return rules.Groups[0].Rules
}

var metricName = regexp.MustCompile(`\blocksmithd?_[a-z0-9_]+`)

func usesMetrics(t *testing.T, known []string, what, expr string) {
	t.Helper()
	names := metricName.FindAllString(expr, -1)
	if len(names) == 0 {
		t.Errorf("%s uses none of our metrics: %s", what, expr)
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			t.Errorf("%s uses the metric %s, which does not exist", what, name)
		}
	}
}

// metricsOf returns the names of the metrics in the source files of a directory.
func metricsOf(t *testing.T, dir string) (names []string) {
	t.Helper()
	whole := regexp.MustCompile(`"(locksmithd?_[a-z0-9_]+)"`)
	err := filepath.WalkDir(dir, func(path string, _ os.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text := string(harness.ReadFile(t, path))
		for _, m := range whole.FindAllStringSubmatch(text, -1) {
			names = append(names, m[1])
		}
		return nil
	})
	if err != nil || len(names) == 0 {
		t.Fatalf("the source files have only the metrics %q, %v", names, err)
	}
	return names
}
