package agent

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/internal/update/daemons"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/overview"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

const webIsDown = web + " has failed since the reboot"

// beforeReboot runs a test with an idle machine that runs web, and has the default periods of the health checks.
func beforeReboot(t *testing.T, test func(w *world, daemon *systemdtest.Unit)) {
	inRollouts(t, func(w *world) {
		w.health.StableFor, w.health.Deadline = 10*time.Second, 15*time.Minute
		w.restart()
		w.settle()
		test(w, w.systemd().Add(web).Enable())
	})
}

// rebootsWith has a trigger reboot the machine. The change is what the boot does to its units.
func (w *world) rebootsWith(change func()) {
	w.Helper()
	w.machine.wanted = []string{"a new kernel"}
	w.rebooted(w.machine.reboots + 1)
	w.bootsWith(change)
}

func (w *world) bootsWith(change func()) {
	w.Helper()
	change()
	w.boot()
	w.settle()
}

// passSeconds lets the agent look at the machine once in each second.
func (w *world) passSeconds(n int) {
	w.Helper()
	for range n {
		w.later(time.Second)
	}
}

func (w *world) planOfMachine() *plan.Machine {
	w.Helper()
	p, err := plan.Read(w.Context(), w.group)
	testenv.Must(w, err)
	for i := range p.Machines {
		if p.Machines[i].ID == w.agent.Self.ID {
			return &p.Machines[i]
		}
	}
	w.Fatalf("the machine is not in %+v", p)
	return nil
}

// keepsSlotFor checks that the machine has its slot a minute later, and that the plan says why.
func (w *world) keepsSlotFor(why string) {
	w.Helper()
	w.later(0)
	w.later(time.Minute)
	w.later(time.Minute)
	w.phases(slots.Verifying)
	if got := strings.Join(w.planOfMachine().Why, "; "); !strings.Contains(got, why) {
		w.Errorf("the plan says %q, want %q", got, why)
	}
}

// returnsToService checks that the machine is idle a minute later, and that nobody waits for it.
func (w *world) returnsToService() {
	w.Helper()
	for range 4 {
		w.later(15 * time.Second)
	}
	if w.agent.State() != Idle {
		w.Fatalf("the agent is %s: %v", w.agent.State(), w.agent.why)
	}
	if w.group == nil {
		return
	}

	w.phases()
	if m := w.planOfMachine(); m.Down || m.Failed || m.Unhealthy {
		w.Errorf("the plan has %+v, want a healthy machine", m)
	}
}

func TestRebootThatLosesADaemonKeepsItsSlot(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.rebootsWith(daemon.Fail)
		w.why(webIsDown)
		w.why("locksmithctl --group web unlock one")
		w.keepsSlotFor(webIsDown)

		w.later(w.health.Deadline)
		w.keepsSlotFor(webIsDown)
		w.steps(Failed)
		w.started()

		daemon.Run(w.now)
		w.returnsToService()
	})
}

func TestStatusWarnsOfAFailedDaemonBeforeTheDeadline(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		isOK := func(when string) {
			w.Helper()
			w.later(2 * time.Second)
			status, err := overview.Read(w.Context(), w.client, "test/"+w.Name(), w.now)
			testenv.Must(w, err)
			if w.phases(slots.Verifying); len(status.Problems) > 0 {
				w.Errorf("%s, the status has %+v", when, status.Problems)
			}
		}

		w.machine.sick = "the boot is not complete"
		w.rebootsWith(daemon.Stop)
		isOK("before the boot starts the daemon")
		daemon.Activity = systemdtest.Starting
		isOK("while the daemon starts")

		w.machine.sick = ""
		daemon.Fail()
		w.later(2 * time.Second)
		if why := w.advises(report.MachineUnhealthy, "explain one", agentLog); !strings.Contains(why, webIsDown) {
			w.Errorf("the status says %q, want %q", why, webIsDown)
		}

		daemon.Run(w.now.Add(-time.Minute))
		isOK("while the machine stabilizes")
	})
}

func TestRebootRolloutFailsWithItsDaemon(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		r := w.startRollout(rollout.Request{})
		w.rebooted(1)
		w.bootsWith(daemon.Stop)
		w.reported(r, rollout.Checking, webIsDown)
		w.failsInTime(r, webIsDown)
		w.started()
	})
}

func TestDaemonIsNamedBesideAFailingCheck(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.machine.sick = "the boot is not complete"
		w.rebootsWith(daemon.Fail)
		w.keepsSlotFor("the boot is not complete; " + webIsDown)
	})
}

