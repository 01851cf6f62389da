//go:build long

package machines_test

import (
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestGates boots a machine with the generator and without any holder, and asks systemd which units start.
func TestGates(t *testing.T) {
	testenv.Need(t, lacking)
	const etc, usr = "/etc/systemd/system/", "/usr/lib/systemd/system/"
	files := map[string]string{"/usr/lib/systemd/system-generators/locksmith-generator": deployed(t, "locksmith-generator")}
	for path, settings := range map[string]string{
		etc + "elections.service":  "Wants=lock-leader@app.service lock-leader@site@a.service lock-leader@worker@own.service",
		etc + "app.service":        "Wants=plain.service",
		etc + "site@.service":      "Wants=helper@%i.service",
		etc + "helper@.service":    "PartOf=site@%i.service",
		etc + "plain.service":      "#PartOf=app.service",
		etc + "worker@.service":    "PartOf=app.service",
		etc + "wrapped.service":    " PartOf = group.target \\\n# a comment\n app.service",
		etc + `in\x2dner.service`:  "PartOf=wrapped.service",
		etc + "by-alias.service":   "PartOf=alias.service",
		usr + "replaced.service":   "PartOf=app.service",
		etc + "replaced.service":   "",
		etc + "of-two.service":     "PartOf=app.service plain.service",
		etc + "below-two.service":  "PartOf=of-two.service",
		etc + "wanted.service":     "PartOf=app.service",
		etc + "dump.service":       "Wants=wanted.service worker@1.service\nRequiresMountsFor=/srv/a-b/dumps",
		etc + "vendor.service":     "",
		etc + "job.service":        "",
		etc + "of-job.service":     "PartOf=job.service",
		etc + "running.service":    "",
		etc + "of-running.service": "PartOf=running.service",
		etc + `es\x2dcape.service`: "",
		etc + "left.service":       "",
		etc + "of-left@.service":   "PartOf=left.service",
		etc + "needs-left.service": "Requires=left.service of-left@1.service renamed.service\nAfter=left.service",
		etc + "renamed.service":    "",
		etc + "of-renamed.service": "PartOf=renamed.service",
	} {
		files[path] = sleeper + "[Unit]\n" + settings + "\n"
	}
	files[etc+`srv-a\x2db.mount`] = "[Unit]\nPartOf=app.service\n[Mount]\nWhat=tmpfs\nWhere=/srv/a-b\nType=tmpfs\n"
	files[etc+"worker@shared.service.d/part.conf"] = "[Unit]\nPartOf=plain.service\n"
	for _, name := range []string{"app", "site@a", "left", "old-name", "alias", "removed"} {
		files["/etc/locksmith/gated/"+name+".service"] = ""
	}
	fleet := newFleet(t)
	m := fleet.Add(machines.Spec{Name: "a", Files: files, Units: []string{"lock-timer@job.service", `lock-leader@es\x2dcape.service`}})
	fleet.Start()
	m.WaitBoots(harness.WithTimeout(t, time.Minute), 1)
	want := func(state string, units ...string) {
		t.Helper()
		for _, unit := range units {
			got := execute(t, m, "sh", "-c", `systemctl start "$0" && systemctl show --value --property=ActiveState "$0"`, unit)
			if strings.TrimSpace(got) != state {
				t.Errorf("after its start, %s is %s, want %s", unit, got, state)
			}
		}
	}
	want("inactive", "app", "site@a", "helper@a", "worker@1", "worker@2", "wrapped", `in\x2dner`, "job", `es\x2dcape`)
	want("active", "site@b", "helper@b", "plain", "replaced", "of-two", "below-two", "wanted", "worker@shared", "of-job", "/srv/a-b")

	execute(t, m, "ln", "-s", "app.service", etc+"alias.service")
	execute(t, m, "ln", "-s", "../lock-leader@.service", usr+"multi-user.target.wants/lock-leader@vendor.service")
	m.WriteFile("/run/lock-leader/running/lock-leader", "parts take-over\n") // a holder that runs, but is not enabled
	execute(t, m, "ln", "-s", "renamed.service", etc+"old-name.service")
	execute(t, m, "systemctl", "daemon-reload")
	want("inactive", "by-alias", "vendor", "running", "of-running")

	// Of a service that has only a mark, a start by hand fails, and one by another unit is skipped.
	want("active", "needs-left")
	for _, unit := range []string{"left", "of-left@1", "renamed", "of-renamed"} {
		execute(t, m, "sh", "-c", `! systemctl start "$0" && ! systemctl is-active "$0"`, unit)
	}

	m.WriteFile("/run/lock-leader/app/leading", "")
	m.WriteFile(`/run/lock-leader/es\x2dcape/leading`, "")
	want("active", "app", "worker@1", `in\x2dner`, `es\x2dcape`)
	want("inactive", "worker@own")
}
