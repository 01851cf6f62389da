package checks

import (
	"testing"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/service/standby"
	"github.com/coordd/coordd/locksmith/internal/service/standby/standbytest"
)

func TestStandbyPassesTheChecksOfItsService(t *testing.T) {
	const unit = "scheduler.service"
	f, dir := startSystemd(t), standbytest.NewDir(t)
	f.set(func() {
		f.units[unit], f.units["scheduler.socket"] = inState("failed", "failed"), inState("inactive", "dead")
		f.state, f.failed = "degraded", failed(unit)
	})
	candidate := standbytest.Start(t, dir, unit, standby.Status{})
	passes := func(set func(*config.Health)) bool {
		_, err := (&Checker{Settings: &config.Config{Health: only(set)}, Candidates: handover.In(dir)}).HealthAfterRestart(t.Context())
		return err == nil
	}
	units := func(c *config.Health) { c.Units = []string{unit, "scheduler.socket"} }
	system := func(c *config.Health) { c.SystemRunning = true }
	for state, want := range map[standby.State]bool{
		standby.Ready: true, standby.Withdrawn: true, standby.Leading: false, standby.BackingOff: false, standby.Connecting: false,
	} {
		candidate.Set(func(s *standbytest.State) { s.State = state })
		if passes(units) != want || passes(system) != want {
			t.Errorf("%s: units passes: %t, system_running passes: %t; want %t", state, passes(units), passes(system), want)
		}
	}
	candidate.Set(func(s *standbytest.State) { s.State = standby.Ready })
	f.set(func() { f.failed = failed(unit, "nginx.service") })
	if passes(system) {
		t.Error("a standby passes although another unit has failed")
	}
}

func failed(units ...string) (all []listed) {
	for _, unit := range units {
		all = append(all, listed{Name: unit, Path: systemdPath, JobPath: "/"})
	}
	return all
}
