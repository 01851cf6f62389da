//go:build long

package machines_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
)

const (
	sleeper   = "[Service]\nExecStart=/bin/sleep infinity\n"
	stateOnly = "[Service]\nType=oneshot\nRemainAfterExit=yes\n"
)

// TestServiceWithParts has a database in the style of Debian's PostgreSQL, with a mount and a cleanup, and then other kinds of units.
func TestServiceWithParts(t *testing.T) {
	s := newServices(t)
	s.writeUnits(map[string]string{
		"db.service": "[Unit]\nWants=db@main.service claim.service\n" + stateOnly + "ExecStart=/bin/true\n[Install]\nWantedBy=multi-user.target\n",
		"db@.service": "[Unit]\nPartOf=db.service\nBefore=db.service\nRequiresMountsFor=/srv/disk/%i\n[Service]\nUser=nobody\nRestart=always\n" +
			"ExecStart=/bin/sh -c 'trap \"test -e /run/obey && exit 0\" TERM; while :; do sleep 0.2; echo \"$COORDD_SORT_KEY %H\"; done'\n" +
			"StandardOutput=append:/srv/shared/db\nStandardError=null\nTimeoutStopSec=2\nPIDFile=/run/db.pid\n",
		"srv-disk.mount":             "[Mount]\nWhat=tmpfs\nWhere=/srv/disk\nType=tmpfs\n",
		"srv-disk.mount.d/part.conf": "[Unit]\nPartOf=db.service\n",
		"claim.service": "[Unit]\nPartOf=db.service\n" + stateOnly +
			"ExecStart=/bin/touch /run/claimed\nExecStop=/bin/sh -c 'sleep 1; test ! -e /run/stuck && rm /run/claimed'\n",
		"exporter.service": "[Unit]\nPartOf=db.service\n" + sleeper + "[Install]\nWantedBy=multi-user.target\n",
		"client.service":   "[Unit]\nRequires=db.service\nAfter=db.service claim.service\n" + sleeper + "ExecStop=/bin/sleep 1d\nTimeoutStopSec=1d\n",
	})
	s.onAll("systemctl enable db exporter")
	s.elect("db", s.a, s.b)
	s.sh(s.a, "systemctl is-active exporter")
	s.sh(s.b, "systemctl restart db db@other exporter; "+nothingOfDB)
	s.await(s.b, "systemctl status --full lock-leader@db | grep 'parts: claim.service, db@main.service, exporter.service, srv-disk.mount'")
	s.sh(s.a, "touch /run/obey; systemctl stop db@main; rm /run/obey")
	s.awaitProblem("service_without_leader", "systemctl start db@main.service")
	s.sh(s.a, "systemd-run --unit=by-hand sleep 1d; systemctl show --value --property=MainPID by-hand >/run/db.pid")
	s.awaitProblem("service_cleanup_failed", "the daemon of db@main.service runs outside systemd")
	s.expect(s.sh(s.c, "! locksmithctl service move db"), "runs outside systemd")
	s.sh(s.a, "rm /run/db.pid /run/lock-leader/db.cleanup-failed")
	s.await(s.a, "test -e /run/lock-leader/db.cleanup-failed")
	s.sh(s.a, "systemctl stop by-hand; systemctl start db@main")
	s.clearCleanup(s.a)
	s.failStops()
	s.cutOffWithBusyMount()
	s.killWithoutBus()
	s.maskAndBoot()
	s.rebootLeader()
	s.checkOneWriter("db")
	s.reportHazards()
	s.runHealthyKinds()
}

const (
	nothingOfDB = "! systemctl is-active db 'db@*' claim exporter srv-disk.mount"
	useMount    = "systemd-run --unit=shell --service-type=exec sh -c 'cd /srv/disk; touch used; exec sleep 1d'; " +
		"until [ -e /srv/disk/used ]; do sleep 0.1; done"
	servicesAreOK = "coordctl status | grep '^services  *ok'"
)

func (s *services) writeUnits(units map[string]string) {
	for name, text := range units {
		for _, m := range s.Machines {
			m.WriteFile("/etc/systemd/system/"+name, text)
		}
	}
}

// elect makes machines candidates for a service, and the first one its leader.
func (s *services) elect(name string, candidates ...*machines.Machine) {
	s.Helper()
	for _, m := range candidates {
		s.sh(m, "systemctl enable --now lock-leader@"+name)
		s.awaitReady(name, m)
		s.awaitRunning(name, candidates[0])
	}
}

