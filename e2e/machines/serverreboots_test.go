//go:build long

package machines_test

import (
	"strings"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
)

// This file has the reboots of TestSecondDayOfOrdinaryServers that follow no update.

const (
	startReboots = "locksmithctl rollout start --group web"
	showPlan     = "locksmithctl plan --group web"
	rebootList   = "/var/lib/locksmith/reboot-daemons"
)

// goodReboots fails unless a rollout reboots both servers without an operator.
func (s *servers) goodReboots() {
	s.Helper()
	s.setDeadline("2m")
	canaryBoots, otherBoots := len(s.canary.Boots()), len(s.other.Boots())
	if !strings.Contains(s.runNight(startReboots), "DONE: 2 of 2 done") {
		s.Fatal("good reboots need an operator")
	}
	s.hasBooted(s.canary, canaryBoots+1)
	s.hasBooted(s.other, otherBoots+1)
}

func (s *servers) hasBooted(m *machines.Machine, want int) {
	s.Helper()
	if got := len(m.Boots()); got != want {
		s.Fatalf("%s has booted %d times, want %d", m.Name, got, want)
	}
}

// rebootBusy reboots servers on which many daemons run that no boot starts, such as rpc-statd and those of Cockpit and D-Bus.
func (s *servers) rebootBusy() {
	s.use()
	s.goodReboots()
	s.sh(s.canary, "! systemctl is-active rpc-statd")
}

// rebootUnplanned reboots a busy canary by hand, and then cuts its power. An operator has disabled a daemon that is on its list.
func (s *servers) rebootUnplanned() {
	s.comesBack(func() {
		s.sh(s.canary, "systemctl disable --now cron; systemd-run --on-active=1 systemctl reboot")
	})
	s.sh(s.canary, "! systemctl is-active cron")
	s.sh(s.canary, "systemctl enable --now cron")

	s.comesBack(func() {
		s.canary.PowerCut()
		s.canary.Start()
	})
}

// comesBack fails unless the canary checks its busy daemons after a boot that the agent has not begun, and then releases its slot.
func (s *servers) comesBack(reboot func()) {
	s.Helper()
	const hasList = `grep '"in_service":true' ` + rebootList + ` | grep cron.service | grep rpc-statd.service | grep cockpit.service`

	// A new agent makes its list without waiting for the next refresh.
	s.use()
	s.sh(s.canary, "systemctl restart locksmithd")
	s.await(s.canary, hasList)

	boots := len(s.canary.Boots())
	reboot()
	s.canary.WaitBoots(harness.WithTimeout(s.T, rolloutTime), boots+1)

	s.await(s.canary, "journalctl --boot -u locksmithd STATE=verifying --output verbose | grep FENCE=") // it has taken a slot
	s.await(s.canary, "journalctl --boot -u locksmithd STATE=idle | grep locksmithd")
	s.await(s.store, showPlan+" | grep ' 0 of 1 slots taken' && "+showPlan+" | grep '2 idle'")
	s.sh(s.canary, "! journalctl --boot -u locksmithd STATE=failed | grep locksmithd")
	s.hasBooted(s.canary, boots+1)
}

// rebootWithOldFaults reboots a canary with daemons that have been down for long: one has crashed, and one was stopped. Neither comes back.
func (s *servers) rebootWithOldFaults() {
	const atd = "/usr/sbin/atd"
	s.sh(s.canary, breakPrograms(java, atd)+"systemctl stop atd; systemctl kill --signal=KILL "+s.tomcat)
	s.await(s.canary, "systemctl is-failed "+s.tomcat)

	// A daemon stays on the agent's list for an hour or two after it last ran. A new list stands in for that time.
	s.sh(s.canary, "systemctl stop locksmithd; rm "+rebootList+"; systemctl start locksmithd")
	s.await(s.canary, `grep -q '"in_service":true' `+rebootList)
	s.goodReboots()
	s.sh(s.canary, "! systemctl is-active atd "+s.tomcat)

	s.sh(s.canary, repairPrograms(java, atd)+"systemctl reset-failed; systemctl start atd "+s.tomcat)
}

// rebootWithBadSettings has mistakes that no running daemon has read yet. Restart= repeats the start of Redis, Debian's unit
// ignores the exit code of PostgreSQL's start, and the JVM counts as started before it fails.
func (s *servers) rebootWithBadSettings() {
	const files = "/etc/redis/redis.conf /etc/postgresql/*/main/postgresql.conf"
	s.use()
	s.sh(s.canary, breakPrograms(java)+"for file in "+files+"; do echo 'a typo here' >>$file; done")
	s.setDeadline("8s")
	canaryBoots, otherBoots := len(s.canary.Boots()), len(s.other.Boots())
	s.expect(s.runNight(startReboots), "FAILED")

	namesAll := showPlan + " | grep 'holds (failed)' | grep postgresql@ | grep redis-server.service | grep " + s.tomcat
	s.await(s.store, namesAll)

	// Another boot must not make the agent forget them.
	s.sh(s.canary, "systemd-run --on-active=1 systemctl reboot")
	s.canary.WaitBoots(harness.WithTimeout(s.T, rolloutTime), canaryBoots+2)
	s.await(s.canary, "journalctl --boot -u locksmithd STATE=failed | grep redis-server.service")
	s.await(s.store, namesAll)
	s.hasBooted(s.other, otherBoots)

	s.sh(s.canary, repairPrograms(java)+"sed -i '$d' "+files+"; systemctl reset-failed; systemctl restart postgresql redis-server "+s.tomcat)
	s.await(s.store, showUpdate+" | grep 'DONE: 2 of 2 done'")
	s.hasBooted(s.other, otherBoots+1)
}
