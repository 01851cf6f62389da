//go:build long

package upgrade

import (
	"path/filepath"
	"testing"

	"github.com/coordd/coordd/e2e/internal/agenttest"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
)

// TestUnhealthyMachineOfTheLastReleaseCounts checks that a new agent does not reboot while the checks of an old one fail.
func TestUnhealthyMachineOfTheLastReleaseCounts(t *testing.T) {
	t.Parallel()
	g := &mixedGroup{T: t, store: harness.StartSpec(t, cluster.Spec{Plain: true}).Endpoints()[0]}
	old, current := agenttest.New(t, "old"), agenttest.New(t, "new")
	old.Program = filepath.Dir(harness.Released) + "/locksmithd"
	for _, m := range []*agenttest.Machine{old, current} {
		m.Set("store.endpoints", "['"+g.store+"']")
		m.Set("health.exec", `[[test, "!", -e, DIR/broken]]`)
		m.Boot()
	}
	g.awaitOutput("2 idle", "plan")

	harness.WriteFile(t, old.Path("broken"), nil)
	g.awaitOutput("Unhealthy machines count as down: old", "plan")
	current.Want()
	current.AwaitLog("old (unhealthy)")

	harness.RemoveAll(t, old.Path("broken"))
	current.AwaitDown()
}
