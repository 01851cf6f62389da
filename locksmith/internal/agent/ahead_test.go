package agent

import (
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

const awaitsCanary = "no canary has run site 3 yet"

// recordsLate runs a test with a canary that is done with site 2, and a later machine that has yet to record from a mirror with site 3.
func recordsLate(t *testing.T, test func(canary, w *world, r *rollout.Rollout)) {
	withRepository(t, func(canary *world, _ *repository) {
		w := canary.laterStage()
		w.manager().repository = &repository{version: 3}
		r := canary.startPrepared()
		canary.installs(r, "site 2")
		canary.machine.calls = nil
		test(canary, w, r)
	})
}

// isAhead runs a test in which the later machine waits for the canary.
func isAhead(t *testing.T, test func(canary, w *world, r *rollout.Rollout)) {
	recordsLate(t, func(canary, w *world, r *rollout.Rollout) {
		w.prepareAfter(0)
		w.why(awaitsCanary)
		w.untouched()
		test(canary, w, r)
	})
}

// repeats lets the canary's mirror catch up, after which the canary must be updating again.
func (w *world) repeats(r *rollout.Rollout) {
	w.Helper()
	w.manager().repository.version = 3
	w.prepareAfter(10 * time.Minute)
	w.reported(r, rollout.Updating, "")
}

func TestCanaryUpdatesAgainForANewerVersion(t *testing.T) {
	isAhead(t, func(canary, w *world, r *rollout.Rollout) {
		w.setPolicy(func(p *slots.Policy) { p.SoakSeconds = 600 })
		canary.repeats(r)
		w.prepareAfter(10 * time.Minute)
		w.reported(r, rollout.Waiting, "stage 0 comes first")

		canary.restart()
		canary.installs(r, "site 3")
		w.prepareAfter(time.Minute)
		w.why("for the soak")
		if untried := w.reported(r, rollout.Waiting, "").Preparation.Untried; untried.Count != 0 {
			t.Errorf("%s counts as untried, but the canary runs it", untried)
		}
		w.prepareAfter(10 * time.Minute)
		w.installs(r, "site 3")
		canary.called("before", "update", undrained)
	})
}

func TestBadNewerVersionStopsAtTheCanary(t *testing.T) {
	isAhead(t, func(canary, w *world, r *rollout.Rollout) {
		canary.repeats(r)
		canary.endUpdate("site 3 is bad")
		w.prepareAfter(time.Hour)
		w.called()

		canary.manager().repository.version, w.manager().repository.version = 4, 4
		canary.retry(r)
		canary.prepareAfter(0)
		canary.installs(r, "site 4")
		w.prepareAfter(time.Hour)
		w.installs(r, "site 4")
	})
}

func TestCanaryThatCannotGetTheVersionStaysDone(t *testing.T) {
	for name, mirror := range map[string]repository{"lags": {version: 2}, "is down": {isDown: true}} {
		t.Run(name, func(t *testing.T) {
			isAhead(t, func(canary, w *world, r *rollout.Rollout) {
				*canary.manager().repository = mirror
				for range 3 {
					canary.prepareAfter(10 * time.Minute)
					canary.restart()
					w.restart()
					w.prepareAfter(10 * time.Minute)
				}
				if got := canary.reported(r, rollout.Done, "").Update.Packages.String(); got != "site 2" {
					t.Errorf("the canary reports %q, want site 2", got)
				}
				canary.untouched()
				w.why(awaitsCanary)

				canary.manager().repository.isDown = false
				canary.repeats(r)
			})
		})
	}
}

func TestCanaryUpdatesOnlyOnceForAVersion(t *testing.T) {
	isAhead(t, func(canary, w *world, r *rollout.Rollout) {
		canary.repeats(r)
		canary.machine.update.packages, canary.manager().installed = []string{"site 2"}, 2 // the unit leaves it out
		canary.endUpdate("")
		canary.restart()
		for range 3 {
			canary.prepareAfter(time.Hour)
		}
		canary.called("before", "update", undrained)
		w.prepareAfter(4 * time.Hour)
		w.why(awaitsCanary)
	})
}

func TestCanaryThatWasUpdatedByHandLetsTheMachineGo(t *testing.T) {
	isAhead(t, func(canary, w *world, r *rollout.Rollout) {
		canary.machine.update.packages, canary.manager().installed = []string{"site 3"}, 3
		canary.prepareAfter(time.Minute)
		w.prepareAfter(time.Hour)
		w.installs(r, "site 3")
	})
}

func TestSkipOfTheCanaryLetsTheMachineGo(t *testing.T) {
	isAhead(t, func(canary, w *world, r *rollout.Rollout) {
		canary.manager().repository.version = 3
		canary.machine.blocks = inhibited
		canary.prepareAfter(time.Minute)
		canary.skip(r)
		canary.later(time.Minute)
		w.prepareAfter(time.Hour)
		w.installs(r, "site 3")
	})
}

func TestCanaryDoesNotUpdateAgainAfterTheRollout(t *testing.T) {
	isAhead(t, func(canary, w *world, r *rollout.Rollout) {
		canary.manager().repository.version = 3
		w.skip(r)
		canary.prepareAfter(time.Hour)
		canary.untouched()
	})
}

func TestWhatNeedsNoCanary(t *testing.T) {
	for name, c := range map[string]struct {
		arrange func(w *world)
		want    string
	}{
		"an older version": {func(w *world) { w.manager().repository.version = 1 }, "site 1"},
		"its own unit":     {func(w *world) { w.manager().repository = nil }, ""},
		"another platform": {func(w *world) { w.machine.running.Platform = "debian trixie arm64" }, "site 3"},
	} {
		t.Run(name, func(t *testing.T) {
			recordsLate(t, func(_, w *world, r *rollout.Rollout) {
				c.arrange(w)
				w.restart()
				w.prepareAfter(0)
				w.installs(r, c.want)
			})
		})
	}
}

func TestCanaryWithItsOwnUnitDoesNotUpdateAgain(t *testing.T) {
	inUpdates(t, func(canary *world) {
		w := canary.laterStage()
		w.manager().repository = &repository{version: 3}
		r := canary.updating()
		canary.endUpdate("", "site 2")
		w.prepareAfter(0)
		w.installs(r, "site 3")
	})
}

// The canary could not update again before such a machine is repaired.
func TestRepairDoesNotWaitForTheCanary(t *testing.T) {
	for name, fail := range map[string]func(*world){
		"it has kept its slot": func(w *world) { w.endUpdate("site 2 is bad") },
		"it has relapsed": func(w *world) {
			w.endUpdate("")
			w.machine.sick = "site 2 is bad"
			w.later(time.Minute)
			w.later(2 * w.health.Deadline)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRepository(t, func(canary *world, repo *repository) {
				w := canary.laterStage()
				canary.peer("three", 2).allowUpdates()
				r := canary.startPrepared()
				canary.installs(r, "site 2")
				w.prepareAfter(0)
				fail(w)

				repo.version = 3
				w.retry(r)
				w.prepareAfter(time.Minute)
				w.machine.sick = ""
				w.installs(r, "site 3")
			})
		})
	}
}

