//go:build long

package machines_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/doccode"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	prometheusAddress  = machines.HostIP + ":9090" // in the network of this test program
	prometheusSettings = `global: {scrape_interval: 2s, evaluation_interval: 2s}
rule_files: [rules.yaml]
scrape_configs: [{job_name: locksmithd, static_configs: [{targets: ["%s:9104", "%s:9104", "%s:9104"]}]}]
`
	overdueAlerts = `count(ALERTS{alertname="RebootUpdatesOverdue", alertstate="firing"})`
)

// TestAnsibleNights sets up a fleet with one command, which then installs security updates on three nights by itself.
// When the key of the repository expires, Prometheus says so. Here a night begins every minute.
func TestAnsibleNights(t *testing.T) {
	testenv.NeedProgram(t, "prometheus")
	f := newAnsibleMembers(t)
	archive := newArchive(t)
	archive.publish(stable, deb{name: "tool", version: "1"}, deb{name: "dbus", version: "1"}, deb{name: "needrestart", version: "1"})
	for _, m := range f.Machines {
		archive.serve(m)
	}
	f.onAll("apt-get update; apt-get --yes install tool")

	variables := strings.Replace(doccode.Find(t, "ansible", "locksmith_upgrade_options"), `"02:00"`, "minutely", 1)
	f.writeFile("nights.yml", variables+"locksmith_policies: {default: --soak 1s}\nlocksmith_setting: {}\n")
	f.play("-e", "@nights.yml")
	if !strings.Contains(f.log.String(), "Warning: the playbook ignores locksmith_setting.") {
		t.Error("the playbook does not warn of exactly the misspelled variable")
	}
	f.startPrometheus()

	for version := 2; version <= 4; version++ {
		f.patchesItself(archive, version)
	}
	f.sh(f.a, `locksmithctl rollout list -o json | grep '"expires": ".*:00Z"'`) // counted from the due time, not from the start
	f.awaitQuery("count(up == 1 and on (instance) locksmithd_up_to_date_timestamp_seconds) unless "+overdueAlerts, 3)

	archive.expireKey(f.Machines)
	f.await(f.a, "(locksmithctl rollout status || true) | grep EXPKEYSIG")
	f.awaitQuery(overdueAlerts, 3)

	f.play()
	f.onAll("if systemctl is-active locksmith-night@default.timer lock-timer@locksmith-night@default; then exit 1; fi")
	if jobs := f.sh(f.a, "coordctl jobs"); strings.Contains(jobs, "locksmith-night") {
		t.Errorf("the inventory has no night, but the store has its job:\n%s", jobs)
	}
}

// patchesItself publishes a security update and an ordinary one, and waits. The update to version 3 needs a reboot.
func (f *ansibleFleet) patchesItself(archive *archive, version int) {
	fix := deb{name: "site", version: strconv.Itoa(version)}
	if version == 3 {
		fix.files = map[string]string{"DEBIAN/postinst": "#!/bin/sh\ntouch /run/reboot-required\n"}
	}
	archive.publish(stable, deb{name: "tool", version: fix.version})
	archive.publish(security, fix)

	for _, m := range f.Machines {
		if version == 3 {
			m.WaitBoots(harness.WithTimeout(f.T, playbookTime), 2)
		}
		f.await(m, hasVersion("site", version)+"; "+hasVersion("tool", 1))
	}
	status := f.await(f.a, "locksmithctl rollout wait")
	f.Log(status)
	if strings.Contains(status, "kept back") {
		f.Error("the status lists an ordinary update as kept back")
	}
}

// startPrometheus loads the shipped rules, with 90 seconds in place of 40 days.
func (f *ansibleFleet) startPrometheus() {
	dir := f.TempDir()
	rules := strings.Replace(string(harness.ReadFile(f.T, "../../docs/prometheus-rules.yaml")), "40 * 86400", "90", 1)
	harness.WriteFile(f.T, filepath.Join(dir, "rules.yaml"), []byte(rules))
	harness.WriteFile(f.T, filepath.Join(dir, "prometheus.yml"), fmt.Appendf(nil, prometheusSettings, f.a.IP, f.b.IP, f.c.IP))

	cmd := exec.CommandContext(f.Context(), "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data",
		"--web.listen-address="+prometheusAddress)
	cmd.Dir = dir
	testenv.Must(f.T, cmd.Start())
	f.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
}

func (f *ansibleFleet) awaitQuery(query string, want int) {
	f.Helper()
	isWanted := regexp.MustCompile(fmt.Sprintf(`=> %d @`, want))
	for ctx := harness.WithTimeout(f.T, playbookTime); ; time.Sleep(time.Second) {
		cmd := exec.CommandContext(f.Context(), "promtool", "query", "instant", "http://"+prometheusAddress, query)
		cmd.Env = []string{} // without a proxy
		out, err := cmd.CombinedOutput()
		if isWanted.Match(out) {
			return
		}
		if ctx.Err() != nil {
			f.Fatalf("%s is %s, %v; want %d", query, out, err, want)
		}
	}
}
