package agent

import (
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

func (w *world) exports(unhealthy, rolloutFailed float64) {
	w.Helper()
	if got := w.values(w.agent.Metrics.unhealthy)[0]; got != unhealthy {
		w.Errorf("locksmithd_unhealthy is %v, want %v", got, unhealthy)
	}
	if got := w.values(w.agent.Metrics.rolloutFailed)[0]; got != rolloutFailed {
		w.Errorf("locksmithd_rollout_failed is %v, want %v", got, rolloutFailed)
	}
}

// A machine that fails in its soak has no slot, so the metrics of its group do not show it.
func TestMetricsShowAFailureInTheSoak(t *testing.T) {
	for name, test := range map[string]struct {
		end       func(*world, *rollout.Rollout)
		unhealthy float64
	}{
		"repair": {func(w *world, _ *rollout.Rollout) { w.becomes("") }, 0},
		"retry":  {(*world).retry, 0},
		"skip":   {(*world).skip, 1},
		"cancel": {(*world).cancel, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inUpdates(t, func(w *world) {
				w.setPolicy(func(p *slots.Policy) { p.SoakSeconds = 600 })
				w.peer("two", 1).allowUpdates()
				r := w.updating()
				w.endUpdate("", "site 2")
				w.exports(0, 0)
				w.machine.sick = "nginx is down"
				w.later(time.Minute)
				w.exports(1, 0)
				w.later(w.health.Deadline)
				w.exports(1, 1)
				w.restart()
				w.later(time.Minute)
				w.exports(1, 1)
				test.end(w, r)
				w.later(time.Minute)
				w.exports(test.unhealthy, 0)
			})
		})
	}
}

func (w *world) upToDate() float64 {
	w.Helper()
	w.settle()
	values := w.values(w.agent.Metrics.upToDate)
	if len(values) != 1 {
		w.Fatalf("locksmithd_up_to_date_timestamp_seconds has the values %v", values)
	}
	return values[0]
}

func TestMetricsShowTheLastCompleteUpdate(t *testing.T) {
	install := func(w *world) { w.installs(w.startPrepared(), "site 2") }
	findNothing := func(w *world) {
		w.manager().installed = 2
		w.reported(w.startPrepared(), rollout.Done, "nothing to install")
	}
	for name, test := range map[string]struct {
		night         func(*world)
		uninstallable []string
		counts        bool
	}{
		"no rollout":                 {night: func(*world) {}},
		"success":                    {night: install, counts: true},
		"nothing but a held package": {night: findNothing, counts: true},
		"success with a rest":        {night: install, uninstallable: []string{"app 2"}},
		"nothing installable":        {night: findNothing, uninstallable: []string{"app 2"}},
		"mirror is down": {night: func(w *world) {
			w.manager().repository.isDown = true
			w.startPrepared()
		}},
		"accepted failure": {night: func(w *world) {
			w.startPrepared()
			w.endUpdate("exit status 1")
			w.unlock()
			w.later(time.Minute)
		}},
		"unhealthy afterwards": {night: func(w *world) {
			w.startPrepared()
			w.machine.sick = "nginx is down"
			w.endUpdate("")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withRepository(t, func(w *world, _ *repository) {
				w.manager().uninstallable = test.uninstallable
				first := w.upToDate()
				w.later(time.Hour)
				test.night(w)
				got := w.upToDate()
				if hasAdvanced := got > first; hasAdvanced != test.counts || first == 0 {
					w.Errorf("the time was %v, and is %v", first, got)
				}

				w.later(time.Minute)
				w.boot()
				if after := w.upToDate(); after != got {
					w.Errorf("a boot has changed the time from %v to %v", got, after)
				}
			})
		})
	}
}

func TestNoTimeOfUpdatesWithoutTheSetting(t *testing.T) {
	inRollouts(t, func(w *world) {
		w.settle()
		if values := w.values(w.agent.Metrics.upToDate); len(values) > 0 {
			w.Errorf("an agent that does not update exports %v", values)
		}
	})
}
