//go:build long

package machines_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
	"github.com/coordd/coordd/e2e/testenv"
)

const (
	lockRestart = "lock-restart@x.service"
	badRelease  = "/var/lib/x-is-bad" // while this file exists, x does not start

	serviceX = `[Unit]
Description=A little service

[Service]
Type=notify
NotifyAccess=all
ExecStart=/usr/local/bin/x

[Install]
WantedBy=multi-user.target
`
	programX = `#!/bin/sh
if [ -e ` + badRelease + ` ]; then
	echo 'the new release is bad'
	exit 3
fi
systemd-notify --ready
exec sleep infinity
`
	// shortTimeout is shorter than the waits in this test.
	shortTimeout = "[Service]\nTimeoutStartSec=3s\n"
)

// restarts is a fleet whose machines have the service x and a restart lock.
type restarts struct {
	*rollout
	ends chan ended
}

// ended is the result of one systemctl restart of a restart lock.
type ended struct {
	machine *machines.Machine
	err     error
}

func newRestarts(t *testing.T, size int) *restarts {
	t.Helper()
	return &restarts{newProtectedRollout(t, size, func(s *machines.Spec) {
		s.Programs["/usr/bin/locksmithctl"] = testenv.Program(t, "locksmithctl")
		s.Files["/usr/lib/systemd/system/lock-restart@.service"] = deployed(t, "lock-restart@.service")
		s.Files["/etc/systemd/system/lock-restart@.service.d/container.conf"] = deployed(t, "locksmithd-container.conf")
		s.Files["/etc/systemd/system/lock-restart@.service.d/short.conf"] = shortTimeout
		s.Files["/etc/locksmith/locksmith.env"], _, _ = strings.Cut(s.Files["/etc/locksmith/locksmith.env"], "LOCKSMITHCTL_") // the agent's store is enough
		s.Files["/etc/locksmith/restart.env"] = "LOCKSMITHCTL_STABLE_FOR=1s\n"
		s.Files["/etc/systemd/system/x.service"] = serviceX
		s.Files["/usr/local/bin/x"] = programX
		s.Units = append(s.Units, "x.service")
		s.Vital = append(s.Vital, "x.service")
	}), make(chan ended, size)}
}

// begin starts the restart lock on these machines at the same time. The results go to ends.
func (r *restarts) begin(machines ...*machines.Machine) {
	for _, m := range machines {
		ctx := harness.WithTimeout(r.T, rolloutTime)
		go func() {
			_, err := m.Exec(ctx, "systemctl", "restart", lockRestart)
			r.ends <- ended{m, err}
		}()
	}
}

// awaitDone waits until n restarts have succeeded.
func (r *restarts) awaitDone(n int) {
	r.Helper()
	for range n {
		if end := <-r.ends; end.err != nil {
			r.Fatal(end.err)
		}
	}
}

// awaitWaiting waits until a machine reports that it waits, and why.
func (r *restarts) awaitWaiting(m *machines.Machine, why string) {
	r.Helper()
	line := m.WaitJournal(harness.WithTimeout(r.T, rolloutTime), lockRestart, "Still waiting: "+why)
	status, err := m.Exec(harness.WithTimeout(r.T, rolloutTime), "systemctl", "status", lockRestart)
	if want := fmt.Sprintf("Status: %q", line); !strings.Contains(status, want) {
		r.Errorf("%s waits, but its status does not contain %s (%v):\n%s", m.Name, want, err, status)
	}
}

// awaitFree waits until all slots are free.
func (r *restarts) awaitFree() {
	r.Helper()
	r.awaitHolders("all slots to be free", func(phases map[string]string) bool { return len(phases) == 0 })
}

// show returns a property of a unit.
func show(t *testing.T, m *machines.Machine, unit, property string) string {
	t.Helper()
	return execute(t, m, "systemctl", "show", "--value", "--property="+property, unit)
}

// outages returns when x was down, and how often on each machine.
func (r *restarts) outages() (all []machines.Outage, times map[string]int) {
	r.Helper()
	times = map[string]int{}
	for _, m := range r.Machines {
		execute(r.T, m, "journalctl", "--sync")
		journal, err := m.Journal(harness.WithTimeout(r.T, time.Minute), "x.service")
		testenv.Must(r.T, err)
		out, err := machines.OutagesOfService(m.Name, journal)
		testenv.Must(r.T, err)
		all = append(all, out...)
		times[m.Name] = len(out)
	}
	return all, times
}

