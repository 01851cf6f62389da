package agent

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/slots"
)

var (
	oldRelease = machine.Release{Kernel: "6.1.0-18", OS: "Flatcar 1"}
	newKernel  = machine.Release{Kernel: "6.1.0-21"}
)

// upgrades reboots the machine for target. It comes back with running.
func (w *world) upgrades(target, running machine.Release) {
	w.Helper()
	w.machine.running, w.machine.target = oldRelease, target
	w.goesDown()
	w.machine.running = running
	w.boot()
}

func TestFallback(t *testing.T) {
	for name, test := range map[string]struct {
		target, running machine.Release
		failed          string
	}{
		"the new kernel":        {newKernel, newKernel, ""},
		"a still newer kernel":  {newKernel, machine.Release{Kernel: "6.1.0-22"}, ""},
		"no kernel is expected": {machine.Release{}, oldRelease, ""},
		"the old kernel":        {newKernel, oldRelease, "rebooted for kernel 6.1.0-21, but runs 6.1.0-18 again"},
		"the new system":        {machine.Release{OS: "2"}, machine.Release{Kernel: oldRelease.Kernel, OS: "Flatcar 2"}, ""},
		"the old system":        {machine.Release{OS: "2"}, oldRelease, "rebooted for version 2, but runs Flatcar 1 again"},
	} {
		t.Run(name, func(t *testing.T) {
			withState(t, func(w *world) {
				w.upgrades(test.target, test.running)
				if test.failed == "" {
					w.steps(Verifying, Idle)
					w.history(slots.Returned, "")
					return
				}
				w.steps(Verifying, Failed, Failed)
				w.history(slots.Failed, test.failed)
				w.restart()
				w.steps(Failed, Failed)
				w.boot()
				w.steps(Verifying, Failed, Failed)
				w.phases(slots.Verifying)
			})
		})
	}
}

func TestEndsOfAFallback(t *testing.T) {
	for name, repair := range map[string]func(w *world){
		"the new kernel boots": func(w *world) {
			w.machine.running = newKernel
			w.boot()
			w.steps(Verifying)
		},
		"an operator accepts the old one": func(w *world) { w.release(w.agent.slot()) },
	} {
		t.Run(name, func(t *testing.T) {
			withState(t, func(w *world) {
				w.upgrades(newKernel, oldRelease)
				w.steps(Verifying, Failed)
				w.why("locksmithctl --group web unlock one")
				repair(w)
				w.steps(Idle)
				w.phases()
				if w.machine.isDrained() {
					t.Errorf("the machine is still drained: %q", w.machine.calls)
				}
				w.machine.wanted, w.machine.target = []string{"libc"}, machine.Release{}
				w.steps(Queued, Holding, Draining, Rebooting, Rebooting, Gone)
				w.boot()
				w.steps(Verifying, Idle)
			})
		})
	}
}

// TestFallbackWithoutASlot: there is no slot that an operator could release, so the machine goes back to work and says what happened.
func TestFallbackWithoutASlot(t *testing.T) {
	withState(t, func(w *world) {
		w.group, w.machine.running, w.machine.target = nil, oldRelease, newKernel
		w.restart()
		w.steps(Verifying, Idle, Holding, Draining, Rebooting, Rebooting, Gone)
		w.boot()
		w.steps(Verifying, Failed, Idle)
		if notes := w.agent.status().Notes; len(notes) != 1 || !strings.Contains(notes[0], "runs 6.1.0-18 again") || w.machine.isDrained() {
			t.Errorf("the notes are %q after the calls %q, want the old kernel and an undrain", notes, w.machine.calls)
		}
	})
}

// TestRebootByHand: a machine that wanted a reboot and gets it without the agent is verified too.
func TestRebootByHand(t *testing.T) {
	bootsInto := func(w *world, running machine.Release) {
		w.machine.running, w.machine.target, w.machine.blocks = oldRelease, newKernel, inhibited
		w.steps(Idle, Blocked)
		w.listed()
		w.machine.running = running
		w.boot()
	}
	t.Run("the new kernel", func(t *testing.T) {
		withState(t, func(w *world) {
			bootsInto(w, newKernel)
			w.machine.sick = "no network"
			w.steps(Verifying, Verifying)
			w.phases(slots.Verifying)
			w.machine.sick = ""
			w.steps(Idle)
			w.phases()
		})
	})
	t.Run("the new kernel, where missing machines do not count", func(t *testing.T) {
		withState(t, func(w *world) {
			w.setPolicy(func(p *slots.Policy) { p.IgnoreMissing = true })
			bootsInto(w, newKernel)
			w.machine.sick = "no network"
			w.steps(Verifying, Verifying)
			if w.listed().Wanted == "" {
				t.Error("the machine says that it wants no reboot before it is healthy")
			}
			w.machine.sick = ""
			w.steps(Idle)
			w.history(slots.Returned, "had none")
			if len(w.machine.calls) > 0 {
				t.Errorf("the agent called %q on a machine that was not drained", w.machine.calls)
			}
		})
	})
	t.Run("the old kernel", func(t *testing.T) {
		withState(t, func(w *world) {
			bootsInto(w, oldRelease)
			w.steps(Verifying, Failed, Failed)
			if r := w.phases(slots.Verifying).Holders[0]; r.Failed == "" || !w.listed().Failed {
				t.Errorf("the record is %+v, want a failed machine", r)
			}
			w.release(w.agent.slot())
			w.restart()
			w.steps(Verifying, Idle)
			w.phases()
		})
	})
}

