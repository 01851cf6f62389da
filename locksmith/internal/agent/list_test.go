package agent

import (
	"errors"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/agent/presence"
	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/slots"
)

// entry returns what the list of the group says about the machine.
func (w *world) entry() slots.Machine {
	w.Helper()
	fleet, err := w.group.Fleet.Snapshot(w.Context())
	if err != nil {
		w.Fatal(err)
	}
	if g := fleet.Groups[w.group.Name()]; g != nil {
		for _, m := range g.Machines {
			if m.ID == w.agent.Self.ID {
				return m
			}
		}
	}
	w.Fatal("the machine is not listed")
	return slots.Machine{}
}

// listed is entry after a report, such as Run sends after each step.
func (w *world) listed() slots.Machine {
	w.Helper()
	if err := w.agent.report(w.Context(), w.now); err != nil {
		w.Fatal(err)
	}
	return w.entry()
}

func TestEntryFollowsAReboot(t *testing.T) {
	withState(t, func(w *world) {
		w.machine.running = oldRelease
		w.agent.Self.Stage = 2
		w.goesDown()
		if m := w.listed(); m.Group != "web" || m.Zone != "rack-1" || m.Stage != 2 || m.Wanted != "a new kernel" || m.Kernel != oldRelease.Kernel {
			t.Errorf("before the reboot the entry is %+v", m)
		}
		w.machine.running = machine.Release{Kernel: "6.1.0-21", OS: "Flatcar 2"}
		w.boot()
		w.steps(Verifying, Idle)
		m := w.listed()
		if m.Wanted != "" || m.KernelBefore != oldRelease.Kernel || m.OSBefore != oldRelease.OS || m.Kernel != "6.1.0-21" || m.OS != "Flatcar 2" {
			t.Errorf("after the reboot the entry is %+v", m)
		}
		if got := w.agent.status().PreviousBoot; got != "boot-0" {
			t.Errorf("the previous boot is %q", got)
		}
	})
}

// follower returns a machine of stage 1 that waits in the queue.
func (w *world) follower() *world {
	w.Helper()
	other := w.clone("two", "")
	other.agent.Self.ID, other.agent.Self.Stage, other.machine.wanted = "m2", 1, []string{"a new kernel"}
	other.steps(Idle, Queued)
	return other
}

// TestCanaryHoldsBackLaterStages: none of these canaries is in the queue or has a slot.
func TestCanaryHoldsBackLaterStages(t *testing.T) {
	for name, lead := range map[string]func(w *world){
		"the window is closed": func(w *world) { w.blackout(); w.steps(Idle, Closed) },
		"the jitter is not over": func(w *world) {
			w.windows.Jitter = 24 * time.Hour
			w.restart()
			w.steps(Idle, Closed)
		},
		"a blocker objects": func(w *world) { w.machine.blocks = inhibited; w.steps(Idle, Blocked) },
		"the drain has failed": func(w *world) {
			w.machine.before = errors.New("pods are left")
			w.steps(Idle, Queued, Holding, Draining, GivingUp, BackingOff)
		},
		"the drain trips a blocker": (*world).tripsBlocker,
		"the agent restarts": func(w *world) {
			w.steps(Idle, Queued)
			w.restart()
			w.steps(Idle)
		},
		"its trigger fails": func(w *world) {
			w.machine.wanted = nil
			w.steps(Idle, Idle)
			w.machine.wantErr = errors.New("needrestart is broken")
			_, _ = w.agent.Step(w.Context(), w.now) // it fails
		},
	} {
		t.Run(name, func(t *testing.T) {
			withState(t, func(w *world) {
				lead(w)
				w.listed()
				other := w.follower()
				other.steps(Queued)
				other.why("stage 0")
				w.machine.wanted, w.machine.wantErr = nil, nil
				if _, err := w.agent.Step(t.Context(), w.now); err != nil {
					t.Fatal(err)
				}
				w.listed()
				other.steps(Holding)
			})
		})
	}
}

// TestSpentRequestHoldsBackNobody: the canary has had its reboot, although its request remains.
func TestSpentRequestHoldsBackNobody(t *testing.T) {
	withState(t, func(w *world) {
		w.goesDown()
		w.boot()
		w.machine.wanted = []string{"a new kernel"}
		w.steps(Verifying, Idle, Blocked)
		if m := w.listed(); m.Wanted != "" || w.agent.status().Wanted == "" {
			t.Errorf("the entry is %+v, want the request only in the status", m)
		}
		w.follower().steps(Holding)
	})
}

// TestWishIsListedBeforeTheBlockersAnswer: they may take minutes.
func TestWishIsListedBeforeTheBlockersAnswer(t *testing.T) {
	inWorld(t, func(w *world) {
		w.machine.onBlocks = func() {
			if m := w.entry(); m.Wanted == "" {
				t.Errorf("the entry is %+v while the blockers are asked", m)
			}
		}
		w.steps(Idle, Queued)
	})
}

// TestEntryAfterARestore: the agent lists its machine again, although its status has not changed.
func TestEntryAfterARestore(t *testing.T) {
	inWorld(t, func(w *world) {
		w.listed()
		if _, err := w.client.Delete(t.Context(), "test/"+t.Name()+"/machines/", clientv3.WithPrefix()); err != nil {
			t.Fatal(err)
		}
		w.now = w.now.Add(presence.ReportPoll)
		w.listed()
	})
}
