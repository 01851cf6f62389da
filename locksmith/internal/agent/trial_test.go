package agent

import (
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// onTrial runs a test under each policy, with a machine that has been done for hours. Another of its stage has yet to update.
func onTrial(t *testing.T, test func(w, next *world, r *rollout.Rollout, daemon *systemdtest.Unit)) {
	for name, policy := range map[string]func(*slots.Policy){
		"default":      func(*slots.Policy) {},
		"not counting": func(p *slots.Policy) { p.IgnoreMissing = true },
		"with a soak":  func(p *slots.Policy) { p.SoakSeconds = 600 },
	} {
		t.Run(name, func(t *testing.T) {
			withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
				w.setPolicy(policy)
				next := w.peer("two", 0).allowUpdates()
				next.manager().repository = w.manager().repository
				r := w.startPrepared()
				w.installs(r, "site 2")
				w.later(3 * time.Hour)
				test(w, next, r, daemon)
			})
		})
	}
}

func (w *world) isHealthy() {
	w.Helper()
	if s := w.agent.status(); s.Unhealthy {
		w.Errorf("the machine is not healthy: %s", s.Reasons)
	}
}

func TestDaemonThatDiesAfterTheReleaseStopsTheRollout(t *testing.T) {
	onTrial(t, func(w, next *world, r *rollout.Rollout, daemon *systemdtest.Unit) {
		w.restart()
		daemon.Fail()
		w.later(time.Minute)
		w.restart()
		daemon.Stop() // as systemctl reset-failed does
		w.failsInTime(r, webHasFailed)
		next.prepareAfter(6 * time.Hour)
		next.reported(r, rollout.Waiting, "has relapsed")
		next.untouched()

		daemon.Run(w.now)
		w.later(time.Minute)
		w.reported(r, rollout.Done, "")
		next.prepareAfter(time.Minute)
		next.installs(r, "site 2")
	})
}

func TestRetryJudgesADaemonThatHasDiedAfterTheRelease(t *testing.T) {
	onTrial(t, func(w, _ *world, r *rollout.Rollout, daemon *systemdtest.Unit) {
		daemon.Break()
		w.failsInTime(r, webHasFailed)
		w.retry(r)
		w.prepareAfter(time.Minute)
		w.reported(r, rollout.Updating, "")
		w.endUpdate("")
		w.failsInTime(r, webHasFailed)
	})
}

func TestSecondCrashAfterTheReleaseCountsForLong(t *testing.T) {
	onTrial(t, func(w, _ *world, r *rollout.Rollout, daemon *systemdtest.Unit) {
		for _, want := range []rollout.State{rollout.Done, rollout.Checking} {
			daemon.Restart(systemdtest.Signal, w.now.Add(time.Second))
			w.later(time.Minute)
			w.reported(r, rollout.Checking, webHasFailed)
			w.later(5 * time.Minute)
			w.reported(r, want, map[rollout.State]string{rollout.Checking: webHasFailed}[want])
		}
	})
}

func TestDaemonMayBeStoppedWhileTheRolloutGoesOn(t *testing.T) {
	for name, stop := range map[string]func(*systemdtest.Unit){
		"stopped":          (*systemdtest.Unit).Stop,
		"the stop failed":  (*systemdtest.Unit).FailStop,
		"told to exit":     func(daemon *systemdtest.Unit) { daemon.Exit(0) },
		"disabled, and up": func(daemon *systemdtest.Unit) { daemon.WantedBy = nil },
	} {
		t.Run(name, func(t *testing.T) {
			onTrial(t, func(w, _ *world, r *rollout.Rollout, daemon *systemdtest.Unit) {
				stop(daemon)
				w.later(time.Hour)
				w.reported(r, rollout.Done, "")
				w.isHealthy()

				daemon.Enable().Run(w.now)
				w.later(time.Hour)
				daemon.Fail()
				w.later(time.Minute)
				w.reported(r, rollout.Checking, webHasFailed)
			})
		})
	}
}

func TestTrialEndsWithTheRollout(t *testing.T) {
	for name, end := range map[string]func(w, next *world, r *rollout.Rollout){
		"done": func(_, next *world, r *rollout.Rollout) {
			next.prepareAfter(3 * time.Hour)
			next.installs(r, "site 2")
		},
		"canceled": func(w, _ *world, r *rollout.Rollout) { w.cancel(r) },
		"expired":  func(w, _ *world, r *rollout.Rollout) { w.now = r.Expires },
	} {
		t.Run(name, func(t *testing.T) {
			onTrial(t, func(w, next *world, r *rollout.Rollout, daemon *systemdtest.Unit) {
				end(w, next, r)
				daemon.Fail()
				w.later(10 * time.Second) // sooner than the machine would ask by itself
				w.isHealthy()
				w.reported(r, rollout.Done, "")
			})
		})
	}
}

