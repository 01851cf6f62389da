package agent

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/slots"
)

func (w *world) pause(scope *slots.Scope) {
	w.Helper()
	if err := scope.Pause(w.Context(), slots.Pause{By: "ann", Reason: "a bad kernel", Since: w.now}); err != nil {
		w.Fatal(err)
	}
}

func (w *world) blackout() {
	w.Helper()
	var err error
	if w.agent.Schedule, err = window.New(window.Config{Blackouts: []window.Blackout{{From: "2000-01-01", To: "2100-01-01"}}}, "m1", time.UTC); err != nil {
		w.Fatal(err)
	}
}

// isDrained reports whether programs before a reboot have run, and those after it have not.
func (m *simulated) isDrained() (drained bool) {
	for _, call := range m.calls {
		drained = call == "before" || drained && !strings.HasPrefix(call, "after")
	}
	return drained
}

// TestBrakes applies each brake at each moment from the grant to the request to logind.
func TestBrakes(t *testing.T) {
	brakes := map[string]struct {
		apply  func(w *world)
		next   State
		reason string
	}{
		"a pause of the group":   {func(w *world) { w.pause(&w.group.Scope) }, Idle, "a bad kernel"},
		"a pause of the cluster": {func(w *world) { w.pause(w.group.Fleet) }, Idle, "a bad kernel"},
		"a blackout":             {(*world).blackout, Idle, "the window is closed: blackout until"},
		"a hold":                 {(*world).hold, Idle, "a migration"},
		"shutdown -c":            {func(w *world) { w.machine.placeholder = false }, BackingOff, "shutdown -c"},
	}
	moments := map[string][]State{
		"while users are warned": {Holding},
		"before the drain":       {Holding, Draining},
		"after the drain":        {Holding, Draining, Rebooting},
		"after the last check":   {Holding, Draining, Rebooting, Rebooting},
	}
	for name, brake := range brakes {
		for moment, path := range moments {
			t.Run(name+" "+moment, func(t *testing.T) {
				inWorld(t, func(w *world) {
					w.agent.Settings.Blockers.Users = config.Users{Block: true, Grace: time.Minute}
					w.machine.sessions = append(w.machine.sessions, alice("1"))
					w.steps(Idle, Queued, Holding)
					for _, next := range path {
						w.steps(next)
						w.now = w.now.Add(time.Minute)
					}
					brake.apply(w)
					w.steps(GivingUp, brake.next)
					w.neverRebooted()
					w.phases()
					w.history(slots.Released, brake.reason)
					if calls := w.machine.calls; w.machine.isDrained() || !slices.Contains(calls, "unwarn") || w.machine.placeholder {
						t.Errorf("the attempt was not undone: calls %q, placeholder %t", calls, w.machine.placeholder)
					}
					if drained := slices.Contains(w.machine.calls, "before"); drained != slices.Contains(path, Rebooting) {
						t.Errorf("the calls were %q: the drain must not begin after the brake", w.machine.calls)
					}
				})
			})
		}
	}
}

func TestRebootsAfterResume(t *testing.T) {
	inWorld(t, func(w *world) {
		w.toLastMoment()
		w.pause(&w.group.Scope)
		w.steps(GivingUp, Idle, Queued, Queued)
		if err := w.group.Resume(t.Context(), "ann", w.now); err != nil {
			t.Fatal(err)
		}
		w.steps(Holding, Draining, Rebooting, Rebooting, Gone)
		if w.machine.placeholder {
			t.Error("the placeholder remains, although the machine reboots")
		}
	})
}

// TestRunWakesForAPause: users do not wait for the next poll to learn that the reboot is cancelled.
func TestRunWakesForAPause(t *testing.T) {
	inWorld(t, func(w *world) {
		w.agent.Settings.Poll = time.Hour
		w.agent.Settings.Blockers.Users = config.Users{Block: true, Grace: time.Hour}
		w.machine.sessions = append(w.machine.sessions, alice("1"))
		warned := make(chan string, 10)
		w.machine.did = func(call string) { warned <- call }
		states, end := w.run()
		defer end()
		<-warned
		w.pause(&w.group.Scope)
		w.await(states, GivingUp)
	})
}

// TestCancelledWhileTheAgentRestarts: shutdown -c counts, although the agent that could have seen it has ended.
func TestCancelledWhileTheAgentRestarts(t *testing.T) {
	withState(t, func(w *world) {
		w.toLastMoment()
		w.agent.end()
		w.machine.placeholder = false
		w.restart()
		w.steps(Rebooting)
		w.staysUp(BackingOff, "shutdown -c")
	})
}