func TestDaemonsThatARebootNeedNotBringBack(t *testing.T) {
	for name, prepare := range map[string]func(*world, *systemdtest.Unit){
		"not enabled": func(_ *world, daemon *systemdtest.Unit) { daemon.WantedBy = nil },
		"failed":      func(_ *world, daemon *systemdtest.Unit) { daemon.Fail() },
		"stopped":     func(_ *world, daemon *systemdtest.Unit) { daemon.Stop() },
		"crashing":    func(w *world, daemon *systemdtest.Unit) { daemon.Restart(systemdtest.ExitCode, w.now) },
		"ignored":     func(w *world, _ *systemdtest.Unit) { w.health.IgnoreUnits = []string{web} },
		"elected":     func(_ *world, daemon *systemdtest.Unit) { daemon.Needs = []string{"/run/lock-leader/web/leading"} },
		"no systemd": func(w *world, _ *systemdtest.Unit) {
			w.systemd().ListErr = &net.OpError{Op: "dial", Err: syscall.ENOENT}
		},
	} {
		t.Run(name, func(t *testing.T) {
			beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
				prepare(w, daemon)
				w.rebootsWith(daemon.Stop)
				w.returnsToService()
				w.started()
			})
		})
	}
}

func TestDaemonThatOnlyAJobNeeds(t *testing.T) {
	neededByJob := func(w *world, daemon *systemdtest.Unit) {
		job := w.systemd().Add("report.service")
		job.OneShot, job.Triggers = true, []string{w.systemd().Add("report.timer").Enable().ID}
		job.Exit(0)
		daemon.WantedBy, daemon.RequiredBy = nil, []string{job.ID}
	}
	neverStart := func(daemon *systemdtest.Unit) func() { return func() { daemon.Stop(); daemon.Starts = 0 } }

	t.Run("waits for the job", func(t *testing.T) {
		beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
			neededByJob(w, daemon)
			w.rebootsWith(neverStart(daemon))
			w.returnsToService()
		})
	})
	t.Run("fails", func(t *testing.T) {
		beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
			neededByJob(w, daemon)
			w.rebootsWith(daemon.Fail)
			w.keepsSlotFor(webIsDown)
		})
	})
	t.Run("is enabled too", func(t *testing.T) {
		beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
			neededByJob(w, daemon)
			daemon.Enable()
			w.rebootsWith(neverStart(daemon))
			w.keepsSlotFor(webIsDown)
		})
	})
}

func TestDaemonThatIsSlowToStartAfterTheBoot(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.rebootsWith(func() { daemon.Activity = systemdtest.Starting })
		w.keepsSlotFor(web + " has yet to keep running")
		w.machine.awaitedJobs = "; systemd is waiting for rc-local.service"
		w.keepsSlotFor("rc-local.service")

		daemon.Run(w.now)
		w.returnsToService()
	})
}

func TestDaemonThatCrashesSecondsAfterTheBoot(t *testing.T) {
	t.Run("once", func(t *testing.T) {
		beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
			w.rebootsWith(func() { daemon.Run(w.now) })
			w.passSeconds(12)
			daemon.Fail()
			w.keepsSlotFor(webIsDown)
		})
	})

	t.Run("again and again, and runs at each look", func(t *testing.T) {
		beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
			w.rebootsWith(func() { daemon.Run(w.now) })
			for range 4 {
				w.passSeconds(12)
				daemon.Restart(systemdtest.ExitCode, w.now)
			}
			w.later(time.Second)
			w.phases(slots.Verifying)
			w.why(web + " has crashed")

			w.returnsToService()
		})
	})
}

func TestDaemonOfTheHooksIsJudgedAfterTheUndrainOfAReboot(t *testing.T) {
	t.Run("they start it", func(t *testing.T) {
		beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
			w.useHooks(daemon.Stop, func() { daemon.Run(w.now) })
			w.rebootsWith(daemon.Stop)
			w.returnsToService()
		})
	})

	t.Run("there are none after the reboot", func(t *testing.T) {
		beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
			w.useHooks(daemon.Stop, func() {})
			w.hooks.After = nil
			w.rebootsWith(daemon.Stop)
			w.keepsSlotFor(webIsDown)
		})
	})

	t.Run("the agent restarts in the drain", func(t *testing.T) {
		beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
			w.useHooks(daemon.Stop, daemon.Fail)
			w.machine.wanted = []string{"a new kernel"}
			w.stepUntil(Rebooting)
			testenv.Must(w, w.agent.record(w.Context(), slots.Held, ""))
			w.restart()

			w.rebootsWith(daemon.Stop)
			w.called("before", "before", "reboot")
			w.keepsSlotFor(webIsDown)
		})
	})
}

