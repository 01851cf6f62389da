//go:build long

package upgrade

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/agenttest"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// TestEarlierReleaseBesideUpdates checks that release 4 does not take an update for a reboot, free its slot, or reset the
// policy rollouts_only.
func TestEarlierReleaseBesideUpdates(t *testing.T) {
	t.Parallel()
	release := filepath.Dir(harness.FourthReleased)
	g := &mixedGroup{T: t, store: harness.StartSpec(t, cluster.Spec{Program: harness.Coordd, Plain: true}).Endpoints()[0]}
	old := agenttest.New(t, "old")
	old.Program = release + "/locksmithd"
	old.Configure("{store: {endpoints: ['" + g.store + "']}, rollouts: {reboot: true, without_users: true}}")
	old.Boot()
	harness.Await(t, "the group does not list the machine", func() bool { return strings.Contains(g.run(harness.Locksmithctl, "plan"), "1 idle") })

	if out := g.run(harness.Locksmithctl, "policy", "--rollouts-only"); !strings.Contains(out, "reboot anyway: old") {
		t.Errorf("the policy does not name the agent that ignores it:\n%s", out)
	}
	g.run(release+"/locksmithctl", "policy", "--breaker", "5")
	if out := g.run(harness.Locksmithctl, "policy"); !strings.Contains(out, "only in rollouts") {
		t.Errorf("the release has reset the policy:\n%s", out)
	}

	g.keepUpdatingSlot(release)

	started := g.run(harness.Locksmithctl, "rollout", "start", "--update")
	if !strings.Contains(started, "old: REFUSED: its agent is of a release that cannot update") {
		t.Errorf("the start does not say that the agent is unable:\n%s", started)
	}
	// An agent reads all rollouts of its group at once. So when it follows the next one, it has passed over the update.
	g.run(release+"/locksmithctl", "rollout", "start")
	old.AwaitDown()
	if id := regexp.MustCompile(`Started rollout (\w+)`).FindStringSubmatch(started)[1]; strings.Contains(old.Log(), id) {
		t.Errorf("the agent has followed the update %s", id)
	}
}

// keepUpdatingSlot checks that the dead-holder policy of a release frees the slot of a reboot, but not that of an update.
func (g *mixedGroup) keepUpdatingSlot(release string) {
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{g.store}})
	testenv.Must(g.T, err)
	defer client.Close()
	group, err := slots.NewGroup(client, slots.DefaultPrefix, slots.DefaultGroup)
	testenv.Must(g.T, err)
	slot, err := group.Acquire(harness.Context(g.T), slots.Record{ID: "new", TakenBy: slots.TakenByAgent})
	testenv.Must(g.T, err)
	testenv.Must(g.T, slot.SetPhase(harness.Context(g.T), slots.Updating, "boot", ""))
	g.run(harness.Locksmithctl, "policy", "--dead-holder", "release-after", "--dead-after", "1s")
	time.Sleep(time.Second)
	if _, err := g.try(release+"/locksmithctl", "lock", "other"); err == nil {
		g.Fatal("the release frees the slot of an update")
	}
	testenv.Must(g.T, slot.SetPhase(harness.Context(g.T), slots.Rebooting, "boot", ""))
	harness.Await(g.T, "the policy does not free the slot of a reboot", func() bool {
		_, err := g.try(release+"/locksmithctl", "lock", "other")
		return err == nil
	})
	g.run(harness.Locksmithctl, "unlock", "other")
}