// TestBootThatNobodyWanted: with a soak time, a machine that crashes and boots broken stops the others, even if missing machines
// do not count.
func TestBootThatNobodyWanted(t *testing.T) {
	withState(t, func(w *world) {
		w.setPolicy(func(p *slots.Policy) { p.IgnoreMissing = true })
		w.machine.wanted = nil
		w.steps(Idle)
		w.machine.sick, w.machine.uptime, w.health.Deadline = "no network", time.Hour, time.Minute
		w.boot()
		w.steps(Idle)

		_, _, err := w.group.ChangePolicy(w.Context(), func(p *slots.Policy) { p.SoakSeconds = 3600 })
		testenv.Must(w, err)
		w.boot()
		w.steps(Verifying)
		w.restart()
		w.steps(Verifying, Failed)
		if r := w.phases(slots.Verifying).Holders[0]; r.Failed == "" {
			t.Errorf("the record is %+v, want a failed machine", r)
		}
		w.machine.sick = ""
		w.steps(Idle)
		w.phases()
		if len(w.machine.calls) > 0 {
			t.Errorf("the agent called %q on a machine that was not drained", w.machine.calls)
		}
	})
}

// TestCrashedMachineIsDownUntilHealthy: a machine that returns from a crash counts as down until it is healthy.
func TestCrashedMachineIsDownUntilHealthy(t *testing.T) {
	withState(t, func(w *world) {
		w.machine.wanted = nil
		w.steps(Idle)
		w.machine.sick = "no network"
		w.boot()
		w.steps(Verifying)
		w.phases(slots.Verifying)
		w.restart()
		w.steps(Verifying, Verifying)
		w.machine.sick = ""
		w.steps(Idle)
		w.phases()
		if len(w.machine.calls) > 0 {
			t.Errorf("the agent called %q on a machine that was not drained", w.machine.calls)
		}
	})
}

// TestUnlockedMachineIsDownUntilHealthy: so does a machine whose slot was released while it was down.
func TestUnlockedMachineIsDownUntilHealthy(t *testing.T) {
	withState(t, func(w *world) {
		w.goesDown()
		w.release(w.agent.slot())
		w.machine.sick = "no network"
		w.boot()
		w.steps(Verifying, Verifying)
		w.phases(slots.Verifying)

		w.machine.sick = ""
		w.steps(Idle)
		w.phases()
		if want := []string{"before", "reboot", "after rebooted=true"}; !slices.Equal(w.machine.calls, want) {
			t.Errorf("the calls were %q, want %q", w.machine.calls, want)
		}
	})
}

// TestFailureAfterUnlock: a machine whose slot was released while it was down takes one for its failure, but only once.
func TestFailureAfterUnlock(t *testing.T) {
	withState(t, func(w *world) {
		w.goesDown()
		w.release(w.agent.slot())
		w.machine.sick, w.machine.uptime, w.health.Deadline = "no network", time.Hour, time.Minute
		w.boot()
		w.steps(Verifying, Failed, Failed)
		w.phases(slots.Verifying)
		w.release(w.agent.slot())
		w.restart()
		w.steps(Verifying, Failed, Failed)
		w.phases()

		later := w.agent.Config // the remedy for a canary that stays broken
		later.Self.Stage++
		w.agent.Latest = func(*slots.Group) *Config { return &later }
		w.agent.reload(w.Context(), w.now)
		w.steps(Failed)
		if got := w.listed().Stage; got != later.Self.Stage {
			t.Errorf("after a reload the failed machine has stage %d, want %d", got, later.Self.Stage)
		}
	})
}

// TestTriggerFailsBeforeTheBoot: another trigger still requests the reboot, but does not know the kernel.
func TestTriggerFailsBeforeTheBoot(t *testing.T) {
	withState(t, func(w *world) {
		w.machine.running, w.machine.target = oldRelease, newKernel
		w.toLastMoment()
		w.machine.target, w.machine.wantErr = machine.Release{}, errors.New("needrestart is broken")
		w.steps(Rebooting, Gone)
		w.boot()
		w.steps(Verifying, Failed)
	})
}

// TestRequestEndsBeforeTheBoot: a kernel that was removed again is not expected.
func TestRequestEndsBeforeTheBoot(t *testing.T) {
	withState(t, func(w *world) {
		w.machine.running, w.machine.target = oldRelease, newKernel
		w.steps(Idle, Queued)
		w.machine.wanted = nil
		w.steps(Idle)
		w.boot()
		w.steps(Verifying, Idle)
	})
}
