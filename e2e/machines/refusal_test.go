//go:build long

package machines_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/internal/machines"
)

// settings gives one machine's agent a configuration file.
func settings(machine, yaml string) func(*machines.Spec) {
	return func(s *machines.Spec) {
		if s.Name == machine {
			s.Files["/etc/locksmith/locksmithd.yaml"] = yaml
		}
	}
}

// stayed checks that a machine has not rebooted.
func stayed(t *testing.T, m *machines.Machine) {
	t.Helper()
	if boots := m.Boots(); len(boots) != 1 {
		t.Errorf("the machine %s must stay up, but has the boots %v", m.Name, boots)
	}
}

// TestInhibitor checks that a machine with an inhibitor holds no slot, so that the next one reboots.
func TestInhibitor(t *testing.T) {
	r := newRollout(t, 3, 1)
	w := r.startWriter()
	inhibited, free := r.Machines[1], r.Machines[2]
	inhibit(t, inhibited, "block")
	r.wantReboots(inhibited)
	r.awaitAgent(inhibited, "blocked", "backup")
	r.wantReboots(free)
	r.awaitReboots(free)
	stayed(t, inhibited)
	execute(t, inhibited, "systemctl", "stop", "inhibitor.service")
	r.awaitReboots(inhibited)
	r.conclude(w, machines.Rules{MaxDown: 1})
}

// TestLogindRefuses checks that a machine releases its slot if logind refuses the reboot, and that the next one reboots.
func TestLogindRefuses(t *testing.T) {
	r := newRollout(t, 3, 1,
		settings("m2", "reboot: {back_off: 2s}\n"),
		func(s *machines.Spec) {
			if s.Name == "m2" {
				s.Files[policyFile] = logindRefuses
			}
		})
	w := r.startWriter()
	refused, free := r.Machines[1], r.Machines[2]
	r.wantReboots(refused)
	r.awaitAgent(refused, "backing off", "")
	r.wantReboots(free)
	r.awaitReboots(free)
	stayed(t, refused)
	refused.WriteFile(policyFile, "<busconfig/>") // the bus watches the directory
	r.awaitReboots(refused)
	r.conclude(w, machines.Rules{MaxDown: 1})
}

// TestUnhealthyMachine checks that an unhealthy machine keeps its slot, and that no other reboots until it is healthy.
func TestUnhealthyMachine(t *testing.T) {
	const well = "/var/lib/well"
	r := newRollout(t, 3, 1, settings("m2", "health: {exec: [[test, -e, "+well+"]], deadline: 2s}\n"))
	w := r.startWriter()
	unhealthy, next := r.Machines[1], r.Machines[2]
	r.wantReboots(unhealthy)
	unhealthy.WaitBoots(harness.WithTimeout(t, rolloutTime), 2)
	r.wantReboots(next)
	r.awaitAgent(unhealthy, "failed", "test")
	r.awaitAgent(next, "queued", "")
	r.awaitHolders("only the unhealthy machine to hold a slot", func(phases map[string]string) bool {
		return len(phases) == 1 && phases[unhealthy.Name] == "verifying"
	})
	stayed(t, next)
	unhealthy.WriteFile(well, "")
	r.awaitReboots(unhealthy, next)
	r.conclude(w, machines.Rules{MaxDown: 1})
}

// TestWindowCloses lets the window close while a machine waits for its turn. The machine must not reboot.
func TestWindowCloses(t *testing.T) {
	const open = 10 * time.Second // enough for its agent to start and to enter the queue
	r := newRollout(t, 3, 1)
	w := r.startWriter()
	late, free := r.Machines[1], r.Machines[2]
	now := time.Now().UTC()
	start := now.Truncate(time.Minute)
	late.WriteFile("/etc/locksmith/locksmithd.yaml", fmt.Sprintf(
		"windows: [{start: %q, length: %v, zone: UTC}]\nexpected_duration: 1s\n", start.Format("15:04"), now.Add(open).Sub(start).Round(time.Second)))
	execute(t, late, "systemctl", "restart", "locksmithd.service")
	r.locksmithctl("lock", "operator")
	r.wantReboots(late)
	r.awaitAgent(late, "queued", "")
	r.awaitAgent(late, "closed", "")
	r.wantReboots(free)
	r.awaitAgent(free, "queued", "")
	r.locksmithctl("unlock", "operator")
	r.awaitReboots(free)
	stayed(t, late)
	r.conclude(w, machines.Rules{MaxDown: 1})
}
