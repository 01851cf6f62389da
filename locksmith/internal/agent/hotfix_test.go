package agent

import (
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/rollout"
)

const untilSaturday = 72 * time.Hour

func (w *world) scheduleUpdate() *rollout.Rollout {
	w.Helper()
	return w.startRollout(rollout.Request{Update: true, NotBefore: w.now.Add(untilSaturday)})
}

func TestHotfixDoesNotWaitForAScheduledUpdate(t *testing.T) {
	withRepository(t, func(w *world, repo *repository) {
		saturday := w.scheduleUpdate()
		w.prepareAfter(0)
		hotfix := w.startPrepared()
		w.machine.wanted = []string{"libc"}
		w.restart()
		w.endUpdate("")
		w.rebooted(1)
		w.machine.wanted = nil
		w.boot()
		w.prepareAfter(time.Minute)
		w.reported(hotfix, rollout.Done, "")

		repo.version = 3
		w.prepareAfter(untilSaturday)
		w.installs(saturday, "site 3")
	})
}

func TestPauseOfAScheduledUpdateHoldsAHotfix(t *testing.T) {
	withRepository(t, func(w *world, _ *repository) {
		_, err := w.rollouts.Pause(t.Context(), w.scheduleUpdate().ID, rollout.Decision{At: w.now})
		testenv.Must(w, err)
		w.startPrepared()
		w.untouched()
		w.why("is paused")
	})
}

// TestOnlyAHotfixPassesAPostponedCanary: the sentinel file of the canary waits for Saturday, and so does that of a later stage.
func TestOnlyAHotfixPassesAPostponedCanary(t *testing.T) {
	withRepository(t, func(canary *world, _ *repository) {
		w := canary.laterStage()
		canary.scheduleUpdate()
		canary.machine.wanted = []string{"libc"}
		canary.rebooted(0)
		outside := canary.peer("three", 1)
		outside.machine.wanted = []string{"libc"}
		outside.rebooted(0)
		outside.waiting(1)

		hotfix := w.startRollout(rollout.Request{Update: true, Names: []string{"two"}})
		w.prepareAfter(0)
		w.installs(hotfix, "site 2")
		canary.rebooted(0)
		outside.rebooted(0)
	})
}
