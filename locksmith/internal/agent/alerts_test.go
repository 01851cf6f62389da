package agent

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
)

// TestAlerts runs promtool on the alerts about reboots. Each must be tested.
func TestAlerts(t *testing.T) {
	t.Parallel()
	rules, err := os.ReadFile("../../../docs/prometheus-rules.yaml")
	if err != nil {
		t.Fatal(err)
	}
	files := []string{"testdata/alerts.yaml", "testdata/alerts-weeks.yaml"}
	var tests []byte
	for _, file := range files {
		text, err := os.ReadFile(file)
		testenv.Must(t, err)
		tests = append(tests, text...)
	}
	for _, alert := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(string(rules), -1) {
		if strings.Count(string(tests), "alertname: "+alert[1]) < 2 {
			t.Errorf("testdata does not test when %s fires and when it does not", alert[1])
		}
	}
	promtool := testenv.NeedProgram(t, "promtool")
	if out, err := exec.Command(promtool, append([]string{"test", "rules"}, files...)...).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}
