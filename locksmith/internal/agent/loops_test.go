package agent

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/trigger"
	"github.com/coordd/coordd/locksmith/internal/host/statedir"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// tripsBlocker leads to a machine that has stopped trying, because its drain makes a blocker object.
func (w *world) tripsBlocker() {
	w.Helper()
	w.machine.did = func(call string) {
		w.machine.blocks = nil
		if call == "before" {
			w.machine.blocks = reason.List{{Code: reason.Command, Detail: "noout flag set"}}
		}
	}
	w.steps(Idle)
	for range trigger.MaxUndoneDrains - 1 {
		w.steps(Queued, Holding, Draining, Rebooting, GivingUp, BackingOff)
		w.now = w.now.Add(time.Minute)
		w.steps(Idle)
	}
	w.steps(Queued, Holding, Draining, Rebooting, GivingUp, Idle, Blocked)
}

func TestDrainTripsABlocker(t *testing.T) {
	for name, retry := range map[string]func(w *world){
		"the file is touched": func(w *world) { w.machine.made = w.now },
		"the settings change": func(w *world) { w.agent.Settings = new(*w.agent.Settings) },
		"the agent restarts":  func(w *world) { w.restart(); w.steps(Idle) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.tripsBlocker()
				w.now = w.now.AddDate(0, 1, 0)
				w.steps(Blocked)
				w.why("3 drains were undone")
				w.history(slots.Failed, "noout flag set")
				w.phases()
				if w.machine.isDrained() {
					t.Errorf("the machine is still drained: %q", w.machine.calls)
				}
				w.machine.did = nil
				retry(w)
				w.steps(Queued, Holding, Draining, Rebooting, Rebooting, Gone)
			})
		})
	}
}

// TestUndoneDrainsAreCounted: the agent retries a drain that fails, so an alert must be able to see it. A brake is no fault.
func TestUndoneDrainsAreCounted(t *testing.T) {
	for name, test := range map[string]struct {
		cause func(w *world)
		path  []State
		want  float64
	}{
		"a hook fails":      {func(w *world) { w.machine.before = errors.New("pods are left") }, []State{GivingUp}, 1},
		"a blocker objects": {func(w *world) { w.machine.blocks = inhibited }, []State{Rebooting, GivingUp}, 1},
		"a blackout":        {(*world).blackout, []State{GivingUp}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.steps(Idle, Queued, Holding, Draining)
				test.cause(w)
				w.steps(test.path...)
				if got := w.values(w.agent.Metrics.reboots.WithLabelValues("refused"))[0]; got != test.want {
					t.Errorf("%v reboots were refused, want %v", got, test.want)
				}
			})
		})
	}
}

// TestBlockerBeforeTheDrain: attempts that have drained nothing are not limited.
func TestBlockerBeforeTheDrain(t *testing.T) {
	inWorld(t, func(w *world) {
		for range trigger.MaxUndoneDrains + 1 {
			w.steps(Idle, Queued, Holding)
			w.machine.blocks = inhibited
			w.steps(GivingUp, BackingOff)
			w.machine.blocks, w.now = nil, w.now.Add(time.Minute)
		}
	})
}

// runFor runs the agent for d, with one step each tick. boot is what happens when the machine goes down.
func (w *world) runFor(d, tick time.Duration, boot func()) {
	w.Helper()
	for end := w.now.Add(d); w.now.Before(end); w.now = w.now.Add(tick) {
		if _, err := w.agent.Step(w.Context(), w.now); err != nil {
			w.Fatal(err)
		}
		if w.agent.State() == Gone && boot != nil {
			boot()
		}
	}
}

// TestRebootLoops: none of these requests looks like the one that the last reboot has completed.
func TestRebootLoops(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	for name, boot := range map[string]func(w *world){
		"the file is created at each boot": func(w *world) {
			w.boot()
			w.machine.wanted, w.machine.made, w.machine.uptime = []string{"a new kernel"}, w.now, time.Hour
		},
		"the reason changes": func(w *world) {
			w.boot()
			w.machine.wanted = []string{fmt.Sprint("needed at ", w.now)}
		},
		"the request comes after the return": func(w *world) {
			w.boot()
			w.steps(Verifying, Idle, Idle)
			w.machine.wanted = []string{"a new kernel"}
		},
		"the agent is restarted at each boot": func(w *world) {
			w.boot()
			w.steps(Verifying, Idle)
			w.restart()
			w.machine.wanted = []string{"a new kernel"}
		},
		"the boot id does not change": (*world).restart,
		"the state is lost, and the boot id does not change": func(w *world) {
			w.state = w.TempDir()
			w.restart()
			w.machine.wanted = []string{fmt.Sprint("needed at ", w.now)}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withState(t, func(w *world) {
				w.runFor(time.Hour, 30*time.Second, func() { boot(w) })
				if w.machine.reboots != trigger.MaxRebootsInARow || w.machine.isDrained() {
					t.Fatalf("%d reboots, want %d and an undrain: %q", w.machine.reboots, trigger.MaxRebootsInARow, w.machine.calls)
				}
				w.phases()
				w.restart()
				w.steps(Idle, Blocked)
				file := filepath.Join(w.state, journal.RebootsFile)
				w.why("delete " + file)
				if err := os.Remove(file); err != nil {
					t.Fatal(err)
				}
				w.steps(Queued)
			})
		})
	}
}

// TestRebootLoopOverTheNetwork: each boot begins with an empty state directory, so the count comes from the slot.
func TestRebootLoopOverTheNetwork(t *testing.T) {
	withState(t, func(w *world) {
		w.runFor(time.Hour, 30*time.Second, func() {
			w.state = t.TempDir()
			if err := statedir.Dir(w.state).Write("slot", w.agent.journal.Claim); err != nil { // in memory, it would have made no claim
				t.Fatal(err)
			}
			w.boot()
			w.machine.wanted = []string{fmt.Sprint("needed at ", w.now)}
			alive := w.client.KV
			w.client.KV = denying{alive}
			_, _ = w.agent.Step(t.Context(), w.now) // the first step fails
			w.client.KV = alive
		})
		if w.machine.reboots != trigger.MaxRebootsInARow {
			t.Errorf("%d reboots, want %d", w.machine.reboots, trigger.MaxRebootsInARow)
		}
	})
}

// TestNoRebootLoop: neither reboots with quiet times between them count as a loop, nor those that do not happen.
func TestNoRebootLoop(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	withState(t, func(w *world) {
		w.setPolicy(func(p *slots.Policy) { p.Breaker = new(0) }) // it would count the refusals
		w.machine.refuse = errRefused
		w.runFor(time.Hour, 30*time.Second, nil)
		w.machine.refuse = nil
		w.runFor(time.Hour, 30*time.Second, w.boot)
		for range trigger.MaxRebootsInARow {
			w.machine.wanted = []string{"a new kernel"}
			w.steps(Queued, Holding, Draining, Rebooting, Rebooting, Gone)
			w.boot()
			w.steps(Verifying, Idle)
			w.now = w.now.Add(trigger.QuietPeriod)
			w.steps(Idle)
		}
	})
}
