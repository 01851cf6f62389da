package agent

import (
	"errors"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/host/triggers"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// These tests are about units and triggers of systems with images.

const hasScheduled = "the update has scheduled a shutdown"

// schedulesShutdown runs an update whose unit ends with shutdown -r +1.
func (w *world) schedulesShutdown() *rollout.Rollout {
	r := w.updating()
	w.machine.shutdownAt = w.now.Add(time.Minute)
	w.endUpdate("")
	w.reported(r, rollout.Checking, hasScheduled)
	w.phases(slots.Verifying)
	return r
}

func TestShutdownOfTheUpdateKeepsTheSlot(t *testing.T) {
	for name, end := range map[string]func(*world){
		"shutdown -c": func(w *world) { w.machine.shutdownAt = time.Time{} },
		"the boot":    (*world).boot,
	} {
		t.Run(name, func(t *testing.T) {
			inUpdates(t, func(w *world) {
				r := w.schedulesShutdown()
				w.restart()
				w.later(time.Second)
				w.phases(slots.Verifying)

				// logind has forgotten the schedule, and then ends.
				w.machine.shutdownAt, w.machine.down = time.Time{}, true
				w.later(time.Second)
				w.machine.down, w.machine.logindErr = false, errors.New("no logind")
				w.later(time.Second)
				w.phases(slots.Verifying)

				w.machine.logindErr = nil
				end(w)
				w.later(time.Second)
				w.reported(r, rollout.Done, "")
				w.phases()
			})
		})
	}
}

func TestDistantShutdownFailsTheUpdateAndItsRetry(t *testing.T) {
	inUpdates(t, func(w *world) {
		r := w.schedulesShutdown()
		w.failsInTime(r, hasScheduled)

		w.retry(r)
		w.later(time.Minute)
		w.runs(r, 2)
		w.endUpdate("")
		w.reported(r, rollout.Checking, hasScheduled)
		w.phases(slots.Verifying)
	})
}

func TestEarlierShutdownChangesNothing(t *testing.T) {
	inUpdates(t, func(w *world) {
		w.machine.shutdownAt = w.now.Add(24 * time.Hour)
		r := w.updating()
		w.endUpdate("")
		w.reported(r, rollout.Done, "")
	})
}

const oldImage = "it may run its old image"

// stagesImage runs an update after which the sentinel command asks for a reboot.
func (w *world) stagesImage() *rollout.Rollout {
	r := w.updating()
	w.machine.answer = "version 2 is staged"
	w.endUpdate("")
	w.rebooted(1)
	return r
}

func TestSameAnswerAfterTheRebootFailsTheUpdate(t *testing.T) {
	inUpdates(t, func(w *world) {
		r := w.stagesImage()
		w.boot()
		w.settle()
		w.reported(r, rollout.Checking, oldImage)
		w.failsInTime(r, oldImage)

		// A retry may have staged another image. It falls back too.
		w.retry(r)
		w.later(time.Minute)
		w.runs(r, 2)
		w.endUpdate("")
		w.rebooted(2)
		w.boot()
		w.settle()
		w.failsInTime(r, oldImage)

		w.unlock()
		w.later(time.Minute)
		w.later(time.Minute)
		w.phases()
		if w.agent.State() == Failed || w.machine.reboots != 2 {
			t.Errorf("after the unlock, the agent is %v with %d reboots", w.agent.State(), w.machine.reboots)
		}
	})
}

func TestNextUpdateRebootsForAnAcceptedAnswer(t *testing.T) {
	inUpdates(t, func(w *world) {
		w.stagesImage()
		w.boot()
		w.settle()
		w.unlock()
		w.later(time.Minute)

		r := w.startPrepared()
		w.runs(r, 2)
		w.endUpdate("")
		w.rebooted(2)
		w.boot()
		w.settle()
		w.failsInTime(r, oldImage)
	})
}

func TestAnswersThatPassAfterTheReboot(t *testing.T) {
	for name, change := range map[string]func(*world){
		"no":      func(w *world) { w.machine.answer = "" },
		"another": func(w *world) { w.machine.answer = "version 3 is staged" },
		"unlock":  (*world).unlock,
	} {
		t.Run(name, func(t *testing.T) {
			inUpdates(t, func(w *world) {
				r := w.stagesImage()
				w.boot()
				w.settle()
				w.reported(r, rollout.Checking, oldImage)

				change(w)
				w.later(time.Second)
				w.reported(r, rollout.Done, "")
			})
		})
	}
}

func TestOnlyTheSentinelCommandMustAnswerAfterTheReboot(t *testing.T) {
	inUpdates(t, func(w *world) {
		r := w.stagesImage()
		w.machine.answer, w.machine.wantErr = "", triggers.CommandError{Err: errors.New("exit code 2")}
		w.boot()
		w.settle()
		w.reported(r, rollout.Checking, "exit code 2")

		w.machine.wantErr = errors.New("trigger: dnf: a transaction is running")
		w.steps(Idle)
		w.machine.wantErr = nil
		w.settle()
		w.reported(r, rollout.Done, "")
	})
}

func TestAcceptedAnswerFailsNoLaterReboot(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.machine.answer = "always"
		w.settle()
		w.boot()
		w.settle()
		w.why(oldImage)
		w.unlock()
		w.later(time.Second)

		r := w.startRollout(rollout.Request{})
		w.later(time.Minute)
		w.boot()
		w.settle()
		w.reported(r, rollout.Done, "")
	})
}
