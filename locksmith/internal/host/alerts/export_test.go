package alerts

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/local"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/slots"
)

// The tests of the two blockers are outside the package, because they ask through package blockers, which imports this one.

const (
	MaxAlerts  = maxAlerts
	MaxLookups = maxLookups
)

const AlertmanagerSettings = `
route: {receiver: nobody}
receivers: [{name: nobody}]
inhibit_rules: [{source_matchers: [alertname=RackDown], target_matchers: [alertname=HostDown]}]
`

// StartAlertmanager returns the URL of a real one, and a function that posts to its API.
func StartAlertmanager(t *testing.T, yaml string) (url string, post func(path, body string)) {
	program, dir := testenv.NeedProgram(t, "prometheus-alertmanager"), t.TempDir()
	ports, err := local.TakePorts(1)
	if err != nil {
		t.Fatal(err)
	}
	address, settings := fmt.Sprint("127.0.0.1:", ports[0]), filepath.Join(dir, "alertmanager.yml")
	if err := os.WriteFile(settings, []byte(yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), program, "--config.file="+settings, "--storage.path="+dir,
		"--web.listen-address="+address, "--web.route-prefix=/alerts", "--cluster.listen-address=")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
	url = "http://" + address + "/alerts"
	Until(t, "Alertmanager answers", func() bool {
		_, err := alertmanager{url: url}.alerts(t.Context(), nil)
		return err == nil
	})
	return url, func(path, body string) {
		t.Helper()
		response, err := http.Post(url+"/api/v2/"+path, "application/json", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		if response.Body.Close(); response.StatusCode != http.StatusOK {
			t.Fatalf("POST %s: %s", path, response.Status)
		}
	}
}

var Web1 = slots.Request{ID: "id", Hostname: "web1.example"}

// Silencing returns a new silencer, as after a restart of the agent.
func Silencing(url string) Silencer {
	return Silencer{&config.Silence{
		URL: url, Matchers: []string{`instance=~"{hostname}(:[0-9]+)?"`, `alertname!="RebootFailed"`}, Duration: 30 * time.Minute,
	}}
}

func Until(t *testing.T, what string, isTrue func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !isTrue(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("waited in vain until %s", what)
		}
	}
}

// ExpectFieldsOfRules checks that the server of TestRealPrometheus answers with the fields that the blocker reads.
func ExpectFieldsOfRules(t *testing.T, server config.Prometheus) {
	var runtime runtimeInfo
	_, err := getOptional(t.Context(), &server, "api/v1/status/runtimeinfo", nil, &runtime)
	testenv.Must(t, err)
	if runtime.StartedAt.IsZero() || runtime.ConfiguredAt.IsZero() {
		t.Errorf("the server reports %+v, want the times of its start and of its configuration", runtime)
	}

	onlySlow := func(name string) bool { return name == "Slow" }
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		var data struct{ Groups []ruleGroup }
		now, err := getOptional(t.Context(), &server, "api/v1/rules", nil, &data)
		testenv.Must(t, err)
		if len(data.Groups) != 1 || data.Groups[0].IntervalSeconds != 3 {
			t.Fatalf("the groups are %+v, want one with an interval of 3 s", data.Groups)
		}

		err = data.Groups[0].checkStart(now.Add(-10*time.Minute), 10*time.Minute, onlySlow)
		if fmt.Sprint(err) == `the server has just started, and the pending alert "Slow" may have been firing before` {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the error is %v, want one about the pending alert", err)
		}
	}
}
