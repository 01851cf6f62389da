package agent

import (
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
)

func (w *world) setSchedule(to slots.Schedule) {
	w.Helper()
	if _, _, err := w.group.ChangeTerms(w.Context(), func(_ *slots.Policy, s *slots.Schedule) { *s = to }); err != nil {
		w.Fatal(err)
	}
}

// hold lasts for an hour by the real clock, which the brakes in the store use.
func (w *world) hold() {
	w.Helper()
	now := time.Now()
	if err := w.group.PutOnHold(w.Context(), slots.MachineHold{ID: "m1", By: "ann", Reason: "a migration", Since: now, Until: now.Add(time.Hour)}); err != nil {
		w.Fatal(err)
	}
}

func TestWaitsOutsideTheQueueWhileOnHold(t *testing.T) {
	inWorld(t, func(w *world) {
		w.now = time.Now()
		other := w.take("m0", slots.TakenByOperator)
		w.steps(Idle, Queued, Queued)
		w.hold()
		w.release(other)
		w.steps(Queued) // the store refuses, although the agent's copy is old
		w.why("on hold by ann")
		w.steps(Closed)
		w.waiting(0)
		if opens := w.agent.status().Opens; opens.Before(w.now) {
			t.Errorf("the status says that it may reboot at %v", opens)
		}
		w.setSchedule(slots.Schedule{})
		w.now = w.now.Add(quickPoll)
		w.steps(Queued, Holding)
	})
}
