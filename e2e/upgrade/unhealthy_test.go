//go:build long

package upgrade

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/agenttest"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
)

// inMixedPair runs a test with an agent of release 5 and a new one, on both stores. A file "broken" fails their checks.
func inMixedPair(t *testing.T, test func(g *mixedGroup, old, current *agenttest.Machine)) {
	t.Parallel()
	for name, program := range map[string]string{"coordd": harness.Coordd, "etcd": harness.Etcd} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := &mixedGroup{T: t, store: harness.StartSpec(t, cluster.Spec{Program: program, Plain: true}).Endpoints()[0]}
			g.run(harness.Locksmithctl, "policy", "--count-missing", "--soak", "1s")
			old, current := agenttest.New(t, "old"), agenttest.New(t, "new")
			old.Program = filepath.Dir(harness.FifthReleased) + "/locksmithd"
			for _, m := range []*agenttest.Machine{old, current} {
				m.Set("store.endpoints", "['"+g.store+"']")
				m.Configure(`{rollouts: {reboot: true, without_users: true}, health: {exec: [[test, "!", -e, DIR/broken]]}}`)
				m.Boot()
			}
			g.awaitOutput("2 idle", "plan")
			test(g, old, current)
		})
	}
}

func (g *mixedGroup) awaitOutput(text string, args ...string) {
	g.Helper()
	harness.Await(g.T, strings.Join(args, " ")+" does not say "+text, func() bool {
		out, _ := g.try(harness.Locksmithctl, args...) // the exit code of a status tells the state
		return strings.Contains(out, text)
	})
}

func TestUnhealthyMachineOfAnEarlierReleaseCounts(t *testing.T) {
	inMixedPair(t, func(g *mixedGroup, old, current *agenttest.Machine) {
		out, _ := harness.Command(g.T, harness.Coordctl, "--endpoints", g.store, "status", "machines").Output() // a warning exits with 1
		if !strings.Contains(strings.Join(strings.Fields(string(out)), " "), "until you upgrade them: old") {
			g.Errorf("status does not name the agent that ignores unhealthy machines:\n%s", out)
		}
		harness.WriteFile(g.T, old.Path("broken"), nil)
		g.awaitOutput("Unhealthy machines count as down: old", "plan")
		current.Want()
		current.AwaitLog("old (unhealthy)")
		harness.RemoveAll(g.T, old.Path("broken"))
		current.AwaitDown()
	})
}

// TestEarlierReleaseObeysARelapse writes the key of a machine that has relapsed. The tests of the agent check that it has this form.
func TestEarlierReleaseObeysARelapse(t *testing.T) {
	inMixedPair(t, func(g *mixedGroup, old, _ *agenttest.Machine) {
		g.run(harness.Locksmithctl, "lock", "new")
		id := regexp.MustCompile(`Started rollout (\w+)`).FindStringSubmatch(g.run(harness.Locksmithctl, "rollout", "start"))[1]
		old.AwaitLog("state=queued")
		_, err := harness.NewClient(g.T, g.store).Put(harness.Context(g.T), "locksmith/rollouts/"+id+"/pending/-1/new/new", "")
		testenv.Must(g.T, err)
		g.run(harness.Locksmithctl, "unlock", "new")
		g.awaitOutput("stage -1 comes first", "rollout", "status", "-o", "json")
		if old.IsDown() {
			g.Fatal("the machine has rebooted")
		}
		g.run(harness.Locksmithctl, "rollout", "skip", "new")
		old.AwaitDown()
	})
}