func (s *services) awaitRunning(name string, m *machines.Machine) {
	s.Helper()
	s.await(m, fmt.Sprintf("locksmithctl service list %s | grep ': %s leads since'", name, m.Name))
}

func (s *services) awaitReady(name string, m *machines.Machine) {
	s.Helper()
	s.await(m, fmt.Sprintf("locksmithctl service list %s | grep -E '^  %s +(leader|standby)'", name, m.Name))
}

// awaitProblem waits until coordctl status has a problem, and says a text.
func (s *services) awaitProblem(code, text string) {
	s.Helper()
	s.await(s.c, fmt.Sprintf("coordctl status -w json | tr -d '\\n' | grep %s | grep -F '%s'", code, text))
}

// clearCleanup runs the command that coordctl status names.
func (s *services) clearCleanup(m *machines.Machine) {
	s.Helper()
	s.sh(m, "$(coordctl status -w json | grep -o 'rm /run/[^ ]*')")
	s.await(s.c, servicesAreOK)
}

// failStops leaves b as the leader.
func (s *services) failStops() {
	s.sh(s.a, useMount)
	s.expect(s.sh(s.c, "! locksmithctl service move db"), "a keeps the service: srv-disk.mount is still active (mounted)")
	s.await(s.a, "for unit in db db@main claim exporter; do systemctl is-active $unit; done")
	s.sh(s.a, "systemctl stop shell; touch /run/stuck")
	s.expect(s.sh(s.c, "! locksmithctl service move db"), "a stop command of claim.service has failed")
	s.awaitProblem("service_cleanup_failed", "claim.service")
	s.sh(s.b, nothingOfDB)
	s.sh(s.a, "rm /run/stuck")
	s.clearCleanup(s.a)
	s.sh(s.c, "locksmithctl service move db") // although the instance must be killed after its timeout
	s.sh(s.a, nothingOfDB)
}

// cutOffWithBusyMount also has a client whose stop hangs, and for which systemd would wait. It leaves a as the leader.
func (s *services) cutOffWithBusyMount() {
	s.awaitReady("db", s.a)
	s.sh(s.b, "systemctl start client; "+useMount)
	s.b.Part()
	s.awaitRunning("db", s.a)
	s.await(s.b, "test ! -e /run/claimed")
	s.b.Join()
	s.awaitProblem("service_cleanup_failed", "srv-disk.mount")
	s.sh(s.b, "systemctl stop shell; kill $(systemctl show --value --property=ControlPID client)")
	s.await(s.b, nothingOfDB)
	s.clearCleanup(s.b)
}

// killWithoutBus leaves b as the leader. The log of db shows whether Restart= has brought the instance back.
func (s *services) killWithoutBus() {
	s.sh(s.a, "systemctl kill --signal=STOP dbus; systemctl kill --signal=KILL lock-leader@db")
	s.awaitRunning("db", s.b)
	s.await(s.a, "! systemctl is-active db@main claim")
	s.sh(s.a, "systemctl kill --signal=CONT dbus")
	s.awaitReady("db", s.a)
}

func (s *services) maskAndBoot() {
	block := func(beginning string) string { return strings.ReplaceAll(s.block(beginning), "scheduler", "db") }
	s.sh(s.b, "systemctl stop db")
	s.awaitRunning("db", s.a)
	s.expect(s.sh(s.b, "journalctl -u lock-leader@db"), strings.TrimSpace(block("systemctl mask")))
	s.sh(s.b, block("systemctl mask"))
	s.sh(s.a, block("systemctl mask")+nothingOfDB)
	s.reboot(s.a)
	s.sh(s.a, "systemctl start db; "+nothingOfDB)
	s.awaitProblem("service_without_leader", "systemctl unmask lock-leader@db")
	s.sh(s.a, block("systemctl unmask"))
	s.awaitRunning("db", s.a)
	s.sh(s.b, block("systemctl unmask"))
	s.await(s.c, servicesAreOK)
}

// rebootLeader needs the mount to stop before the holder does, against systemd's order. It leaves a as the leader.
func (s *services) rebootLeader() {
	s.sh(s.a, useMount)
	s.reboot(s.a)
	s.awaitRunning("db", s.b)
	s.awaitReady("db", s.a)
	s.sh(s.a, nothingOfDB)
	s.sh(s.a, "locksmithctl service move db")
}

func (s *services) reboot(m *machines.Machine) {
	s.Helper()
	boots := len(m.Boots())
	s.sh(m, "systemd-run --on-active=100ms --timer-property=AccuracySec=10ms systemctl reboot")
	m.WaitBoots(harness.WithTimeout(s.T, rolloutTime), boots+1)
}