// TestRestartLocks restarts x on three machines at the same time: with a good release, with one that does not start,
// with interrupted waits, and beside reboots.
func TestRestartLocks(t *testing.T) {
	r := newRestarts(t, 3)
	r.begin(r.Machines...)
	r.awaitDone(3)
	r.awaitFree()

	stopped := r.testBadRelease()
	r.testEndsOfWaiting()
	r.testBesideReboots()
	r.testSettings(r.Machines[1])

	outages, times := r.outages()
	rules := machines.Rules{Names: r.names(), Group: "unit-x.service", MaxDown: 1}
	for _, wrong := range rules.Check(outages, r.changes()) {
		t.Error(wrong)
	}
	for i, m := range r.Machines {
		if want := []int{2, 2, 5}[i]; times[m.Name] != want {
			t.Errorf("x was down %d times on %s, want %d", times[m.Name], m.Name, want)
		}
	}
	t.Logf("the bad release stopped at %s; outages: %v", stopped.Name, outages)
}

// testBadRelease checks that a bad release stops at the first machine. After the repair, all continue.
func (r *restarts) testBadRelease() (stopped *machines.Machine) {
	r.Helper()
	for _, m := range r.Machines {
		m.WriteFile(badRelease, "")
	}
	r.begin(r.Machines...)
	end := <-r.ends
	stopped = end.machine
	if end.err == nil {
		r.Fatalf("the restart on %s succeeded with a bad release", stopped.Name)
	}
	stopped.WaitJournal(harness.WithTimeout(r.T, rolloutTime), lockRestart, "keeps the restart lock")
	if code := show(r.T, stopped, lockRestart, "ExecMainStatus"); code != "1" {
		r.Errorf("the failed restart ended with exit code %s, want 1", code)
	}
	for _, m := range r.Machines {
		if m != stopped {
			r.awaitWaiting(m, stopped.Name+" holds the lock (restart of x.service: failed; the unit is failed, exit-code, status 3")
			execute(r.T, m, "systemctl", "is-active", "x.service") // the old process still runs
		}
	}
	r.awaitHolders("only the failed machine to hold a slot", func(phases map[string]string) bool {
		return len(phases) == 1 && phases[stopped.Name] == "rebooting"
	})
	for _, m := range r.Machines {
		execute(r.T, m, "rm", badRelease)
	}
	r.begin(stopped)
	r.awaitDone(3)
	r.awaitFree()
	return stopped
}

// testEndsOfWaiting stops m1 while it waits, and lets m2 reach its limit. m3 must get the slot after it has waited for
// longer than TimeoutStartSec=.
func (r *restarts) testEndsOfWaiting() {
	r.Helper()
	m1, m2, m3 := r.Machines[0], r.Machines[1], r.Machines[2]
	m2.WriteFile("/etc/locksmith/restart-x.env", "LOCKSMITHCTL_WAIT=6s\n")
	r.locksmithctl("-group", "unit-x.service", "lock", "operator")
	const why = "operator holds the lock (taken by "
	r.begin(m1, m3)
	r.awaitWaiting(m1, why)
	r.awaitWaiting(m3, why)

	execute(r.T, m1, "systemctl", "stop", lockRestart)
	if end := <-r.ends; end.machine != m1 || end.err == nil {
		r.Errorf("the wait of %s ended with %v, want an error of the stopped m1", end.machine.Name, end.err)
	}
	r.begin(m2)
	if end := <-r.ends; end.machine != m2 || end.err == nil {
		r.Errorf("the wait of %s ended with %v, want an error of m2 at its limit", end.machine.Name, end.err)
	}
	result, code := show(r.T, m2, lockRestart, "Result"), show(r.T, m2, lockRestart, "ExecMainStatus")
	if result != "exit-code" || code != "124" {
		r.Errorf("the restart that reached its limit ended with %s, %s; want exit-code, 124", result, code)
	}
	r.awaitHolders("only the operator to hold a slot", func(phases map[string]string) bool {
		_, ok := phases["operator"]
		return ok && len(phases) == 1
	})
	r.locksmithctl("-group", "unit-x.service", "unlock", "operator")
	r.awaitDone(1)
	r.awaitFree()
}