func TestUndoneDrainThatLeavesADaemonStoppedKeepsItsSlot(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.useHooks(daemon.Stop, func() {})
		w.machine.wanted = []string{"a new kernel"}
		w.stepUntil(Rebooting)
		w.machine.blocks = reason.List{note("a backup runs")}
		w.keepsSlotFor(web + " has failed since the drain")
		w.started()

		w.machine.blocks = nil
		w.later(time.Hour)
		w.rebooted(1)
		w.bootsWith(daemon.Fail)
		w.keepsSlotFor(webIsDown)
	})
}

func TestListOfARebootOutlastsFurtherBoots(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.rebootsWith(daemon.Fail)
		w.later(2 * w.health.Deadline)

		w.restart()
		w.keepsSlotFor(webIsDown)
		w.bootsWith(daemon.Fail)
		w.keepsSlotFor(webIsDown)

		w.bootsWith(func() { daemon.Run(w.now) })
		w.returnsToService()
	})
}

func TestUnlockDropsTheListOfAReboot(t *testing.T) {
	for name, after := range map[string]func(*world){
		"the agent runs":         func(*world) {},
		"the agent is stopped":   (*world).restart,
		"the machine is offline": (*world).boot,
	} {
		t.Run(name, func(t *testing.T) {
			beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
				w.rebootsWith(daemon.Fail)
				w.later(2 * w.health.Deadline)
				w.steps(Failed)

				w.unlock()
				after(w)
				w.returnsToService()

				w.rebootsWith(daemon.Fail)
				w.returnsToService()
			})
		})
	}
}

func TestUnlockOfAFailedMachineNamesWhoFollows(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.rebootsWith(daemon.Fail)
		w.later(2 * w.health.Deadline)
		w.later(time.Minute)
		w.queued("two")

		fleet, err := w.group.Snapshot(w.Context())
		testenv.Must(t, err)
		const want = "Next to go down, unless a health check in the settings of one fails: two."
		if got := plan.AfterUnlock(fleet, &w.agent.slot().Record, w.now); got != want {
			t.Errorf("unlock says %q, want %q", got, want)
		}
	})
}

// An undrained machine takes a slot after a boot that the agent has not begun. The list of the last slot is not meant for that one.
func TestListOfARebootDoesNotPassToALaterSlot(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.useHooks(func() {}, func() {})
		w.rebootsWith(daemon.Fail)
		w.keepsSlotFor(webIsDown)

		w.unlock()
		w.bootsWith(daemon.Fail)
		w.phases(slots.Verifying)
		w.returnsToService()
	})
}

func TestDaemonThatFailsAtNoonBlocksNobody(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.rebootsWith(func() { daemon.Run(w.now) })
		w.returnsToService()

		daemon.Fail()
		w.returnsToService()
	})
}

func TestListOfARebootThatWasGivenUpIsNotUsed(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.machine.wanted = []string{"a new kernel"}
		w.stepUntil(Rebooting)
		w.machine.wanted = nil
		w.returnsToService()

		daemon.Stop()
		w.later(30 * 24 * time.Hour)
		w.bootsWith(daemon.Stop)
		w.returnsToService()
	})
}

func TestDaemonIsJudgedIfItsSlotEndsWhileTheMachineIsDown(t *testing.T) {
	for name, setUp := range map[string]func(*world){
		"without hooks": func(*world) {},
		"with hooks":    func(w *world) { w.useHooks(func() {}, func() {}) },
	} {
		t.Run(name, func(t *testing.T) {
			beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
				setUp(w)
				w.rebootsWith(func() { w.unlock(); daemon.Fail() })
				w.keepsSlotFor(webIsDown)

				w.unlock()
				w.returnsToService()
			})
		})
	}
}

func TestDaemonIsJudgedAfterARebootWithoutASlot(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.group, w.rollouts = nil, nil
		w.restart()
		w.returnsToService()

		w.rebootsWith(daemon.Fail)
		w.bootsWith(daemon.Fail)
		w.now = w.now.Add(2 * w.health.Deadline)
		w.steps(Failed)
		w.why(webIsDown)

		w.returnsToService() // nobody can unlock it, and it must get its next reboot
		w.bootsWith(daemon.Fail)
		w.returnsToService()
	})
}

