//go:build long

package machines_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/machines"
)

// loadsSettings makes x note the settings with which it starts. Its start lasts while /run/x-hangs exists.
const loadsSettings = `[Service]
ExecStartPre=/bin/sh -c 'cp /etc/x.conf /run/x.conf; while [ -e /run/x-hangs ]; do sleep 0.1; done'
`

// secondRestarts is a fleet in which a restarts x twice in a row, while b waits for its turn.
type secondRestarts struct {
	*restarts
	shell *night
	a, b  *machines.Machine
}

// TestSecondDayOfRestarts changes the settings of x again in each state of a restart, and then lets a terminal hang up.
func TestSecondDayOfRestarts(t *testing.T) {
	r := newRestarts(t, 2)
	s := secondRestarts{restarts: r, shell: &night{rollout: r.rollout}, a: r.Machines[0], b: r.Machines[1]}
	s.a.WriteFile("/etc/systemd/system/x.service.d/settings.conf", loadsSettings)
	s.shell.sh(s.a, "systemctl daemon-reload")

	s.whileWaiting()
	s.supersede("restarting", "touch /run/x-hangs", "Restarting x.service")
	s.supersede("watched", "echo LOCKSMITHCTL_STABLE_FOR=5m > /etc/locksmith/restart-x.env", "Checking that x.service")
	s.supersede("unhealthy", "echo LOCKSMITHCTL_CHECK=ls /healthz > /etc/locksmith/restart-x.env", "the check fails: .*healthz")

	journal := s.shell.sh(s.a, "journalctl --sync; journalctl --unit "+lockRestart)
	if strings.Count(journal, "superseded by a newer restart") != 4 || strings.Contains(journal, "unlock") {
		t.Errorf("want four restarts that are superseded, and no advice to unlock:\n%s", journal)
	}
	s.shell.sh(s.a, "! locksmithctl --group unit-x.service history | grep failed")

	s.hangUp()
	s.closeOutput()

	outages, _ := r.outages()
	rules := machines.Rules{Names: r.names(), Group: "unit-x.service", MaxDown: 1}
	for _, wrong := range rules.Check(outages, r.changes()) {
		t.Error(wrong)
	}
}

func (s secondRestarts) awaitStatus(m *machines.Machine, pattern string) {
	s.Helper()
	s.shell.await(m, fmt.Sprintf("systemctl status %s | grep 'Status: .*%s'", lockRestart, pattern))
}

// restartAgain changes the settings on a, and returns when a newer restart has taken the place of the one in progress.
func (s secondRestarts) restartAgain(settings string) {
	s.Helper()
	first := show(s.T, s.a, lockRestart, "InvocationID")
	s.shell.sh(s.a, "rm -f /etc/locksmith/restart-x.env; echo "+settings+" > /etc/x.conf")
	s.begin(s.a)
	s.shell.await(s.a, "! systemctl show --property=InvocationID "+lockRestart+" | grep "+first)
}

func (s secondRestarts) whileWaiting() {
	s.locksmithctl("-group", "unit-x.service", "lock", "operator")
	s.shell.sh(s.a, "echo first > /etc/x.conf")
	s.begin(s.a)
	s.awaitStatus(s.a, "Still waiting: operator holds")

	s.restartAgain("waiting")
	s.locksmithctl("-group", "unit-x.service", "unlock", "operator")
	s.awaitDone(2)
	s.shell.sh(s.a, "grep -x waiting /run/x.conf")
}

// supersede runs a script that makes the first restart stay at a status. The machine b must not begin before the second has ended.
func (s secondRestarts) supersede(name, script, status string) {
	s.shell.sh(s.a, "echo first > /etc/x.conf; "+script)
	s.begin(s.a)
	s.awaitStatus(s.a, status)
	s.shell.await(s.a, "grep -x first /run/x.conf")
	s.begin(s.b)
	s.awaitStatus(s.b, "Still waiting: m1 holds the lock")
	if name == "unhealthy" {
		s.checkWhatOthersSee(status)
	}

	s.restartAgain(name)
	s.shell.sh(s.a, "rm -f /run/x-hangs")
	s.awaitDone(3)
	s.shell.sh(s.a, "grep -x "+name+" /run/x.conf")

	const lastGrants = "locksmithctl --group unit-x.service history 2>&1 | grep -E ' (granted|returned) ' | tail -4 | awk '{print $3, $4}' | xargs"
	if got, want := s.shell.sh(s.a, lastGrants), "granted m1 returned m1 granted m2 returned m2\n"; got != want {
		s.Errorf("%s: the history ends with %q, want %q", name, got, want)
	}
}

// checkWhatOthersSee is for the time in which the check of a fails, and b waits.
func (s secondRestarts) checkWhatOthersSee(failure string) {
	s.shell.await(s.b, "locksmithctl plan | grep '"+failure+"'")
	s.awaitStatus(s.b, failure)
	s.shell.expect(s.shell.sh(s.a, "locksmithctl restart x --wait 10s 2>&1 || true"), "Still waiting: another restart of this group")
	s.shell.expect(s.coordctl("status", "machines"), "2 machines in 1 group", "1 down", "1 waiting")
}

// hangUp ends the terminal of a restart whose service is healthy. The agent then releases the slot.
func (s secondRestarts) hangUp() {
	s.a.WriteFile("/etc/locksmith/restart-x.env", "LOCKSMITHCTL_CHECK=ls /run/x-is-ready\n")
	s.shell.sh(s.a, "systemd-run --unit=terminal locksmithctl restart x")
	s.shell.await(s.a, "journalctl --unit terminal | grep 'the check fails'")
	s.shell.sh(s.a, "systemctl kill --kill-who=main --signal=HUP terminal")
	s.shell.await(s.a, "systemctl reset-failed; ! systemctl is-active terminal")
	s.a.WriteFile("/run/x-is-ready", "")
	s.awaitFree()
}

// closeOutput is the end of an ssh session without a terminal. The restart goes on to its end.
func (s secondRestarts) closeOutput() {
	s.shell.sh(s.a, "locksmithctl restart x 2>&1 | grep -q Restarting")
	s.awaitFree()
}
