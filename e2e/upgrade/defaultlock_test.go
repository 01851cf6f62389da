//go:build long

package upgrade

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/agenttest"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
)

// TestLockOfAnyReleaseKeepsTheGroupUp runs lock without flags on a machine of the group db, with the last release and with this
// one. The script then ends with the unlock of this release.
func TestLockOfAnyReleaseKeepsTheGroupUp(t *testing.T) {
	t.Parallel()
	for name, locker := range map[string]string{"released": filepath.Dir(harness.Released) + "/locksmithctl", "new": harness.Locksmithctl} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store := harness.StartSpec(t, cluster.Spec{Program: harness.Coordd, Plain: true}).Endpoints()[0]
			a, b := agenttest.New(t, "a"), agenttest.New(t, "b")
			for _, m := range []*agenttest.Machine{a, b} {
				m.Configure("{store: {endpoints: ['" + store + "']}, machine: {group: db}}")
				m.Boot()
			}
			onA := func(program string, args ...string) string {
				t.Helper()
				cmd := harness.Command(t, program, args...)
				cmd.Env = append(a.Environ(), "LOCKSMITHD_CONFIG="+a.Path("settings.yaml")) // its agent may not answer yet
				out, err := cmd.CombinedOutput()
				if err != nil {
					t.Fatalf("%s %q: %v: %s", program, args, err, out)
				}
				return string(out)
			}
			awaitPlan := func(text string) {
				t.Helper()
				harness.Await(t, "the plan does not say "+text, func() bool { return strings.Contains(onA(harness.Locksmithctl, "plan"), text) })
			}
			awaitPlan("2 idle")

			onA(locker, "lock")
			b.Want()
			b.AwaitLog("every slot is taken: by a")

			// The machine's own agent neither releases the lock after a boot, nor reboots the locked machine.
			a.Crash()
			a.Boot()
			a.AwaitLog("state=idle")
			a.Want()
			a.AwaitLog("unlock a")
			awaitPlan("Group db: 1 of 1 slots taken, 1 waiting")
			if a.IsDown() || b.IsDown() {
				t.Fatal("a machine has rebooted while a is locked")
			}

			onA(harness.Locksmithctl, "unlock")
			harness.Await(t, "no machine reboots after the unlock", func() bool { return a.IsDown() || b.IsDown() })
		})
	}
}