func (s *services) reportHazards() {
	s.b.WriteFile("/etc/fstab", "tmpfs /srv/disk/main tmpfs noauto,x-systemd.automount\n")
	s.b.WriteFile("/etc/systemd/system/srv-disk.mount.d/check.conf", "[Unit]\nWants=systemd-fsck@dev-vdb.service\n")
	s.b.WriteFile("/etc/systemd/system/metrics.service", "[Unit]\nWants=exporter.service\n"+sleeper)
	s.sh(s.b, "systemctl daemon-reload; systemctl start metrics")
	s.sh(s.a, "systemd-run --unit=script --property=PartOf=db.service --service-type=forking --remain-after-exit true")
	s.awaitProblem("service_not_confined", "script.service is active without a process")
	s.sh(s.a, "systemctl stop script")
	s.sh(s.a, "systemd-run --unit=transient --property=PartOf=db.service sleep 1d; mkdir /sys/fs/cgroup/elsewhere; "+
		"systemctl show --value --property=MainPID exporter >/sys/fs/cgroup/elsewhere/cgroup.procs")
	s.awaitProblem("service_not_confined", "exporter.service can start on a standby, because another service uses it too")
	s.awaitProblem("service_not_confined", "srv-disk-main.mount can run on a standby")
	s.awaitProblem("service_not_confined", "systemd-fsck@dev-vdb.service can run on a standby")
	s.awaitProblem("service_not_confined", "transient.service can start on a standby")
	s.awaitProblem("service_not_confined", "a process of exporter.service has left its cgroup")
	s.sh(s.a, "systemctl stop transient; systemd-run --unit=wrapper --property=PartOf=db.service "+
		"sh -c '(echo 0 >/sys/fs/cgroup/elsewhere/cgroup.procs; exec sleep 1d) & wait'")
	s.awaitProblem("service_not_confined", "a process of wrapper.service has left its cgroup")
	s.sh(s.b, "systemctl is-active exporter; systemctl cat exporter | grep metrics.service; systemctl disable --now lock-leader@db")
	s.sh(s.a, "systemctl disable --now lock-leader@db")
}

// runHealthyKinds runs services that plain systemd keeps healthy, beside one that never works. Their elections are enabled behind
// systemd's back, as presets do at a first boot.
func (s *services) runHealthyKinds() {
	healthy := map[string]string{
		"batch":   "[Service]\nExecStart=/bin/sleep 0.5\nRestart=always\n[Unit]\nStartLimitIntervalSec=0\n",
		"forking": "[Service]\nType=forking\nUser=nobody\nExecStart=/bin/sh -c 'sleep 1d &'\nRestart=on-failure\n",
		"task":    "[Service]\nType=oneshot\nExecStart=/bin/true\n",
		"lazy":    "[Unit]\nRequires=lazy.socket\n[Service]\nExecStart=/bin/sleep 2\n",
		"jailed":  sleeper + "RootDirectory=/mnt\nBindReadOnlyPaths=/usr /bin /lib -/lib64\n",
	}
	s.writeUnits(map[string]string{"lazy.socket": "[Socket]\nListenStream=/run/lazy\n", "sick.service": sleeper})
	s.a.WriteFile("/usr/local/bin/check", "#!/bin/sh -e\nip address; touch /var/log/check; kill -0 $(systemctl show --value -p MainPID forking)\n")
	s.a.WriteFile("/etc/locksmith/services/forking.env", "LOCKSMITHCTL_CHECK=/usr/local/bin/check\n")
	s.a.WriteFile("/etc/locksmith/services/sick.env", "LOCKSMITHCTL_CHECK=false\nLOCKSMITHCTL_DEADLINE=4s\n")
	s.sh(s.a, "systemctl enable --now lock-leader@sick")
	for name, unit := range healthy {
		s.a.WriteFile("/etc/systemd/system/"+name+".service", unit)
		s.sh(s.a, fmt.Sprintf("systemctl start %s; systemctl enable --no-reload lock-leader@%[1]s; systemctl start lock-leader@%[1]s", name))
		s.awaitRunning(name, s.a)
	}
	s.await(s.a, "locksmithctl service list sick | grep 'a leads, but the service does not work'")
	s.awaitProblem("service_without_leader", "sick.service")
	s.await(s.a, "test $(systemctl show --value -p NRestarts batch) -gt 6; ! systemctl is-active lazy")
	for name := range healthy {
		s.sh(s.a, "! journalctl -u lock-leader@"+name+" | grep 'stopping "+name+".service:'")
	}
}
