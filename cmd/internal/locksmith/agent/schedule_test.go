package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/locksmith/window"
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

func TestBothWindowsMustBeOpen(t *testing.T) {
	now := time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)
	own, err := window.New(window.Config{Windows: []window.Window{{Start: "11:00", Length: 4 * time.Hour}}, ExpectedDuration: 10 * time.Minute}, "m1", time.UTC)
	if err != nil {
		t.Fatal(err)
	}
	held := []slots.MachineHold{{ID: "m1", By: "ann", Until: now.Add(4 * time.Hour)}}
	for _, c := range []struct {
		group slots.Schedule
		why   string
		opens time.Duration
	}{
		{slots.Schedule{}, "until Mon 2026-03-02 14:50", 0},
		{slots.Schedule{Windows: []string{"10:00 3h UTC"}}, "until Mon 2026-03-02 12:50", 0},
		{slots.Schedule{Windows: []string{"14:00 3h UTC"}}, "the group's window is closed: outside the windows", 2 * time.Hour},
		{slots.Schedule{Windows: []string{"10:00 125m UTC"}}, "the group's window is closed: a reboot takes 10m", 23 * time.Hour},
		{slots.Schedule{Windows: []string{"Mon 18:00 1h UTC", "Wed 09:00 3h UTC"}}, "the group's window is closed", 47 * time.Hour},
		{slots.Schedule{Windows: []string{"14:55 3h UTC"}}, "never leaves time", 0},
		{slots.Schedule{Blackouts: []string{"2026-03-01..2026-03-04 UTC the sale"}}, "blackout (the sale)", 47 * time.Hour},
		{slots.Schedule{Holds: held}, "on hold by ann", 23 * time.Hour},
	} {
		v := Window(own, &c.group, "m1", now, now)
		if !strings.Contains(v.Why, c.why) || v.Open != strings.HasPrefix(c.why, "until") || max(0, v.Next.Sub(now)) != c.opens {
			t.Errorf("%+v: %+v, want %q and an opening in %v", c.group, v, c.why, c.opens)
		}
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
		w.steps(Queued, Holding)
	})
}