func TestDaemonThatDiesBeforeAPostponedRebootStopsTheRollout(t *testing.T) {
	withDaemon(t, func(w *world, daemon *systemdtest.Unit) {
		w.setPolicy(func(p *slots.Policy) { p.IgnoreMissing = true })
		next := w.peer("two", 0).allowUpdates()
		r := w.startPrepared()
		w.machine.wanted, w.machine.blocks = []string{"kernel"}, reason.List{note("a backup runs")}
		w.endUpdate("")
		w.later(time.Hour)
		w.phases()

		daemon.Fail()
		w.later(time.Minute)
		next.prepareAfter(time.Hour)
		next.reported(r, rollout.Waiting, "has relapsed")

		daemon.Run(w.now)
		w.later(time.Minute)
		next.prepareAfter(time.Minute)
		next.reported(r, rollout.Updating, "")
	})
}

func TestOperatorEndsARelapseAfterTheSoak(t *testing.T) {
	for name, end := range map[string]func(*world, *rollout.Rollout){
		"cancel": (*world).cancel,
		"cancel after the expiry": func(w *world, r *rollout.Rollout) {
			w.now = r.Expires
			w.later(time.Hour)
			w.reported(r, rollout.Failed, webHasFailed)
			w.cancel(r)
		},
		"skip": (*world).skip,
	} {
		t.Run(name, func(t *testing.T) {
			onTrial(t, func(w, _ *world, r *rollout.Rollout, daemon *systemdtest.Unit) {
				daemon.Fail()
				w.failsInTime(r, webHasFailed)
				end(w, r)
				for range 3 {
					w.later(time.Minute)
					w.isHealthy()
				}
			})
		})
	}
}

// updatesAlone runs another rollout, which has only the first machine.
func (w *world) updatesAlone() *rollout.Rollout {
	w.Helper()
	r := w.startRollout(rollout.Request{Update: true, Names: []string{"one"}})
	w.prepareAfter(0)
	return r
}

func TestTrialOutlastsALaterRollout(t *testing.T) {
	onTrial(t, func(w, next *world, r *rollout.Rollout, daemon *systemdtest.Unit) {
		later := w.updatesAlone()
		w.reported(later, rollout.Done, "nothing to install")
		w.later(time.Hour)

		daemon.Fail()
		w.later(time.Minute)
		w.restart()
		daemon.Stop()
		w.failsInTime(r, webHasFailed)
		w.reported(later, rollout.Done, "")
		next.prepareAfter(6 * time.Hour)
		next.reported(r, rollout.Waiting, "has relapsed")

		daemon.Run(w.now)
		w.later(time.Minute)
		w.reported(r, rollout.Done, "")
		next.prepareAfter(time.Minute)
		next.installs(r, "site 2")
	})
}

// failsInTwoRollouts runs a test with a machine whose daemon has died while two rollouts were open in which it was done.
func failsInTwoRollouts(t *testing.T, test func(w *world, first, second *rollout.Rollout, daemon *systemdtest.Unit)) {
	onTrial(t, func(w, _ *world, first *rollout.Rollout, daemon *systemdtest.Unit) {
		w.peer("three", 0).allowUpdates()
		second := w.startRollout(rollout.Request{Update: true, Names: []string{"one", "three"}})
		w.prepareAfter(0)
		w.later(time.Hour)

		daemon.Fail()
		w.failsInTime(first, webHasFailed)
		w.reported(second, rollout.Failed, webHasFailed)
		test(w, first, second, daemon)
	})
}

func TestRelapseHoldsBackEveryOpenRollout(t *testing.T) {
	failsInTwoRollouts(t, func(w *world, first, second *rollout.Rollout, daemon *systemdtest.Unit) {
		w.cancel(second)
		daemon.Stop()
		w.later(time.Hour)
		w.reported(first, rollout.Failed, webHasFailed)

		daemon.Run(w.now)
		w.later(time.Minute)
		w.reported(first, rollout.Done, "")
	})
}

// The other machines of the first rollout would still install the bad version.
func TestFixInAnotherRolloutDoesNotEndARelapse(t *testing.T) {
	failsInTwoRollouts(t, func(w *world, first, second *rollout.Rollout, _ *systemdtest.Unit) {
		w.manager().repository.version = 3
		w.retry(second)
		w.prepareAfter(time.Minute)
		w.installs(second, "site 3")
		w.later(time.Hour)
		w.isHealthy()
		w.reported(first, rollout.Failed, webHasFailed)

		w.retry(first)
		w.prepareAfter(time.Minute)
		w.reported(first, rollout.Done, "")
	})
}
