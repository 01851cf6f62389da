package notify

import (
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/report"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

func testExpiresPaused(w *world) {
	n := w.notifier("web")
	w.alive("web-1", slots.Status{State: "blocked", Wanted: "a kernel", Reasons: reason.List{{Code: reason.RolloutExpired}}})
	v := w.start(rollout.Request{})
	_, err := rollout.NewStore(w.client, w.Name()).Pause(w.Context(), v.ID, rollout.Decision{At: w.now})
	testenv.Must(w, err)
	w.now = v.Expires.Add(2 * maxAge)
	w.expect(n, "rollout_started", "rollout_expired to let them reboot: locksmithctl rollout cancel "+v.ID)
	w.now = w.now.Add(time.Hour)
	w.expect(n) // its machines are not stuck
}

func testFailedDrain(w *world) {
	n := w.notifier("web")
	w.expect(n)
	undo := func(id string, why reason.Reason) *slots.Slot {
		slot := w.goDown(id)
		testenv.Must(w, slot.Undo(w.Context(), why.String()))
		w.alive(id, slots.Status{State: "giving up", Wanted: "a kernel", Reasons: reason.List{why}})
		return slot
	}
	slot := undo("web-1", reason.New(reason.Paused, "the group is paused"))
	w.expect(n)
	testenv.Must(w, slot.Fail(w.Context(), "nginx is down", w.now))
	testenv.Must(w, slot.Release(w.Context()))
	w.expect(n, "machine_failed web-1: it has not rebooted: nginx is down")

	slot = undo("web-2", reason.New(reason.DrainFailed, "exit status 1"))
	e := w.expect(n, "machine_failed keeps its slot until its health checks pass; the drain has failed: exit status 1")
	if p := e[0].Problems[0]; !p.Reasons.Has(reason.DrainFailed) {
		w.Errorf("the problem is %#v", p)
	}
	testenv.Must(w, slot.Fail(w.Context(), "nginx is down", w.now))
	w.expect(n)
}

func testUnhealthyCanary(w *world) {
	n := w.notifier("web")
	for range 2 {
		w.alive("canary", slots.Status{State: "idle", Unhealthy: true, Reasons: reason.List{reason.New(reason.Unhealthy, "nginx is down")}})
		w.expect(n)
		w.now = w.now.Add(time.Hour)
		w.expect(n, "machine_stuck other machines may wait for it: nginx is down")
		w.expect(n)
		w.alive("canary", slots.Status{State: "idle"})
		w.expect(n)
	}
}

// testPausedGroup: whoever has paused the group needs no message that its rollout stands still.
func testPausedGroup(w *world) {
	n := w.notifier("web")
	w.alive("web-1", slots.Status{State: "idle"})
	v := w.start(rollout.Request{})
	w.progress(v, "web-1", 1, rollout.Waiting, "")
	testenv.Must(w, w.web.Pause(w.Context(), slots.Pause{By: "ann", Reason: "an incident", Since: w.now}))
	w.expect(n, "rollout_started")
	w.expect(n)
	w.progress(v, "web-1", 1, rollout.Failed, "it has not booted")
	w.expect(n, "machine_failed web-1", "rollout_failed")
}

// testOneMessageForAHalt checks that a chat gets one message, and that programs keep both events.
func testOneMessageForAHalt(w *world) {
	n := w.notifier("web")
	w.alive("web-1", slots.Status{State: "idle"})
	v := w.start(rollout.Request{})
	w.expect(n, "rollout_started")
	w.progress(v, "web-1", 1, rollout.Failed, "nginx is down")
	w.expect(n, "machine_failed the rollout cannot continue without you: 0 of 1 done, 1 failed")
	if e := w.expect(n, "rollout_failed"); !e[0].Repeats {
		w.Errorf("the event is not marked as a repeat: %+v", e[0])
	}

	w.progress(v, "web-1", 1, rollout.Done, "")
	w.expect(n, "rollout_done")
	v = w.start(rollout.Request{})
	w.expect(n, "rollout_started")
	w.progress(v, "web-1", 1, rollout.Failed, "nginx is down")
	w.expectInChat(n, 1)
}

// testLaterHalt checks that a chat learns of the halt if other machines went on after the failure.
func testLaterHalt(w *world) {
	n := w.notifier("web")
	w.alive("web-1", slots.Status{State: "idle"})
	w.alive("web-2", slots.Status{State: "idle"})
	v := w.start(rollout.Request{})
	w.expect(n, "rollout_started")
	w.progress(v, "web-1", 1, rollout.Failed, "the drain has failed")
	w.expectInChat(n, 1)
	w.progress(v, "web-2", 1, rollout.Done, "")
	w.expectInChat(n, 1)
}

func testReinstalled(w *world) {
	w.missing("web", "web-1")
	testenv.Must(w, w.web.Report(w.Context(), 0, slots.Status{ID: "new", Hostname: "web-1", State: "idle", Since: w.now}))
	w.expect(w.notifier("web"), "machine_missing if it was reinstalled: locksmithctl --group web forget web-1")
}

func testOneCause(w *world) {
	n := w.notifier("web")
	w.missing("web", "web-1")
	w.missing("web", "web-2")
	w.expect(n, "machine_missing - web-1, web-2: its agent does not respond")
}

// expectInChat switches to the format of a chat, and counts the messages of three rounds.
func (w *world) expectInChat(n *Notifier, want int) {
	w.Helper()
	n.Settings.Format = config.FormatSlack
	for range 3 {
		_, err := w.round(n)
		testenv.Must(w, err)
	}
	if got := len(w.take()); got != want {
		w.Errorf("the chat has got %d messages, want %d", got, want)
	}
}

func TestOutcomeNamesWhatUpdatesLeave(t *testing.T) {
	left := rollout.Update{Findings: rollout.Findings{NewKernel: "6.12"}}
	r := &report.Report{Targets: []report.Machine{{Name: "web-1", State: rollout.Done, Update: left}, {Name: "web-2"}}}
	if got := result(r); !strings.HasSuffix(got, "; nothing boots the new kernel on web-1") {
		t.Errorf("the message says %q", got)
	}
}
