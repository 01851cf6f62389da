package agent

import (
	"fmt"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

const lastDelay = 30 * time.Second // of the last of 400 machines

// startLarge starts a rollout of 400 machines, in which this one is the last. The others have no agents. With isAfterCanary, the
// first of them has an earlier stage.
func (w *world) startLarge(q rollout.Request, isAfterCanary bool) *rollout.Rollout {
	w.Helper()
	fleet, err := w.group.Snapshot(w.Context())
	testenv.Must(w, err)
	q.Group = w.group.Name()
	g := fleet.Groups[q.Group]
	for i := range 399 {
		g.Agents = append(g.Agents, slots.Status{ID: fmt.Sprint("other-", i), Stage: w.stage, Priority: 1})
	}
	if isAfterCanary {
		g.Agents = append(g.Agents, slots.Status{ID: "canary"})
	}
	v, err := w.rollouts.Start(w.Context(), q, fleet, w.now)
	testenv.Must(w, err)
	return &v.Rollout
}

// acted settles, and checks how many reboots, updates and restarts the agent has begun.
func (w *world) acted(want int) {
	w.Helper()
	for w.settle(); w.agent.participant.IsRestarting(); w.step() {
		w.awaitJob()
	}
	if got := w.machine.reboots + w.machine.update.starts + int(w.units.restarts.Load()); got != want {
		w.Fatalf("the agent has acted %d times, want %d; it is %s: %v", got, want, w.agent.State(), w.agent.why)
	}
}

// forEachAction runs a test with each thing that a rollout can ask for.
func forEachAction(t *testing.T, test func(*world, rollout.Request)) {
	t.Parallel()
	for name, q := range map[string]rollout.Request{"reboot": {}, "update": {Update: true}, "restart": {Unit: "web"}} {
		t.Run(name, func(t *testing.T) { inUpdates(t, func(w *world) { test(w, q) }) })
	}
}

// releases has the events that let all machines of a stage go at once. An hour before the event, each calls wait.
var releases = map[string]func(w *world, q rollout.Request, wait func()) *rollout.Rollout{
	"the start": func(w *world, q rollout.Request, _ func()) *rollout.Rollout { return w.startLarge(q, false) },
	"the scheduled time": func(w *world, q rollout.Request, wait func()) *rollout.Rollout {
		q.NotBefore = w.now.Add(time.Hour)
		r := w.startLarge(q, false)
		wait()
		return r
	},
	"the end of a pause": func(w *world, q rollout.Request, wait func()) *rollout.Rollout {
		r := w.startLarge(q, false)
		_, err := w.rollouts.Pause(w.Context(), r.ID, rollout.Decision{At: w.now})
		testenv.Must(w, err)
		wait()
		_, err = w.rollouts.Resume(w.Context(), r.ID, w.now)
		testenv.Must(w, err)
		return r
	},
	"the end of a stage": func(w *world, q rollout.Request, wait func()) *rollout.Rollout {
		w.stage = 1
		w.restart()
		w.settle()
		r := w.startLarge(q, true)
		wait()
		v, _ := w.part(r)
		testenv.Must(w, w.rollouts.Skip(w.Context(), v, v.Targets[:1], rollout.Decision{At: w.now}))
		return r
	},
}

// actsLast releases the machines, and checks that this one acts after its delay. meanwhile runs right after the release.
func (w *world) actsLast(release string, q rollout.Request, meanwhile func()) {
	r := releases[release](w, q, func() {
		w.acted(0)
		w.now = w.now.Add(time.Hour)
	})
	meanwhile()
	w.acted(0)
	w.reported(r, rollout.Waiting, "this one joins at "+human.Time(w.now.Add(lastDelay)))
	w.now = w.now.Add(lastDelay - time.Second)
	w.acted(0)
	w.now = w.now.Add(time.Second)
	w.acted(1)
}

func TestLargeRolloutIsStaggered(t *testing.T) {
	testenv.Long(t)
	for release := range releases {
		t.Run(release, func(t *testing.T) {
			forEachAction(t, func(w *world, q rollout.Request) { w.actsLast(release, q, func() {}) })
		})
		t.Run(release+" with a sentinel", func(t *testing.T) {
			inRollouts(t, func(w *world) {
				w.actsLast(release, rollout.Request{}, func() { w.machine.wanted = []string{"a new kernel"} })
			})
		})
	}
}

func TestWindowOfLargeRolloutIsSpread(t *testing.T) {
	forEachAction(t, func(w *world, q rollout.Request) {
		w.windows = window.Config{Windows: []window.Window{{Start: "13:00", Length: time.Hour}}}
		w.restart()
		w.settle()
		w.startLarge(q, false)
		w.acted(0)
		w.now = w.now.Add(time.Hour)
		w.acted(0)
		w.now = w.now.Add(lastDelay)
		w.acted(1)
	})
}

func TestRetryIsNotStaggered(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.units.web.Load = systemdtest.NotFound
		r := w.startLarge(rollout.Request{Unit: "web"}, false)
		w.acted(0)
		w.now = w.now.Add(lastDelay)
		w.acted(0)
		w.reported(r, rollout.Failed, web)
		w.units.web.Load = systemdtest.Loaded
		w.retry(r)
		w.acted(1)
	})
}

// TestQueuedMachineIsNotStaggered: it would otherwise lose its position, or reboot without the update.
func TestQueuedMachineIsNotStaggered(t *testing.T) {
	inUpdates(t, func(w *world) {
		other := w.take("other", slots.TakenByOperator)
		w.machine.wanted = []string{"a new kernel"}
		w.acted(0)
		r := w.startLarge(rollout.Request{Update: true}, false)
		w.acted(0)
		w.waiting(1)
		w.release(other)
		w.acted(1)
		w.reported(r, rollout.Updating, "")
	})
}

func TestStaggeredMachineKeepsItsSlot(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.startLarge(rollout.Request{}, false)
		w.acted(0)
		w.now = w.now.Add(lastDelay)
		w.stepUntil(Holding)
		w.restart()
		w.acted(1)
	})
}

// TestStaggeredRequestDatesFromRelease: the soak, and a canary that has died in it, apply to the last machine as to the first.
func TestStaggeredRequestDatesFromRelease(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.take("other", slots.TakenByOperator)
		released := w.now
		w.startLarge(rollout.Request{}, false)
		w.acted(0)
		w.now = w.now.Add(lastDelay)
		w.acted(0)
		fleet, err := w.group.Snapshot(w.Context())
		testenv.Must(w, err)
		if queue := fleet.Groups[w.group.Name()].Queue; len(queue) != 1 || !queue[0].Since.Equal(released) {
			t.Errorf("the queue is %+v, want one request since %v", queue, released)
		}
	})
}

func TestPriorityNoticesItsStageAtNextStep(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.stage = 1
		w.restart()
		w.agent.Self.Priority = 2
		w.settle()
		r := w.startLarge(rollout.Request{}, true)
		w.acted(0)
		inbox := w.rollouts.Inbox(r.Group)
		canary, _, err := inbox.Read(w.Context(), func(string) *rollout.Target { return &rollout.Target{ID: "canary"} })
		testenv.Must(w, err)
		_, err = inbox.Report(w.Context(), &canary[0], rollout.Progress{Attempt: 1, State: rollout.Done})
		testenv.Must(w, err)
		w.now = w.now.Add(w.agent.Settings.Poll)
		w.steps(Queued)
	})
}
