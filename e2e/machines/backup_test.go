//go:build long

package machines_test

import (
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestBackupUnit checks that coordd-backup.service works in its sandbox, and with the settings file as it is installed.
func TestBackupUnit(t *testing.T) {
	m := newFleet(t).Add(machines.Spec{
		Name:     "m1",
		Programs: map[string]string{"/usr/bin/coordd": testenv.Program(t, "coordd"), "/usr/bin/coordctl": testenv.Program(t, "coordctl")},
		Files: map[string]string{
			"/usr/lib/sysusers.d/coordd.conf":               deployed(t, "coordd-sysusers.conf"),
			"/usr/lib/systemd/system/coordd.service":        deployed(t, "coordd.service"),
			"/usr/lib/systemd/system/coordd-backup.service": deployed(t, "coordd-backup.service"),
			"/etc/coordd/backup.env":                        deployed(t, "backup.env"),
		},
		Units: []string{"coordd.service", "coordd-backup.service"},
		Vital: []string{"coordd.service"},
	})
	m.Start()
	m.WaitBoots(harness.WithTimeout(t, time.Minute), 1)
	await(t, m, "coordctl put k v")
	await(t, m, "coordctl snapshot restore /var/lib/coordd-backup --rev 2 --data-dir /tmp/restored")
	execute(t, m, "systemctl", "stop", "coordd-backup.service")
	if result := show(t, m, "coordd-backup.service", "Result"); result != "success" {
		t.Errorf("the stopped unit has the result %q", result)
	}
}
