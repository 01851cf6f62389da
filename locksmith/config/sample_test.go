package config

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const sampleFile = "../../deploy/systemd/locksmithd.yaml"

// TestSample: the shipped file sets nothing. Without each # it sets its settings to their defaults. The file may not change,
// or upgrades would ask about it: [TestReference] checks that the manual has all settings.
func TestSample(t *testing.T) {
	shipped, err := os.ReadFile(sampleFile)
	if err != nil {
		t.Fatal(err)
	}
	var want Config
	want.Defaults()
	for name, text := range map[string]string{
		"shipped":   string(shipped),
		"without #": regexp.MustCompile(`(?m)^( *)#([a-z])`).ReplaceAllString(string(shipped), "$1$2"),
	} {
		l := load(t, Input{Root: tree(t, map[string]string{etc: text})})
		if got, want := fmt.Sprintf("%+v", l.Config), fmt.Sprintf("%+v", want); got != want {
			t.Errorf("%s: the configuration is %s, want the defaults\n%s", name, got, want)
		}
		for _, setting := range Settings() {
			if _, set := l.Origins[setting]; set && name == "shipped" {
				t.Errorf("the shipped file sets %s", setting)
			}
		}
	}
}

// TestSampleExamples: the examples in the comments of the sample are valid.
func TestSampleExamples(t *testing.T) {
	shipped, err := os.ReadFile(sampleFile)
	if err != nil {
		t.Fatal(err)
	}
	examples := regexp.MustCompile(`(?m)^( *)# As: (.*)$`).FindAllStringSubmatch(string(shipped), -1)
	if len(examples) != 3 {
		t.Fatalf("the sample has %d examples, want 3", len(examples))
	}
	for _, example := range examples {
		text := example[2]
		if example[1] != "" {
			text = "health:\n  " + text
		}
		load(t, Input{Root: tree(t, map[string]string{etc: text})})
	}
}

// TestDocsExamples: the agent accepts each example of settings in the docs.
func TestDocsExamples(t *testing.T) {
	for _, page := range []string{
		"first-steps/first-reboots", "guides/drain-nodes", "guides/hooks", "guides/windows-and-limits", "guides/switching",
		"guides/notifications", "guides/quorum", "guides/reboots", "guides/restarts", "guides/rollouts",
		"guides/updates", "reference/agent", "reference/reboot-rules", "reference/rollouts-and-updates",
	} {
		text, err := os.ReadFile("../../docs/" + page + ".md")
		if err != nil {
			t.Fatal(err)
		}
		examples := regexp.MustCompile("(?ms)^( *)```yaml\n(.*?)^ *```").FindAllStringSubmatch(string(text), -1)
		if len(examples) == 0 {
			t.Errorf("%s has no example", page)
		}
		for _, example := range examples {
			if strings.Contains(example[2], "ansible.builtin.") { // a task, which e2e/machines runs
				continue
			}
			load(t, Input{Root: tree(t, map[string]string{etc: regexp.MustCompile("(?m)^"+example[1]).ReplaceAllString(example[2], "")})})
		}
	}
}

// TestVariables: each variable sets one setting.
func TestVariables(t *testing.T) {
	names := map[string]string{}
	for _, setting := range Settings() {
		name := Variable(setting)
		if other := names[name]; other != "" {
			t.Errorf("%s sets %s and %s", name, other, setting)
		}
		names[name] = setting
	}
	old := 0
	for name, setting := range settingsByVariable {
		if names[name] == "" {
			old++
		}
		if !slices.Contains(Settings(), setting) && setting != coreOSStart && setting != coreOSLength {
			t.Errorf("%s sets %s, which does not exist", name, setting)
		}
	}
	if old != 18 {
		t.Errorf("%d old variable names, want 18; one of them may be a new name too", old)
	}
	if got := Variable("store.ca_file"); got != "LOCKSMITHD_STORE_CA_FILE" || !strings.HasPrefix(got, variablePrefix) {
		t.Errorf("Variable(store.ca_file) = %s", got)
	}
}
