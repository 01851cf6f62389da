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

// besideStoppedMachine runs a test with an agent of the last release and a new one, on each store. The third machine of their
// group, "off", has been switched off. The group has no policy.
func besideStoppedMachine(t *testing.T, test func(g *mixedGroup, old, current *agenttest.Machine)) {
	t.Parallel()
	for name, program := range map[string]string{"coordd": harness.Coordd, "released coordd": harness.Released, "etcd": harness.Etcd} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store := harness.StartSpec(t, cluster.Spec{Program: program, Plain: true}).Endpoints()[0]
			g := &mixedGroup{T: t, release: filepath.Dir(harness.Released), store: store}
			old, current, off := agenttest.New(t, "old"), agenttest.New(t, "new"), agenttest.New(t, "off")
			old.Program = g.release + "/locksmithd"
			for _, m := range []*agenttest.Machine{old, current, off} {
				m.Set("store.endpoints", "['"+store+"']")
				m.Boot()
			}
			g.awaitOutput("3 idle", "plan")
			off.Stop()
			g.awaitOutput("forget off", "plan")
			test(g, old, current)
		})
	}
}

// rebootOnce lets a machine that has asked for a reboot go down and return.
func rebootOnce(m *agenttest.Machine) {
	m.AwaitDown()
	m.Boot()
	m.AwaitLog("state=idle")
}

func TestReleasedAgentRunsBesideTheOptOut(t *testing.T) {
	besideStoppedMachine(t, func(g *mixedGroup, old, current *agenttest.Machine) {
		g.run(harness.Locksmithctl, "policy", "--count-missing=false")
		g.run(g.release+"/locksmithctl", "policy", "--breaker", "5") // it reads the policy, and leaves the opt-out
		for _, m := range []*agenttest.Machine{old, current} {
			m.Want()
			rebootOnce(m)
		}

		g.run(g.release+"/locksmithctl", "policy", "--count-missing")
		current.Want()
		current.AwaitLog("every slot is taken: by off")
	})
}

func TestReleasedAgentCountsAStoppedMachine(t *testing.T) {
	besideStoppedMachine(t, func(g *mixedGroup, old, current *agenttest.Machine) {
		for _, m := range []*agenttest.Machine{current, old} {
			m.Want()
			m.AwaitLog("every slot is taken: by off")
		}
		if plan := g.run(harness.Locksmithctl, "plan"); strings.Contains(plan, "too old") {
			g.Errorf("the plan asks for an upgrade step:\n%s", plan)
		}
		if old.IsDown() || current.IsDown() {
			g.Fatal("a machine has rebooted beside one that is off")
		}

		g.run(harness.Locksmithctl, "forget", "off")
		rebootOnce(current)
		rebootOnce(old)
	})
}
