//go:build long

package machines_test

import (
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

// TestUnitsRefuseSettingsWithoutEffect makes each mistake under the shipped units, and then does what the message says.
func TestUnitsRefuseSettingsWithoutEffect(t *testing.T) {
	files := map[string]string{"/usr/lib/sysusers.d/coordd.conf": deployed(t, "coordd-sysusers.conf")}
	for _, unit := range []string{"coordd", "coordd-backup", "lock-leader@", "lock-timer@"} {
		files["/usr/lib/systemd/system/"+unit+".service"] = deployed(t, unit+".service")
	}
	programs := map[string]string{}
	for _, name := range []string{"coordd", "coordctl", "locksmithctl"} {
		programs["/usr/bin/"+name] = testenv.Program(t, name)
	}
	m := newFleet(t).Add(machines.Spec{Name: "m1", Programs: programs, Files: files})
	m.Start()
	m.WaitBoots(harness.WithTimeout(t, time.Minute), 1)

	sh := func(script string) { execute(t, m, "sh", "-ec", script) }
	write := func(path, line string) { // only root can read it
		sh("mkdir -p /etc/coordd /etc/locksmith/services; umask 077; echo '" + line + "' >" + path)
	}
	refuses := func(unit, message string) {
		sh("if systemctl start " + unit + "; then exit 1; fi; systemctl stop " + unit + "; systemctl reset-failed")
		await(t, m, "journalctl -u "+unit+" | grep -F '"+message+"'")
	}

	write("/etc/coordd/coordd.env", "COORDD_JION=127.0.0.1")
	refuses("coordd", "coordd.env:1: COORDD_JION is not a setting, and the nearest one is COORDD_JOIN")
	write("/etc/coordd/coordd.env", "")
	write("/etc/coordd/coordd.yaml", "join: 127.0.0.1")
	refuses("coordd", "coordd.yaml sets join or initial-cluster without effect")
	sh("rm /etc/coordd/coordd.yaml")
	write("/etc/coordd/coordd.env", "ETCD_DATA_DIR=/srv/data")
	refuses("coordd", "If /srv/data is for coordd, set COORDD_DATA_DIR=/srv/data")
	sh(`test -z "$(ls /var/lib/coordd)"`)

	m.WriteFile("/etc/systemd/system/coordd.service.d/own.conf", "[Service]\nReadWritePaths=/srv/data\nEnvironment=BACKUP_DIR=/srv\n")
	sh("install -d -o coordd /srv/data; echo COORDD_DATA_DIR=/srv/data >>/etc/coordd/coordd.env; systemctl daemon-reload; systemctl start coordd")
	sh("coordctl put k v; echo COORDD_ZOEN=a >>/etc/coordd/coordd.env; systemctl restart coordd; coordctl get k | grep -x v")
	await(t, m, "journalctl -u coordd | grep 'starts only because it has data.*COORDD_ZOEN'")

	write("/etc/coordd/backup.env", "BACKUP_KEPP=90d")
	refuses("coordd-backup", "the nearest one is BACKUP_KEEP")
	write("/etc/coordd/backup.env", "BACKUP_KEEP=90d")
	sh("systemctl start coordd-backup")

	for _, holder := range []string{"lock-leader@", "lock-timer@"} {
		write("/etc/locksmith/services/a.env", "LOCKSMITHCTL_NAEM=other")
		refuses(holder+"a", "a.env:1: LOCKSMITHCTL_NAEM is not a setting, and the nearest one is LOCKSMITHCTL_NAME")
		write("/etc/locksmith/services/a.env", "LOCKSMITHCTL_NAME=blue # our side")
		refuses(holder+"a", "a.env:1: systemd takes the comment for a part of LOCKSMITHCTL_NAME")
		write("/etc/locksmith/services/a.env", "LOCKSMITHCTL_NAME=")
		refuses(holder+"a", "LOCKSMITHCTL_NAME is empty")
		write("/etc/locksmith/services/b.service.env", "LOCKSMITHCTL_NAME=other")
		refuses(holder+"b", "b.service.env is not read: move its settings to b.env")
		write("/etc/locksmith/services/lock-leader@c.conf", "LOCKSMITHCTL_NAME=other")
		refuses(holder+"c", "lock-leader@c.conf is not read: move its settings to c.env")
		m.WriteFile("/etc/systemd/system/"+holder+"d.service.d/own.conf", "[Service]\nEnvironment=LOCKSMITHCTL_NAEM=other\n")
		sh("systemctl daemon-reload")
		refuses(holder+"d", "LOCKSMITHCTL_NAEM is not a setting")
	}
}