func TestListOfARebootOutlastsARestoreOfTheStore(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.rebootsWith(daemon.Fail)
		lost := w.agent.slot().Fence()
		deleteFleet(w.T, "test/"+w.Name())

		w.keepsSlotFor(webIsDown)
		w.restart()
		w.keepsSlotFor(webIsDown)
		if w.agent.slot().Fence() == lost {
			t.Error("the store has not lost the slot")
		}
	})
}

func TestListOfARebootOutlastsARestoreWhileNoAgentRuns(t *testing.T) {
	for name, start := range map[string]func(*world){"in this boot": (*world).restart, "in the next": (*world).boot} {
		t.Run(name, func(t *testing.T) {
			beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
				w.rebootsWith(daemon.Fail)
				deleteFleet(w.T, "test/"+w.Name())
				start(w)
				w.keepsSlotFor(webIsDown)
			})
		})
	}
}

func TestNoRebootWithoutItsList(t *testing.T) {
	for name, fail := range map[string]func(*world){
		"systemd fails": func(w *world) { w.systemd().ListErr = errors.New("no answer") },
		"the disk fails": func(w *world) {
			testenv.Must(w, os.Mkdir(filepath.Join(w.state, "reboot-daemons.new"), 0o700))
		},
	} {
		t.Run(name, func(t *testing.T) {
			beforeReboot(t, func(w *world, _ *systemdtest.Unit) {
				fail(w)
				w.machine.wanted = []string{"a new kernel"}
				w.settle()
				w.why("cannot record the running services")
				w.untouched()
			})
		})
	}
}

func TestDaemonThatIsEnabledAfterAnUpdateIsJudgedAfterItsReboot(t *testing.T) {
	withRepository(t, func(w *world, _ *repository) {
		r := w.startPrepared()
		w.machine.wanted, w.machine.blocks = []string{"kernel"}, reason.List{note("a backup runs")}
		w.endUpdate("")
		w.later(time.Hour)
		w.phases()

		daemon := w.systemd().Add(web).Enable()
		w.machine.blocks = nil
		w.later(time.Hour)
		w.rebooted(1)
		w.bootsWith(daemon.Fail)
		w.failsInTime(r, webIsDown)
	})
}

func TestDaemonIsJudgedIfAnUpdateEndsAsAPlainReboot(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		var r *rollout.Rollout
		w.useHooks(func() { w.machine.wanted = []string{"kernel"}; w.cancel(r) }, func() {})
		r = w.startRollout(rollout.Request{Update: true})
		w.prepareAfter(0)
		w.rebooted(1)

		w.bootsWith(daemon.Fail)
		w.keepsSlotFor(webIsDown)
	})
}

func TestListThatACommandHasLeft(t *testing.T) {
	leave := func(w *world, slot *slots.Slot) {
		list, err := daemons.Machine{Systemd: w.systemd(), BootID: w.machine.bootID()}.Record(w.Context(), nil, w.now)
		testenv.Must(w, err)
		testenv.Must(w, slot.SetPhase(w.Context(), slots.Rebooting, w.machine.bootID(), ""))
		left := journal.RebootList{BootID: w.machine.bootID(), Fence: slot.Fence(), Daemons: list}
		testenv.Must(w, journal.LeaveRebootList(statedir.Dir(w.state), left))
	}

	t.Run("after a drain by hand under a lock", func(t *testing.T) {
		inService(t, func(w *world, daemon *systemdtest.Unit) {
			slot := w.take("m1", "locksmithctl lock")
			daemon.Stop()
			leave(w, slot)
			w.bootsWith(daemon.Fail)
			w.keepsSlotFor(webIsDown)
		})
	})

	t.Run("after a boot under a lock has lost the daemon", func(t *testing.T) {
		inService(t, func(w *world, daemon *systemdtest.Unit) {
			slot := w.take("m1", "locksmithctl lock")
			w.bootsWith(daemon.Fail)
			leave(w, slot)
			w.bootsWith(daemon.Fail)
			w.keepsSlotFor(webIsDown)
		})
	})

	t.Run("beside an idle agent", func(t *testing.T) {
		beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
			leave(w, w.take("m1", slots.TakenByAgent))
			w.later(time.Minute)
			w.bootsWith(daemon.Fail)
			w.keepsSlotFor(webIsDown)
		})
	})

	t.Run("after the agent's drain", func(t *testing.T) {
		beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
			w.useHooks(daemon.Stop, func() {})
			w.machine.wanted = []string{"a new kernel"}
			w.stepUntil(Rebooting)
			leave(w, w.agent.slot())
			w.bootsWith(daemon.Fail)
			w.keepsSlotFor(webIsDown)
		})
	})
}
