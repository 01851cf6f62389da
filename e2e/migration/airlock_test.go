//go:build long

package migration

import (
	"strings"
	"testing"

	"github.com/coordd/coordd/e2e/internal/agenttest"
	"github.com/coordd/coordd/e2e/internal/cluster"
	"github.com/coordd/coordd/e2e/internal/harness"
)

// TestAirlock follows the steps for a group that has two slots in airlock.
func TestAirlock(t *testing.T) {
	t.Parallel()
	store := harness.StartSpec(t, cluster.Spec{Plain: true, Flags: []string{"--fleet-lock", "--fleet-lock-groups", "workers"}})
	r := &row{T: t, store: store.Endpoints()[0], group: "workers"}
	var steps []string
	for _, code := range quoted(section(t, "Zincati with airlock")) {
		if strings.HasPrefix(code, "locksmithctl ") {
			steps = append(steps, code)
		}
	}
	if len(steps) != 2 {
		t.Fatalf("the steps have the commands %q, want two", steps)
	}
	zincati := func(id string) agenttest.Zincati {
		return agenttest.Zincati{BaseURL: r.store + "/fleetlock/", Group: r.group, ID: id}
	}

	r.run(steps[0])
	zincati("a").Unlock(t) // it got its slot from airlock
	if zincati("a").Lock(t) {
		t.Error("a machine gets a slot while others may still get one from airlock")
	}
	r.run(steps[1])
	if !zincati("a").Lock(t) || !zincati("b").Lock(t) || zincati("c").Lock(t) {
		t.Error("the group does not have two slots")
	}
	m := r.machine("agent")
	start(m)
	m.AwaitLog("state=queued")
	zincati("a").Unlock(t)
	m.AwaitDown()
}
