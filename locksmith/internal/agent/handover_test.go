//go:build linux

package agent

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent/trigger"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/standby/standbytest"
	"github.com/coordd/coordd/locksmith/rollout"
)

// leader is a world whose machine leads a service, and wants a reboot.
type leader struct {
	*world
	dir       standby.Dir
	candidate *standbytest.Candidate
}

func newLeader(t *testing.T) *leader {
	w := &leader{world: newWorld(t), dir: standbytest.NewDir(t)}
	w.candidate = w.lead("scheduler.service")
	w.candidates = handover.In(w.dir)
	w.restart()
	return w
}

func (w *leader) lead(unit string) *standbytest.Candidate {
	return standbytest.Start(w.T, w.dir, unit, standby.Status{Name: strings.TrimSuffix(unit, ".service"), State: standby.Leading})
}

func (w *leader) isWithdrawn(want bool) {
	w.Helper()
	if s := w.candidate.Get(); s.IsWithdrawn() != want {
		w.Fatalf("in state %s, the candidate has %+v", w.agent.state, s)
	}
}

// hasNotFailed checks that the machine has no slot, and that the circuit breaker has counted nothing.
func (w *leader) hasNotFailed() {
	w.Helper()
	w.neverRebooted()
	w.phases()
	if terms, err := w.group.Terms(w.Context()); err != nil || terms.Standing.Failures != 0 {
		w.Errorf("the group has %+v, %v; want no failure", terms.Standing, err)
	}
}

func refuse(s *standbytest.State) { s.Refusal = "the other was quicker" }

func TestHandoverComesAfterUsersAndBeforeHooks(t *testing.T) {
	w := newLeader(t)
	w.users, w.machine.sessions = config.Users{Block: true, Grace: time.Hour}, []bus.Session{{ID: "1", User: "ann"}}
	w.restart()
	w.steps(Idle, Queued, Holding, Holding)
	w.isWithdrawn(false)
	w.now = w.now.Add(2 * time.Hour)
	w.machine.did = func(string) { w.isWithdrawn(true) }
	w.steps(Draining, Rebooting, Rebooting, Gone)
}

func TestNeededMachineWaitsWithoutSlot(t *testing.T) {
	w := newLeader(t)
	w.candidate.Set(func(s *standbytest.State) { s.Needed = "nobody stands by" })
	w.steps(Idle, Blocked)
	if got := w.values(w.agent.Metrics.blocked.WithLabelValues("standby"))[0]; got != 1 {
		t.Errorf("the metric of the alert RebootBlockedByService is %v, want 1", got)
	}
	if why := w.agent.status().Reasons; !why.Has(reason.Standby) || why[0].Subject != "scheduler.service" {
		t.Errorf("the status has the reasons %+v", why)
	}
	w.hasNotFailed()
}

func TestSecondServiceRefuses(t *testing.T) {
	for name, change := range map[string]func(*standbytest.State){
		"the other is quicker": refuse,
		"no answer":            func(s *standbytest.State) { s.Err = errors.New("the store is down") },
	} {
		t.Run(name, func(t *testing.T) {
			w := newLeader(t)
			w.lead("worker.service").Set(change)
			w.steps(Idle, Queued, Holding, Draining, GivingUp, BackingOff)
			w.why("worker.service")
			w.isWithdrawn(false)
			w.hasNotFailed()
			if len(w.machine.calls) > 0 {
				t.Errorf("the agent has called %q, want no hooks", w.machine.calls)
			}
		})
	}
}

func TestFailureOnASuccessorFailsTheUpdate(t *testing.T) {
	w := newLeader(t)
	w.follows()
	w.allowUpdates()
	w.candidate.Set(func(s *standbytest.State) { s.Refusal, s.HasFailedElsewhere = "it has failed on b", true })
	r := w.startRollout(rollout.Request{Update: true})
	w.settle()
	if !w.reported(r, rollout.Failed, "it has failed on b").HoldsBack {
		t.Error("the other machines of the stage go on")
	}
	w.hasNotFailed()

	w.candidate.Set(func(s *standbytest.State) { s.Refusal = "" })
	w.now = w.now.Add(2 * time.Hour)
	w.settle()
	if len(w.machine.calls) > 0 {
		t.Errorf("the agent has called %q without a retry", w.machine.calls)
	}
	w.retry(r)
	w.runs(r, 1)
	w.endUpdate("", "scheduler 3")
	if got := w.reported(r, rollout.Done, "").Update.Packages; got == nil || got.String() != "scheduler 3" {
		t.Errorf("the retry reports the packages %v", got)
	}
}

