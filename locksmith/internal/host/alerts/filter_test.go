package alerts

import (
	"os"
	"regexp"
	"testing"

	"github.com/coordd/coordd/locksmith/config"
)

func TestShippedAlertsBlockOnlyByName(t *testing.T) {
	rules, err := os.ReadFile("../../../../docs/prometheus-rules.yaml")
	if err != nil {
		t.Fatal(err)
	}
	names := []string{"RebootOfTheSwitch"}
	for _, rule := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(string(rules), -1) {
		names = append(names, rule[1])
	}
	if rules, err = os.ReadFile("../../../../docs/prometheus-coordd.yaml"); err != nil {
		t.Fatal(err)
	}
	for _, rule := range regexp.MustCompile(`alert: (Coordd(?:Job|Service)\w+)`).FindAllStringSubmatch(string(rules), -1) {
		names = append(names, rule[1])
	}
	for only, want := range map[string]int{"": 1, "Reboot.*": 1, ".*|RebootFailed": 2} {
		if got := describeAlerts(&config.Prometheus{Only: only}, names); len(got) != want {
			t.Errorf("with only: %q, these block: %v; want %d", only, got, want)
		}
	}
}
