//go:build long

package machines_test

import (
	"testing"

	"github.com/coordd/coordd/e2e/internal/harness"
)

// TestSecondDayOfAnOutage follows the advice of docs/guides/services.md for a store that is down.
func TestSecondDayOfAnOutage(t *testing.T) {
	s := newServices(t)
	const dependent = "\n[Unit]\nAfter=scheduler.service\n"
	for _, m := range s.Machines {
		m.WriteFile("/etc/systemd/system/mailer.service", sleeper+dependent+"Requires=scheduler.service\n")
		m.WriteFile("/etc/systemd/system/everywhere.service", sleeper+dependent+"Wants=scheduler.service\n")
		s.sh(m, s.block("mkdir -p /etc/systemd")+s.block("systemctl enable")+"systemctl start everywhere")
		s.awaitLeader(s.a)
	}
	s.awaitAllReady()

	s.a.WriteFile("/etc/systemd/system/stranded.service", sleeper+dependent+"Requires=scheduler.service\n")
	s.sh(s.a, "systemctl add-wants multi-user.target stranded.service")
	s.awaitProblem("service_setting_conflict", "each handover stops stranded.service")
	s.sh(s.a, "sed -i s/Requires=/Wants=/ /etc/systemd/system/stranded.service; systemctl daemon-reload")
	s.await(s.c, servicesAreOK)

	s.outlastAnOutage()
	s.serveWithoutAQuorum()
	s.shutDownAll()
	s.leaveTheElection()
}

func (s *services) outlastAnOutage() {
	s.onAll("systemctl stop coordd")
	s.await(s.a, "! systemctl is-active scheduler && ! systemctl is-active mailer")
	s.sh(s.a, ": > /srv/shared/scheduler")
	s.onAll("systemctl start --no-block coordd")
	s.awaitVoters()

	s.awaitLine("scheduler", " works") // the store may still name the last leader
	s.await(s.awaitLeader(s.Machines...), "systemctl is-active mailer")
	s.onAll("systemctl is-active everywhere")
}

func (s *services) serveWithoutAQuorum() {
	s.onAll("systemctl stop coordd")
	for _, m := range s.others(s.b) {
		s.sh(m, s.block("systemctl --now mask"))
	}
	s.sh(s.b, s.block("systemctl --now disable")+"systemctl is-active scheduler")
	s.await(s.b, "systemctl is-active mailer")

	s.onAll("systemctl start --no-block coordd")
	s.awaitVoters()
	for _, m := range s.others(s.b) {
		s.sh(m, "systemctl start scheduler; ! systemctl is-active scheduler")
	}

	s.sh(s.b, "systemctl is-active scheduler; "+s.block("systemctl --now enable"))
	s.await(s.b, leaderStatus+" | grep '^leading since' && systemctl is-active scheduler")
	s.awaitLeader(s.b)
	for _, m := range s.others(s.b) {
		s.sh(m, s.block("systemctl unmask"))
	}
	s.awaitAllReady()
}

// shutDownAll has a service whose stop takes longer than the TTL.
func (s *services) shutDownAll() {
	for _, m := range s.others(s.b) {
		s.sh(m, s.block("systemctl stop"))
	}
	s.sh(s.b, ": > /srv/shared/scheduler; touch /run/slow; systemd-run --on-active=17 --timer-property=AccuracySec=1s rm /run/slow; "+
		s.block("systemctl stop")+"grep 'b stops' /srv/shared/scheduler")

	s.onAll("systemctl --no-block reboot")
	for _, m := range s.Machines {
		m.WaitBoots(harness.WithTimeout(s.T, rolloutTime), 2)
	}
	s.awaitAllReady()
	s.awaitLeader(s.Machines...)
}

// leaveTheElection follows "Undo it" with a service that is enabled, and that another unit wants.
func (s *services) leaveTheElection() {
	m := s.others(s.awaitLeader(s.Machines...))[0]
	s.expect(s.sh(m, "! locksmithctl service ungate scheduler"), "still in the election")
	s.sh(m, "systemctl add-wants multi-user.target scheduler.service everywhere.service; "+s.block("systemctl disable")+"systemctl --no-block reboot")
	m.WaitBoots(harness.WithTimeout(s.T, rolloutTime), 3)
	s.await(m, "systemctl is-active everywhere")
	s.sh(m, "! systemctl start scheduler && ! systemctl is-active scheduler && ! systemctl is-active mailer")
}