func TestRefusalsAfterTheDrainAreNoFailure(t *testing.T) {
	w := newLeader(t)
	w.steps(Idle)
	for range trigger.MaxUndoneDrains + 1 {
		w.steps(Queued, Holding, Draining, Rebooting)
		w.candidate.Set(refuse)
		w.steps(GivingUp, BackingOff)
		w.isWithdrawn(false)
		w.hasNotFailed()
		w.candidate.Set(func(s *standbytest.State) { s.Refusal = "" })
		w.now = w.now.Add(time.Hour)
		w.steps(Idle)
	}
}

func TestCandidacyResumesAfterTheUndrain(t *testing.T) {
	w := newLeader(t)
	w.machine.before, w.machine.after = errors.New("exit status 1"), errors.New("exit status 1")
	w.steps(Idle, Queued, Holding, Draining, GivingUp)
	if _, err := w.agent.Step(t.Context(), w.now); err == nil {
		t.Fatal("the undrain has not failed")
	}
	w.isWithdrawn(true)
	w.machine.after = nil
	w.steps(BackingOff)
	w.isWithdrawn(false)
}

func TestHandoverIsRenewed(t *testing.T) {
	restartCandidate := func(w *leader) {
		w.candidate.Stop()
		w.candidate = w.lead("scheduler.service")
	}
	t.Run("the candidate restarts after the last check", func(t *testing.T) {
		w := newLeader(t)
		w.steps(Idle, Queued, Holding, Draining, Rebooting, Rebooting)
		restartCandidate(w)
		w.steps(Gone)
		w.isWithdrawn(true)
	})
	t.Run("both restart", func(t *testing.T) {
		w := newLeader(t)
		w.steps(Idle, Queued, Holding, Draining, Rebooting)
		restartCandidate(w)
		w.restart()
		w.steps(Rebooting, Rebooting, Gone)
		w.isWithdrawn(true)
	})
}

func TestSoleCandidateRebootsWithOneWarning(t *testing.T) {
	w := newLeader(t)
	w.candidate.Set(func(s *standbytest.State) { s.IsSole = true })
	var log strings.Builder
	w.agent.Log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	w.steps(Idle, Queued, Holding, Draining, Rebooting, Rebooting, Gone)
	if strings.Count(log.String(), "scheduler.service has no other candidate") != 1 || !slices.Contains(w.machine.calls, "reboot") {
		t.Errorf("the agent has called %q, and logged:\n%s", w.machine.calls, &log)
	}
}

func TestNoJobRunsOnAMachineWithASlot(t *testing.T) {
	w := newWorld(t)
	dir := standby.Dir(filepath.Join(t.TempDir(), "lock-leader"))
	must.Succeed(os.MkdirAll(dir.Of("report"), 0o700))
	must.Succeed(os.Mkdir(dir.Of("../locksmith"), 0o700))
	w.candidates = handover.In(dir)
	w.restart()
	steps := func(postpones bool, states ...State) {
		t.Helper()
		for _, state := range states {
			w.steps(state)
			if got := dir.IsGoingDown(time.Now()); got != postpones {
				t.Errorf("in state %s, jobs are postponed: %t", state, got)
			}
		}
	}
	steps(false, Idle, Queued)
	steps(true, Holding)
	for _, file := range []string{standby.JobFile, standby.TokenFile} { // the job has begun during the grant
		must.Succeed(os.WriteFile(filepath.Join(dir.Of("report"), file), nil, 0o600))
	}
	steps(false, GivingUp, Idle, Closed)
	must.Succeed(os.RemoveAll(dir.Of("report")))
	steps(false, Queued)
	steps(true, Holding, Draining, Rebooting, Rebooting, Gone)
	if dir.IsGoingDown(time.Now().Add(2 * time.Hour)) {
		t.Error("an agent that has ended postpones jobs for ever")
	}
}