// TestCancellationOutlastsTheAgent: a restart does not shorten the back-off, whenever it comes.
func TestCancellationOutlastsTheAgent(t *testing.T) {
	for name, lead := range map[string]func(w *world){
		"during the back-off": func(w *world) { w.steps(GivingUp, BackingOff) },
		"during the undrain": func(w *world) {
			w.steps(GivingUp)
			w.machine.after = errors.New("killed")
			_, _ = w.agent.Step(w.Context(), w.now) // it fails
			w.machine.after = nil
		},
		"after a blackout has ended the attempt": func(w *world) { w.blackout(); w.steps(GivingUp, Idle) },
		"after logind was asked": func(w *world) {
			w.machine.placeholder, w.machine.refuse = true, bus.ErrCancelled
			w.steps(Rebooting, GivingUp, BackingOff)
			w.machine.reboots, w.machine.refuse = 0, nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			withState(t, func(w *world) {
				w.toLastMoment()
				w.machine.placeholder = false
				lead(w)
				w.restart()
				w.runFor(time.Minute, 5*time.Second, nil)
				w.neverRebooted()
				w.why("shutdown -c")
				w.runFor(time.Minute, 5*time.Second, w.boot)
				if w.machine.reboots != 1 {
					t.Errorf("%d reboots after the back-off, want 1", w.machine.reboots)
				}
			})
		})
	}
}

// TestStoppedHolder: until the next agent continues, shutdown -c has something to cancel, and the machine is not absent.
func TestStoppedHolder(t *testing.T) {
	withState(t, func(w *world) {
		w.toLastMoment()
		w.listed()
		w.agent.end()
		if _, alive, err := w.group.StatusOf(t.Context(), "m1"); !alive || err != nil || !w.machine.placeholder {
			t.Errorf("status %t, placeholder %t, want both: %v", alive, w.machine.placeholder, err)
		}
		w.restart()
		w.steps(Rebooting, Rebooting, Gone)
	})
}

// TestBrakesWithoutLogind: a machine without logind reboots. One whose logind stops answering may have been told to stay up.
func TestBrakesWithoutLogind(t *testing.T) {
	inWorld(t, func(w *world) {
		w.machine.logindErr = errors.New("no bus")
		w.goesDown()
		w.boot()
		w.machine.logindErr = nil
		w.steps(Verifying, Idle)
		w.machine.wanted = []string{"a newer kernel"}
		w.steps(Queued, Holding, Draining, Rebooting, Rebooting)
		w.machine.logindErr = errors.New("no bus")
		if _, err := w.agent.Step(t.Context(), w.now); !errors.Is(err, w.machine.logindErr) || w.machine.reboots != 1 {
			t.Errorf("the step returned %v after %d reboots, want logind's error and no second reboot", err, w.machine.reboots)
		}
	})
}

// denying is a store that refuses every transaction.
type denying struct{ clientv3.KV }

func (denying) Txn(context.Context) clientv3.Txn { return deadTxn{err: rpctypes.ErrPermissionDenied} }

// TestBrakeWithoutTheStore: the slot must wait for the store, but the undrain need not.
func TestBrakeWithoutTheStore(t *testing.T) {
	inWorld(t, func(w *world) {
		w.steps(Idle, Queued, Holding, Draining)
		w.machine.did = func(string) { w.client.KV = denying{w.client.KV} }
		for _, want := range []State{Draining, GivingUp, GivingUp} {
			_, _ = w.agent.Step(t.Context(), w.now) // it fails without the store
			if w.agent.State() != want {
				t.Fatalf("the agent is %s, want %s", w.agent.State(), want)
			}
			w.machine.placeholder = false
		}
		if w.machine.isDrained() {
			t.Errorf("the machine is still drained: %q", w.machine.calls)
		}
	})
}

// TestUndrainThatKeepsFailing: the machine does no work and holds a slot, so operators must hear of it.
func TestUndrainThatKeepsFailing(t *testing.T) {
	inWorld(t, func(w *world) {
		w.agent.Settings.Health.Deadline = time.Minute
		w.machine.before, w.machine.after = errors.New("pods are left"), errors.New("uncordon failed")
		w.steps(Idle, Queued, Holding, Draining, GivingUp)
		for _, want := range []string{"", "the drain cannot be undone: uncordon failed"} {
			if _, err := w.agent.Step(t.Context(), w.now); err == nil {
				t.Fatal("the step has succeeded")
			}
			if got := w.phases(slots.Verifying).Holders[0].Failed; got != want {
				t.Errorf("the failure in the record is %q, want %q", got, want)
			}
			w.now = w.now.Add(time.Minute)
		}
		w.machine.after = nil
		w.steps(BackingOff)
		w.phases()
	})
}

// TestBackOffIsShown: the reason of a machine that backs off is not a present one.
func TestBackOffIsShown(t *testing.T) {
	inWorld(t, func(w *world) {
		w.toLastMoment()
		w.machine.blocks = inhibited
		w.steps(GivingUp, BackingOff)
		if why := strings.Join(w.agent.status().Blocked, "; "); !strings.Contains(why, "ended the last attempt; the next is at") {
			t.Errorf("the status says %q", why)
		}
	})
}

// TestGrantIsDatedAfterTheBlockers: with an earlier time, the history would show two holders of one slot.
func TestGrantIsDatedAfterTheBlockers(t *testing.T) {
	inWorld(t, func(w *world) {
		w.steps(Idle, Queued)
		w.machine.onBlocks = func() { time.Sleep(time.Second) }
		w.steps(Holding)
		if granted := w.phases(slots.Held).Holders[0].PhaseSince; !granted.After(w.now) {
			t.Errorf("the slot was granted at %v, when the blockers began", granted)
		}
	})
}
