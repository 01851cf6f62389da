package agent

import (
	"errors"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// breakDrain makes the drain stop the service, which only a boot starts, and then fail.
func (w *world) breakDrain() {
	w.machine.before = errors.New("the token has expired")
	w.machine.did = func(call string) {
		if call == "before" {
			w.machine.sick = "nginx is stopped"
		}
	}
}

func (w *world) failures(want int) {
	w.Helper()
	if terms, err := w.group.Terms(w.Context()); err != nil || terms.Standing.Failures != want {
		w.Errorf("the circuit breaker has counted %d failures, want %d: %v", terms.Standing.Failures, want, err)
	}
}

// TestFailedDrain has the ways in which the outage of a machine ends whose drain has failed halfway.
func TestFailedDrain(t *testing.T) {
	for name, end := range map[string]func(w *world){
		"it is repaired": func(w *world) {
			w.machine.sick = ""
			w.steps(BackingOff)
			w.failures(1)
		},
		"it is unlocked": func(w *world) {
			testenv.Must(w, w.agent.slot().Unlock(w.Context(), "ann", "", w.now))
			w.steps(BackingOff)
		},
		"the agent restarts": func(w *world) {
			w.restart()
			w.steps(GivingUp, GivingUp)
			w.phases(slots.Verifying)
			w.machine.sick = ""
			w.steps(BackingOff)
			w.failures(1)
		},
		"the request ends first": func(w *world) {
			w.machine.wanted, w.now = nil, w.now.Add(time.Hour)
			w.steps(GivingUp, GivingUp)
			w.phases(slots.Verifying)
			w.machine.sick = ""
			w.steps(BackingOff)
		},
		"a later drain works": func(w *world) {
			for range 3 {
				w.now = w.now.Add(time.Minute)
				w.steps(Holding, Draining, GivingUp, GivingUp)
			}
			w.failures(1) // the deadline counts from the first
			w.machine.before, w.now = nil, w.now.Add(time.Minute)
			w.pause(&w.group.Scope)
			w.steps(GivingUp)
			testenv.Must(w, w.group.Resume(w.Context(), "ann", w.now))
			w.now = w.now.Add(time.Minute)
			w.steps(Holding, Draining, Rebooting, Rebooting, Gone)
			w.machine.sick = ""
			w.boot()
			w.steps(Verifying, Idle)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.state, w.health.Deadline = t.TempDir(), 2*time.Minute
				w.restart()
				w.breakDrain()
				w.steps(Idle, Queued, Holding, Draining, GivingUp, GivingUp, GivingUp)
				w.phases(slots.Verifying)
				w.why("the token has expired; check: nginx is stopped")
				end(w)
				w.phases()
			})
		})
	}
}

// TestUntouchedMachineNeedsNoChecks: a machine that was ill before, and whose drain has not begun, does not stop its group.
func TestUntouchedMachineNeedsNoChecks(t *testing.T) {
	inWorld(t, func(w *world) {
		w.machine.sick = "the disk is full"
		w.steps(Idle, Queued, Holding, Draining)
		w.pause(&w.group.Scope)
		w.steps(GivingUp, Idle)
		w.phases()
		w.failures(0)
	})
}

// TestUndrainThatBreaksTheMachine: the hook exits with 0, and must not get to the next machine.
func TestUndrainThatBreaksTheMachine(t *testing.T) {
	inWorld(t, func(w *world) {
		w.toLastMoment()
		w.steps(Rebooting, Gone)
		w.boot()
		w.agent.Settings.Hooks.After = [][]string{{"undrain"}}
		w.machine.did = func(string) { w.machine.sick = "status 500" }
		w.steps(Verifying, Verifying, Verifying)
		w.why("status 500")
		w.phases(slots.Verifying)
		w.machine.sick = ""
		w.steps(Idle)
	})
}

func TestDrainedMachineOutlastsTheStore(t *testing.T) {
	testenv.Long(t)
	inWorld(t, func(w *world) {
		w.steps(Idle, Queued, Holding, Draining)
		w.machine.did = func(string) { w.client.Close() }
		for _, isDrained := range []bool{true, true, false} {
			_, _ = w.agent.Step(t.Context(), w.now) // the store does not answer
			if w.machine.isDrained() != isDrained {
				t.Fatalf("after %v the machine is %s, and has run %q", w.now.Sub(noon), w.agent.State(), w.machine.calls)
			}
			w.now = w.now.Add(10 * maxDrainedDoubt)
		}
		w.neverRebooted()
	})
}

// TestRestoreIsNoUnlock: the backup is from before the grant.
func TestRestoreIsNoUnlock(t *testing.T) {
	for state, goDown := range map[State]func(*world){
		GivingUp: func(w *world) {
			w.breakDrain()
			w.steps(Idle, Queued, Holding, Draining, GivingUp, GivingUp)
		},
		Failed: func(w *world) {
			w.toLastMoment()
			w.steps(Rebooting, Gone)
			w.health.Deadline, w.machine.uptime, w.machine.sick = time.Minute, time.Hour, "no network"
			w.boot()
			w.steps(Verifying, Failed)
		},
	} {
		t.Run(state.String(), func(t *testing.T) {
			inWorld(t, func(w *world) {
				goDown(w)
				_, err := w.client.Delete(t.Context(), "test/"+t.Name()+"/", clientv3.WithPrefix())
				testenv.Must(w, err)
				w.steps(state, state)
				if r := w.phases(slots.Verifying).Holders[0]; (r.Failed != "") != (state == Failed) {
					t.Errorf("the new record is %+v", r)
				}
				testenv.Must(w, w.agent.slot().Unlock(t.Context(), "ann", "", w.now))
				w.step()
				w.phases()
			})
		})
	}
}
