package agent

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// TestFaultIsShown: the status must show that the triggers cannot be checked. Otherwise
// the machine would look like one that needs no reboot.
func TestFaultIsShown(t *testing.T) {
	inWorld(t, func(w *world) {
		w.machine.wanted, w.machine.wantErr = nil, errors.New("needrestart is broken")
		w.steps(Idle)
		shown := func() string {
			if err := w.agent.report(t.Context(), w.now); err != nil {
				t.Fatal(err)
			}
			resp, err := w.client.Get(t.Context(), "test/"+t.Name()+"/agents/web/m1")
			if err != nil || len(resp.Kvs) != 1 {
				t.Fatalf("the stored status is %v, %v", resp, err)
			}
			s, err := slots.DecodeStatus(resp.Kvs[0])
			if err != nil {
				t.Fatal(err)
			}
			return strings.Join(s.Blocked, "; ")
		}
		if _, err := w.agent.Step(t.Context(), w.now); err == nil {
			t.Fatal("Step returned no error, although the triggers cannot be checked")
		}
		if got := shown(); !strings.Contains(got, "retried: needrestart is broken") {
			t.Errorf("the status shows %q, want the trigger's error", got)
		}
		w.machine.wantErr = nil
		w.steps(Idle)
		if got := shown(); got != "" {
			t.Errorf("the status still shows %q after the fault", got)
		}
		w.machine.wantErr = errors.New("needrestart is broken again")
		if _, err := w.agent.Step(t.Context(), w.now); err == nil || w.values(w.agent.Metrics.wanted) != nil {
			t.Errorf("the metric says whether a reboot is wanted, although the step returned %v", err)
		}
	})
}

// TestFaultIsLoggedOnce: a fault that lasts for hours must not fill the journal.
func TestFaultIsLoggedOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		var out bytes.Buffer
		w.agent.Log = slog.New(slog.NewTextHandler(&out, nil))
		w.machine.wanted = nil
		asked, ctx := 0, t.Context()
		ctx, cancel := context.WithCancel(ctx)
		w.machine.onWanted = func() {
			switch asked++; asked {
			case 1, 2:
				w.machine.wantErr = errors.New("broken in one way")
			case 3:
				w.machine.wantErr = errors.New("broken in another way")
			default:
				cancel()
			}
		}
		w.agent.Run(ctx)
		if n := strings.Count(out.String(), "step failed, retrying"); n != 2 {
			t.Errorf("%d messages about two faults, want 2: %s", n, &out)
		}
	})
}

// TestFailedMachineIsLoggedOnce: the time since the boot is no news.
func TestFailedMachineIsLoggedOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		w.leadTo(Failed)
		var out bytes.Buffer
		w.agent.Log = slog.New(slog.NewTextHandler(&out, nil))
		w.runFor(time.Minute, 10*time.Second, nil)
		if n := strings.Count(out.String(), "nginx is not running"); n != 1 {
			t.Errorf("%d messages about one failure, want 1: %s", n, &out)
		}
	})
}

// TestBrokenTriggerIsLogged: one trigger is broken while another requests the reboot.
func TestBrokenTriggerIsLogged(t *testing.T) {
	inWorld(t, func(w *world) {
		var out bytes.Buffer
		w.agent.Log = slog.New(slog.NewTextHandler(&out, nil))
		w.machine.wantErr = errors.New("needrestart is broken")
		w.steps(Idle, Queued, Holding, Draining)
		if n := strings.Count(out.String(), "needrestart is broken"); n != 1 {
			t.Errorf("%d messages about the broken trigger, want 1: %s", n, &out)
		}
	})
}

// TestPartOfTheRequestRemains: the boot removes the file in /run, but the command still
// requests the reboot.
func TestPartOfTheRequestRemains(t *testing.T) {
	inWorld(t, func(w *world) {
		file, command := []string{"file: linux; libc"}, []string{"command: it exited with 0"}
		w.machine.wanted = append(file, command...)
		w.steps(Idle, Queued, Holding, Draining, Rebooting, Rebooting, Gone)
		w.boot()
		w.machine.wanted, w.machine.wantErr = command, errors.New("the file cannot be read")
		w.steps(Verifying, Idle, Blocked)
		w.why("has already rebooted for this")
		w.machine.wanted, w.machine.wantErr = file, errors.New("the command does not end")
		w.steps(Blocked)
		w.machine.wanted, w.machine.wantErr = command, nil
		w.steps(Blocked) // the file is gone
		w.machine.wanted = file
		w.steps(Queued)
	})
}

