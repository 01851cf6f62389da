package agent

import (
	"testing"

	"github.com/coordd/coordd/locksmith/internal/systemd/systemdtest"
)

func TestOnlyADaemonThatIsMeantToStayOffPassesAReboot(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*systemdtest.Unit)
		passes bool
	}{
		"disabled":            {func(daemon *systemdtest.Unit) { daemon.WantedBy = nil }, true},
		"removed":             {func(daemon *systemdtest.Unit) { daemon.WantedBy, daemon.Load = nil, systemdtest.NotFound }, true},
		"a negated condition": {func(daemon *systemdtest.Unit) { daemon.IsSkipped, daemon.IsTurnedOff = true, true }, true},
		"a plain condition":   {func(daemon *systemdtest.Unit) { daemon.IsSkipped = true }, false},
	} {
		for who, boot := range map[string]func(*world, func()){"the agent": (*world).rebootsWith, "hand": (*world).bootsWith} {
			t.Run(name+", by "+who, func(t *testing.T) {
				inService(t, func(w *world, daemon *systemdtest.Unit) {
					boot(w, func() { daemon.Stop(); c.change(daemon) })
					if c.passes {
						w.returnsToService()
					} else {
						w.keepsSlotFor(webIsDown)
					}
					w.started()
				})
			})
		}
	}
}

func TestUndoneDrainThatLeavesADaemonDisabledKeepsItsSlot(t *testing.T) {
	beforeReboot(t, func(w *world, daemon *systemdtest.Unit) {
		w.useHooks(func() { daemon.WantedBy = nil }, func() {})
		w.machine.wanted = []string{"a new kernel"}
		w.stepUntil(Rebooting)
		w.machine.wanted = nil
		w.keepsSlotFor(web + " was disabled during the drain")
	})
}
