package ways

import (
	"errors"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

const (
	updateUnit = "upgrade.service"
	updateEnd  = "update-end" // a file that lets the update end
	updateLog  = "update.log" // of locksmithd run-update
	brokenRepo = "broken-repository"
)

// updateUnits returns the update, which takes the machine down until the test ends it, and the unit that watches over it.
func (m *machine) updateUnits() []systemdtest.Oneshot {
	locksmithd := testenv.Program(m.t, "locksmithd")
	update := func() error {
		for m.goDown(); !m.has(updateEnd) && m.t.Context().Err() == nil; {
			time.Sleep(50 * time.Millisecond)
		}
		if m.has(brokenRepo) {
			return errors.New("the repository is broken")
		}
		return nil
	}
	watch := func() error {
		out, err := m.localCommand(locksmithd, "run-update", updateUnit).CombinedOutput()
		m.write(updateLog, string(out))
		return err
	}
	return []systemdtest.Oneshot{{Name: updateUnit, Run: update}, {Name: "locksmith-update@" + updateUnit, Run: watch}}
}

// finishUpdate ends an update that needs a reboot.
func (s *site) finishUpdate() {
	s.write(sentinel, "")
	s.write(updateEnd, "")
	s.await("the machine reboots", func() bool { return s.logind.State().Preparing })
	s.boot()
}

// TestFailedUpdate has a failure that only one way can have.
func TestFailedUpdate(t *testing.T) {
	s := siteOf(t, begin(t), rules.RolloutUpdate)
	wasSent := s.addNotifier()
	s.write(brokenRepo, "")
	s.write(updateEnd, "")
	s.bootIdle()
	s.door.ask(s)
	s.await("the webhook gets "+failed, func() bool { return wasSent(failed) })
	s.checkBreakers(group)
	s.await("the status has the result and the command for the log", func() bool {
		out, _ := s.ctl("rollout", "status") // its exit code says that a machine has failed
		return matches("result exit-code.*journalctl -u "+updateUnit, out)
	})
	s.must("resume")
	if s.isBack() {
		t.Error("the machine has released its slot")
	}

	s.remove(brokenRepo)
	s.must("rollout", "retry", s.name)
	s.await("the machine is back", s.isBack)
	if reboots := s.logind.State().Reboots; len(reboots) > 0 {
		t.Error("the machine has rebooted without a need")
	}
}