// TestWarningAfterASlowCheck: users get their full grace period after the check of the
// blockers, however long that takes.
func TestWarningAfterASlowCheck(t *testing.T) {
	inWorld(t, func(w *world) {
		w.users = config.Users{Block: true, Grace: time.Minute}
		w.restart()
		w.machine.sessions = []bus.Session{{ID: "1", User: "ann", Class: "user"}}
		w.steps(Idle, Queued, Holding)
		const long = time.Second
		w.machine.onWanted = func() { time.Sleep(long) } // simulates a slow blocker
		w.steps(Holding)
		if !w.agent.why.Has(reason.LoggedIn) {
			t.Fatal("the agent did not warn the user")
		}
		if left := w.agent.why[0].Until.Sub(w.now); left < time.Minute+long {
			t.Errorf("the reboot is %v after the start of a check that took %v; users need a minute more", left, long)
		}
	})
}

// TestLongestAllowsEachStep: every call in a step may take its full timeout, and the
// watchdog must allow for that.
func TestLongestAllowsEachStep(t *testing.T) {
	a := New(Config{Metrics: NewMetrics(prometheus.NewRegistry(), nil)})
	a.Settings = &config.Config{Hooks: config.Hooks{After: [][]string{{"undrain"}}, Timeout: time.Hour}}
	for state, want := range map[State]time.Duration{
		Holding:   2*setup.CheckTimeout + 4*setup.StoreTimeout, // the check, the users; phase, member, lease and status
		Queued:    2*setup.CheckTimeout + 8*setup.StoreTimeout, // the check, the member; find, lease, enter, acquire, leave or count, member, lease and status
		Rebooting: max(2*setup.CheckTimeout, setup.StoreTimeout+time.Hour) + 3*setup.StoreTimeout,
		Verifying: setup.CheckTimeout + time.Hour + 5*setup.StoreTimeout,
		GivingUp:  setup.CheckTimeout + time.Hour + 5*setup.StoreTimeout,
	} {
		if a.state = state; a.stepTimeout() < want {
			t.Errorf("%s may take %v, but stepTimeout returns %v", state, want, a.stepTimeout())
		}
	}
}

// TestRequestRemainsWithoutRecord: a machine that boots the old kernel again must not
// reboot forever, even without a slot or if its slot was released while it was down.
func TestRequestRemainsWithoutRecord(t *testing.T) {
	t.Run("no slot", func(t *testing.T) {
		inWorld(t, func(w *world) {
			w.group, w.state = nil, t.TempDir()
			w.restart()
			w.steps(Verifying, Idle, Holding, Draining, Rebooting, Rebooting, Gone)
			w.boot()
			w.machine.wanted = []string{"a new kernel"}
			w.steps(Verifying, Idle, Blocked)
			w.why("has already rebooted for this")
			w.restart() // an operator restarts the agent
			w.steps(Verifying, Idle, Holding)
		})
	})
	t.Run("slot released", func(t *testing.T) {
		inWorld(t, func(w *world) {
			w.state = t.TempDir()
			w.restart()
			w.steps(Idle, Queued, Holding)
			w.machine.wanted = []string{"a newer kernel"} // than the record says
			w.steps(Draining, Rebooting, Rebooting, Gone)
			slot, err := w.group.Find(t.Context(), "m1")
			if err != nil {
				t.Fatal(err)
			}
			w.release(slot)
			w.boot()
			w.machine.wanted = []string{"a newer kernel"}
			w.steps(Verifying, Idle, Blocked)
			w.why("has already rebooted for this")
		})
	})
	t.Run("no reboot", func(t *testing.T) {
		inWorld(t, func(w *world) {
			w.state = t.TempDir()
			w.machine.refuse = errRefused
			w.restart()
			w.steps(Idle, Queued, Holding, Draining, Rebooting, Rebooting, GivingUp, BackingOff)
			w.restart()
			w.steps(Idle, Queued)
		})
	})
}

// TestKeepsTheSlotDuringAShutdown: an operator shuts the machine down while the agent
// gives up.
func TestKeepsTheSlotDuringAShutdown(t *testing.T) {
	inWorld(t, func(w *world) {
		w.leadTo(GivingUp)
		w.machine.down = true
		if _, err := w.agent.Step(t.Context(), w.now); err == nil || !strings.Contains(err.Error(), "in progress") {
			t.Errorf("the step returned %v, want an error about the shutdown in progress", err)
		}
		w.phases(slots.Rebooting)
		if !w.machine.isDrained() {
			t.Error("a machine that goes down was given work again")
		}
		w.machine.down = false
		w.steps(BackingOff)
		w.phases()
	})
}
