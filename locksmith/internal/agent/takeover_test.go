//go:build linux

package agent

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/standby/standbytest"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

const scheduler = "scheduler.service"

// withElectedService runs a test with a canary that stands by for a service, and has an update to install.
func withElectedService(t *testing.T, test func(w *leader)) {
	t.Parallel()
	w := &leader{world: newWorld(t), dir: standbytest.NewDir(t)}
	w.candidate = standbytest.Start(t, w.dir, scheduler, standby.Status{Name: "scheduler", State: standby.Ready})
	w.candidates = handover.In(w.dir)
	w.follows()
	w.allowUpdates()
	w.manager().repository = &repository{version: 2}
	w.becomeCanary()
	test(w)
}

func (w *leader) become(status standby.Status) {
	w.candidate.Set(func(s *standbytest.State) {
		status.Name = s.Name
		s.Status = status
	})
}

func (w *leader) tookOver(times int) {
	w.Helper()
	if got := w.candidate.Get().TakeOvers; got != times {
		w.Fatalf("the canary has asked %d times for the service, want %d", got, times)
	}
}

func TestCanaryTakesOverOnceAfterItsRebootAndHooks(t *testing.T) {
	withElectedService(t, func(w *leader) {
		w.machine.did = func(string) { w.tookOver(0) }
		r := w.startPrepared()
		w.machine.wanted = []string{"kernel"}
		w.endUpdate("")
		w.boot()
		for w.candidate.Get().TakeOvers == 0 && w.step() == 0 {
		}
		w.reported(r, rollout.Checking, "")

		w.machine.did = nil
		w.become(standby.Status{State: standby.Ready}) // an operator moves it away
		w.restart()
		w.later(time.Minute)
		if u := w.reported(r, rollout.Done, "").Update; u.OnStandby.Count > 0 || len(u.Warnings) > 0 {
			t.Errorf("the canary reports %+v", u)
		}
		w.tookOver(1)
	})
}

func TestCanaryWithoutASoakMovesNothing(t *testing.T) {
	withElectedService(t, func(w *leader) {
		w.setPolicy(func(p *slots.Policy) { p.SoakSeconds = 0 })
		r := w.startPrepared()
		w.installs(r, "site 2")
		w.tookOver(0)
		if got := w.reported(r, rollout.Done, "").Update.OnStandby.String(); got != "scheduler" {
			t.Errorf("the canary reports %q as not tried", got)
		}
	})
}

func TestCanaryLeavesTheServiceToAnUpdatedCanary(t *testing.T) {
	for name, isUpdated := range map[string]bool{"updated": true, "not updated": false} {
		t.Run(name, func(t *testing.T) {
			withElectedService(t, func(w *leader) {
				first := w.peer("first", 0).allowUpdates()
				r := w.startRollout(rollout.Request{Update: true})
				moves := 1
				if isUpdated {
					first.runs(r, 1)
					first.endUpdate("")
					moves = 0
				}

				w.become(standby.Status{State: standby.Ready, LeaderID: "first", LeaderHost: "first"})
				w.prepareAfter(time.Minute)
				w.installs(r, "site 2")
				w.tookOver(moves)
			})
		})
	}
}

func TestLaterStageNamesAServiceThatNoCanaryRuns(t *testing.T) {
	for leaderID, warnings := range map[string]int{"first": 0, "two": 1} {
		t.Run(leaderID, func(t *testing.T) {
			withElectedService(t, func(w *leader) {
				w.setPolicy(func(p *slots.Policy) { p.SoakSeconds = 0 })
				w.stage = 1
				w.allowUpdates()
				first := w.peer("first", 0).allowUpdates()
				r := first.updating()
				first.endUpdate("")

				w.become(standby.Status{State: standby.Ready, LeaderID: leaderID, LeaderHost: leaderID})
				w.prepareAfter(time.Minute)
				w.installs(r, "site 2")
				w.tookOver(0)
				if got := w.reported(r, rollout.Done, "").Update.Warnings; len(got) != warnings {
					t.Errorf("the warnings are %q", got)
				}
			})
		})
	}
}