// testBesideReboots lets m3 wait while a twin is down. Then its own machine wants to reboot, while its check, which has
// a pipe, does not pass yet.
func (r *restarts) testBesideReboots() {
	r.Helper()
	m := r.Machines[2]
	m.WriteFile("/etc/locksmith/restart-x.env", "LOCKSMITHCTL_CHECK: false\n")
	if said := execute(r.T, m, "sh", "-c", "! locksmithctl restart x 2>&1"); !strings.Contains(said, "is no setting") {
		r.Errorf("a restart with a mistyped check says: %s", said)
	}
	m.WriteFile("/run/x-says", "LOADING")
	m.WriteFile("/etc/locksmith/restart-x.env", `LOCKSMITHCTL_CHECK=[/bin/sh, -c, "cat /run/x-says | grep -q READY"]`+"\n")
	byHand := execute(r.T, m, "sh", "-c", "locksmithctl restart x --stable-for 0s --deadline 3s 2>&1; locksmithctl -group unit-x.service unlock")
	if !strings.Contains(byHand, "Error restarting x.service") {
		r.Errorf("a restart by hand has ignored the check of the unit: %s", byHand)
	}
	r.locksmithctl("lock", "twin")
	r.begin(m)
	r.awaitWaiting(m, "in group default, every slot is taken: by twin")
	r.locksmithctl("unlock", "twin")
	r.awaitHolders("the restart to begin", func(phases map[string]string) bool { return phases[m.Name] == "rebooting" })
	m.WriteFile(rebootWanted, "")
	m.WaitJournal(harness.WithTimeout(r.T, rolloutTime), "locksmithd.service", "blocks shutdown: x.service is being restarted")
	execute(r.T, m, "rm", rebootWanted)
	m.WriteFile("/run/x-says", "READY")
	r.awaitDone(1)
	r.awaitFree()
}

// TestRestartOutlastsReexecs: the upgrade of a package can make systemd leave the bus at any moment of a restart.
func TestRestartOutlastsReexecs(t *testing.T) {
	r := newRestarts(t, 1)
	m := r.Machines[0]
	m.WriteFile("/etc/locksmith/restart-x.env", "LOCKSMITHCTL_STABLE_FOR=10s\n")
	execute(t, m, "sh", "-c", "rm /etc/systemd/system/lock-restart@.service.d/short.conf; systemctl daemon-reload") // the shipped timeout
	execute(t, m, "systemctl", "start", "--no-block", lockRestart)
	execute(t, m, "sh", "-c", "for i in $(seq 20); do systemctl daemon-reexec; sleep 0.2; done")

	ctx := harness.WithTimeout(t, rolloutTime)
	_, err := m.Exec(ctx, "sh", "-c", "while systemctl list-jobs | grep -qF "+lockRestart+"; do sleep 0.2; done")
	testenv.Must(t, err)
	if _, times := r.outages(); times[m.Name] != 1 || show(t, m, lockRestart, "Result") != "success" {
		t.Fatalf("x was down %d times, want once:\n%s", times[m.Name], execute(t, m, "journalctl", "--unit="+lockRestart))
	}
	r.awaitFree()
}

// TestRestartRepairedByHand: in its sandbox, the agent runs the unit's check and releases the slot of lock-restart@.
func TestRestartRepairedByHand(t *testing.T) {
	r := newRestarts(t, 1)
	m := r.Machines[0]
	m.WriteFile("/etc/locksmith/restart-x.env", "LOCKSMITHCTL_CHECK=touch /run/x-was-checked\n")
	m.WriteFile(badRelease, "")
	r.begin(m)
	m.WaitJournal(harness.WithTimeout(t, rolloutTime), lockRestart, "keeps the restart lock")
	<-r.ends
	execute(t, m, "rm", badRelease)
	execute(t, m, "systemctl", "reset-failed", lockRestart)
	execute(t, m, "systemctl", "start", "x.service")
	m.WaitJournal(harness.WithTimeout(t, rolloutTime), "locksmithd.service", "healthy after its failed restart")
	r.awaitFree()
	execute(t, m, "test", "-e", "/run/x-was-checked")
}
