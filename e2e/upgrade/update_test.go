//go:build long

package upgrade

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/slots"
)

// TestLastReleaseKeepsTheSlotOfAnUpdate checks that its dead-holder policy frees the slot of a reboot, but not that of an update.
func TestLastReleaseKeepsTheSlotOfAnUpdate(t *testing.T) {
	t.Parallel()
	release := filepath.Dir(harness.Released)
	g := &mixedGroup{T: t, store: harness.StartSpec(t, cluster.Spec{Plain: true}).Endpoints()[0]}
	client, err := slots.NewClient(slots.ClientConfig{Endpoints: []string{g.store}})
	testenv.Must(t, err)
	defer client.Close()
	group, err := slots.NewGroup(client, slots.DefaultPrefix, slots.DefaultGroup)
	testenv.Must(t, err)
	slot, err := group.Acquire(harness.Context(t), slots.Request{ID: "new", TakenBy: slots.TakenByAgent})
	testenv.Must(t, err)
	testenv.Must(t, slot.SetPhase(harness.Context(t), slots.Updating, "boot", ""))
	g.run(harness.Locksmithctl, "policy", "--dead-holder", "release-after", "--dead-after", "1s")
	time.Sleep(time.Second)
	if _, err := g.try(release+"/locksmithctl", "lock", "other"); err == nil {
		t.Fatal("the release frees the slot of an update")
	}
	testenv.Must(t, slot.SetPhase(harness.Context(t), slots.Rebooting, "boot", ""))
	harness.Await(t, "the policy does not free the slot of a reboot", func() bool {
		_, err := g.try(release+"/locksmithctl", "lock", "other")
		return err == nil
	})
}