func TestRefusedMoveIsAWarningAndTheNextRolloutRepeatsIt(t *testing.T) {
	withElectedService(t, func(w *leader) {
		w.candidate.Set(func(s *standbytest.State) { s.TakeOverErr = errors.New("b keeps the service") })
		r := w.startPrepared()
		w.installs(r, "site 2")
		if got := w.reported(r, rollout.Done, "").Update.Warnings; len(got) != 1 || !strings.Contains(got[0], "b keeps the service") {
			t.Errorf("the warnings are %q", got)
		}

		w.candidate.Set(func(s *standbytest.State) { s.TakeOverErr = nil })
		w.cancel(r)
		r = w.startPrepared()
		w.installs(r, "")
		w.tookOver(2)

		w.cancel(r)
		w.reported(w.startPrepared(), rollout.Done, "nothing to install")
	})
}

func TestPausedRolloutMovesNoService(t *testing.T) {
	withElectedService(t, func(w *leader) {
		r := w.startPrepared()
		_, err := w.rollouts.Pause(t.Context(), r.ID, rollout.Decision{At: w.now})
		testenv.Must(t, err)
		w.endUpdate("")
		w.reported(r, rollout.Checking, "paused")
		w.tookOver(0)

		_, err = w.rollouts.Resume(t.Context(), r.ID, w.now)
		testenv.Must(t, err)
		w.settle()
		w.reported(r, rollout.Done, "")
		w.tookOver(1)
	})
}

func TestFailoverFromACanaryEndsItsSoak(t *testing.T) {
	withElectedService(t, func(w *leader) {
		r := w.startPrepared()
		w.installs(r, "site 2")
		w.later(time.Minute)
		w.become(standby.Status{State: standby.Ready, FailedAt: w.now})
		w.failsInTime(r, "scheduler has failed here")

		// New packages do not acquit the service while it runs elsewhere.
		w.candidate.Set(func(s *standbytest.State) { s.TakeOverErr, s.FailedAt = errors.New("refused"), time.Time{} })
		w.retry(r)
		w.prepareAfter(0)
		w.endUpdate("", "unrelated 1")
		w.restart()
		w.failsInTime(r, "service move scheduler")

		w.candidate.Set(func(s *standbytest.State) { s.TakeOverErr = nil })
		w.retry(r)
		w.prepareAfter(0)
		w.endUpdate("", "scheduler 3")
		w.later(time.Minute)
		w.later(time.Hour)
		w.reported(r, rollout.Done, "")

		// After a whole soak, a refused move is only a warning again.
		w.cancel(r)
		w.become(standby.Status{State: standby.Ready})
		w.candidate.Set(func(s *standbytest.State) { s.TakeOverErr = errors.New("refused") })
		w.manager().repository.version = 3
		r = w.startPrepared()
		w.installs(r, "site 3")
		w.later(time.Minute)
		w.reported(r, rollout.Done, "")
	})
}

func TestCanaryHandsBackAServiceWhosePartFails(t *testing.T) {
	withElectedService(t, func(w *leader) {
		testenv.Must(t, w.dir.WriteParts(scheduler, []string{"mailer@1.service", "worker.service"}))
		r := w.startPrepared()
		w.installs(r, "site 2")

		w.become(standby.Status{State: standby.Leading, Usual: "mailer@"})
		w.systemd().Add("mailer@1.service").Fail()
		w.later(time.Minute)
		w.reported(r, rollout.Done, "")

		w.candidate.Set(func(s *standbytest.State) { s.Purpose = "" })
		w.systemd().Add("worker.service").Fail()
		w.failsInTime(r, "worker.service has failed")
		w.later(time.Minute)
		if s := w.candidate.Get(); s.Purpose != standby.ForReboot || s.IsWithdrawn() {
			t.Errorf("the canary has not handed over and returned: %+v", s)
		}
	})
}