func TestCanaryThatWasUpdatedInAnotherRolloutLetsTheMachineGo(t *testing.T) {
	isAhead(t, func(canary, w *world, r *rollout.Rollout) {
		canary.manager().repository.version = 3
		canary.installs(canary.updatesAlone(), "site 3")
		canary.prepareAfter(10 * time.Minute)
		w.prepareAfter(time.Hour)
		w.installs(r, "site 3")
		canary.called("before", "update", undrained)
	})
}

func TestCanaryDoesNotRepeatWhatHasFailedInAnotherRollout(t *testing.T) {
	isAhead(t, func(canary, w *world, r *rollout.Rollout) {
		canary.manager().repository.version = 3
		canary.updatesAlone()
		canary.endUpdate("site 3 is bad")
		for range 3 {
			canary.prepareAfter(10 * time.Minute)
		}
		canary.called("before", "update")
		canary.reported(r, rollout.Done, "")
	})
}

func TestMachineThatIsAheadRecordsAgain(t *testing.T) {
	isAhead(t, func(_, w *world, r *rollout.Rollout) {
		w.manager().repository.version = 4
		w.prepareAfter(10 * time.Minute)
		w.prepareAfter(0)
		w.why("no canary has run site 4 yet")
		w.untouched()

		w.manager().repository.hangs = true
		w.prepareAfter(10 * time.Minute)
		w.why("no canary has run site 4 yet") // it goes on counting as stuck

		*w.manager().repository = repository{version: 2}
		w.prepareAfter(10 * time.Minute)
		w.installs(r, "site 2")
	})
}

func TestMachineKeepsTheVersionThatItsCanaryHasCaughtUpWith(t *testing.T) {
	isAhead(t, func(canary, w *world, r *rollout.Rollout) {
		canary.repeats(r)
		canary.installs(r, "site 3")
		w.manager().repository.version = 4
		w.prepareAfter(time.Hour)
		w.installs(r, "site 3")
	})
}
