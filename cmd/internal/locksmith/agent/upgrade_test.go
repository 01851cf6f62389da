package agent

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/cmd/internal/locksmith/host"
	"github.com/coordd/coordd/locksmith/slots"
)

var (
	oldRelease = host.Release{Kernel: "6.1.0-18", OS: "Flatcar 1"}
	newKernel  = host.Release{Kernel: "6.1.0-21"}
)

// upgrades reboots the machine for target. It comes back with running.
func (w *world) upgrades(target, running host.Release) {
	w.Helper()
	w.machine.running, w.machine.target = oldRelease, target
	w.goesDown()
	w.machine.running = running
	w.boot()
}

func TestFallback(t *testing.T) {
	for name, test := range map[string]struct {
		target, running host.Release
		failed          string
	}{
		"the new kernel":        {newKernel, newKernel, ""},
		"a still newer kernel":  {newKernel, host.Release{Kernel: "6.1.0-22"}, ""},
		"no kernel is expected": {host.Release{}, oldRelease, ""},
		"the old kernel":        {newKernel, oldRelease, "rebooted for kernel 6.1.0-21, but runs 6.1.0-18 again"},
		"the new system":        {host.Release{OS: "2"}, host.Release{Kernel: oldRelease.Kernel, OS: "Flatcar 2"}, ""},
		"the old system":        {host.Release{OS: "2"}, oldRelease, "rebooted for version 2, but runs Flatcar 1 again"},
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
		"an operator accepts the old one": func(w *world) { w.release(w.agent.slot) },
	} {
		t.Run(name, func(t *testing.T) {
			withState(t, func(w *world) {
				w.upgrades(newKernel, oldRelease)
				w.steps(Verifying, Failed)
				w.why("locksmithctl --group 'web' unlock 'm1'")
				repair(w)
				w.steps(Idle)
				w.phases()
				if w.machine.isDrained() {
					t.Errorf("the machine is still drained: %q", w.machine.calls)
				}
				w.machine.wanted, w.machine.target = []string{"libc"}, host.Release{}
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

// TestCancelledUpgrade: a reboot that did not happen expects nothing of a later boot.
func TestCancelledUpgrade(t *testing.T) {
	withState(t, func(w *world) {
		w.machine.running, w.machine.target, w.machine.refuse = oldRelease, newKernel, errRefused
		w.toLastMoment()
		w.steps(Rebooting, GivingUp, BackingOff)
		w.restart()
		w.steps(Idle, Queued, Holding)
		w.boot() // a power failure
		w.steps(Verifying, Idle)
	})
}
