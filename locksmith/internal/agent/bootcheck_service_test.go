package agent

import (
	"errors"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/manual"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/slots"
)

// inService runs a test with an idle machine that has run web for an hour.
func inService(t *testing.T, test func(w *world, daemon *systemdtest.Unit)) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.later(time.Hour)
		test(w, daemon)
	})
}

func TestRebootByHandThatLosesADaemonKeepsASlot(t *testing.T) {
	for name, boot := range map[string]func(*world, *systemdtest.Unit){
		"one boot": func(w *world, daemon *systemdtest.Unit) { w.bootsWith(daemon.Fail) },
		"two boots": func(w *world, daemon *systemdtest.Unit) {
			w.bootsWith(daemon.Fail)
			w.bootsWith(daemon.Fail)
		},
		"the first agent ends before it reaches the store": func(w *world, daemon *systemdtest.Unit) {
			daemon.Fail()
			w.boot()
			w.agent.BootID = w.machine.bootID()
			w.agent.journal.Load()
			w.restart()
			w.settle()
		},
		"soon after the agent's own reboot": func(w *world, daemon *systemdtest.Unit) {
			w.rebootsWith(func() { daemon.Run(w.now) })
			w.returnsToService()
			w.bootsWith(daemon.Fail)
		},
		"the shutdown had stopped it when the list was due": func(w *world, daemon *systemdtest.Unit) {
			w.machine.down = true
			daemon.Stop()
			w.later(3 * time.Hour)
			w.machine.down = false
			w.bootsWith(daemon.Fail)
		},
		"it was stopped for maintenance, which has restarted the agent": func(w *world, daemon *systemdtest.Unit) {
			daemon.Stop()
			w.restart()
			w.later(time.Minute)
			w.later(time.Hour)
			w.bootsWith(daemon.Fail)
		},
		"the machine was unhealthy since it stopped": func(w *world, daemon *systemdtest.Unit) {
			w.machine.sick = "the port is closed"
			w.later(time.Minute)
			daemon.Stop()
			w.later(3 * time.Hour)
			w.machine.sick = ""
			w.bootsWith(daemon.Fail)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inService(t, func(w *world, daemon *systemdtest.Unit) {
				boot(w, daemon)
				w.keepsSlotFor(webIsDown)
				w.started()

				daemon.Run(w.now)
				w.returnsToService()
			})
		})
	}
}

func TestDaemonThatWentDownShortlyBeforeTheAgentsReboot(t *testing.T) {
	t.Run("it fails in the boot", func(t *testing.T) {
		inService(t, func(w *world, daemon *systemdtest.Unit) {
			daemon.Fail()
			w.rebootsWith(daemon.Fail)
			w.keepsSlotFor(webIsDown)
		})
	})

	t.Run("the drain is undone", func(t *testing.T) {
		inService(t, func(w *world, daemon *systemdtest.Unit) {
			daemon.Stop()
			w.machine.wanted = []string{"a new kernel"}
			w.stepUntil(Rebooting)
			w.machine.wanted = nil
			w.returnsToService()
		})
	})

	t.Run("an operator has taken it from its generator", func(t *testing.T) {
		inService(t, func(w *world, daemon *systemdtest.Unit) {
			daemon.IsEnabledAtRuntime = true
			w.later(time.Hour)
			daemon.Stop()
			daemon.WantedBy = nil
			w.rebootsWith(daemon.Stop)
			w.returnsToService()
		})
	})
}

func TestDaemonThatWasDownHoursBeforeACrashBlocksNobody(t *testing.T) {
	inService(t, func(w *world, daemon *systemdtest.Unit) {
		w.later(24 * time.Hour)
		daemon.Fail()
		w.later(3 * time.Hour)
		w.bootsWith(daemon.Fail)
		w.returnsToService()
	})
}

func TestUnlockAcceptsOnlyWhatIsDownThen(t *testing.T) {
	inService(t, func(w *world, daemon *systemdtest.Unit) {
		other := w.systemd().Add("mail.service").Enable()
		w.bootsWith(daemon.Fail)
		w.keepsSlotFor(webIsDown)
		w.unlock()
		w.returnsToService()

		w.bootsWith(daemon.Fail)
		w.returnsToService()
		w.bootsWith(other.Fail)
		w.keepsSlotFor("mail.service has failed since the reboot")
	})
}

func TestUnlockRecordsWhatRunsBesideAFailingCheck(t *testing.T) {
	inService(t, func(w *world, daemon *systemdtest.Unit) {
		w.machine.sick = "the port is closed"
		w.bootsWith(func() {})
		w.later(2 * w.health.Deadline)
		w.unlock()
		w.later(time.Minute)

		w.machine.sick = ""
		w.bootsWith(daemon.Fail)
		w.keepsSlotFor(webIsDown)
	})
}

func TestRebootByHandIsJudgedIfMissingMachinesDoNotCount(t *testing.T) {
	inService(t, func(w *world, daemon *systemdtest.Unit) {
		w.setPolicy(func(p *slots.Policy) { p.IgnoreMissing = true })
		w.bootsWith(daemon.Stop)
		w.keepsSlotFor(webIsDown)
		w.unlock()
		w.returnsToService()
	})
}

// A script runs 'locksmithctl lock', reboots, and unlocks without a look at the services.
func TestRebootUnderTheSlotOfAnotherProgramIsJudged(t *testing.T) {
	for name, untilUnlock := range map[string]time.Duration{"a quick unlock": time.Minute, "a late unlock": time.Hour} {
		t.Run(name, func(t *testing.T) {
			inService(t, func(w *world, daemon *systemdtest.Unit) {
				slot := w.take("m1", "locksmithctl lock")
				w.later(time.Minute)
				daemon.Stop()
				w.later(3 * time.Hour)
				w.bootsWith(daemon.Stop)
				w.later(untilUnlock)
				w.later(time.Minute)

				w.release(slot)
				_, err := w.group.Acquire(w.Context(), slots.Request{ID: "m2", TakenBy: "locksmithctl lock"})
				if !errors.As(err, new(*slots.RefusedError)) {
					w.Fatalf("the next machine asks for a slot: %v, want a refusal", err)
				}

				w.keepsSlotFor(webIsDown)
				w.unlock()
				w.returnsToService()
			})
		})
	}
}

func TestCommandJudgesWhatWasStoppedUnderALock(t *testing.T) {
	inService(t, func(w *world, daemon *systemdtest.Unit) {
		slot := w.take("m1", "locksmithctl lock")
		w.later(time.Minute)
		daemon.Stop()

		w.call(manual.Request{Reason: "by ann", Fence: slot.Fence(), Since: slot.Record.Since})
		w.rebooted(1)
		w.bootsWith(daemon.Fail)
		w.keepsSlotFor(webIsDown)
	})
}

func TestRebootByHandIsJudgedWithoutAGroup(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.group, w.rollouts = nil, nil
		w.restart()
		w.returnsToService()

		w.bootsWith(daemon.Fail)
		w.now = w.now.Add(2 * w.health.Deadline)
		w.steps(Failed)
		w.why(webIsDown)
	})
}
