package agent

import (
	"fmt"
	"sync"
	"testing"

	"github.com/coordd/coordd/e2e/testenv"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/rollout"
)

// What can happen to the repository of a fleet with the shipped units.
const (
	mirrorFails        = "the mirror fails"
	mirrorHangs        = "the mirror hangs"
	mirrorRecovers     = "the mirror recovers"
	versionAppears     = "a version appears"
	versionIsWithdrawn = "a version is withdrawn"
)

func repositoryInputs() []fleetInput {
	change := func(name string, weight int, do func(*repository)) fleetInput {
		return fleetInput{name, weight, func(f *fleet, _ *node) bool {
			before := *f.repository
			do(f.repository)
			return *f.repository != before
		}}
	}
	return []fleetInput{
		change(mirrorFails, 1, func(r *repository) { r.isDown = true }),
		change(mirrorHangs, 1, func(r *repository) { r.hangs = true }),
		change(mirrorRecovers, 10, func(r *repository) { *r = repository{version: r.version} }),
		change(versionAppears, 2, func(r *repository) { r.version++ }),
		change(versionIsWithdrawn, 1, func(r *repository) { r.version = max(0, r.version-1) }),
		{"an operator retries the rollout", 10, (*fleet).retryRollout},
	}
}

// inputs returns the events that can happen in this fleet.
func (f *fleet) inputs() []fleetInput {
	if f.repository == nil {
		return fleetInputs()
	}
	return append(fleetInputs(), repositoryInputs()...)
}

// useShippedUnits makes all agents prepare their updates.
func (f *fleet) useShippedUnits() {
	f.repository = &repository{version: 2}
	for _, n := range f.nodes {
		n.manager().repository = f.repository
	}
}

// checkPreparation checks an agent after each step: only a machine with its packages may wait for a slot or be drained
// for an update, and the package manager does one thing at a time.
func (f *fleet) checkPreparation(n *node) {
	if f.repository == nil {
		return
	}
	isOnItsWay := n.agent.State() == Queued || n.agent.State() == Draining
	if isOnItsWay && n.agent.participant.RequestsUpdate() && n.agent.stepError == "" && !n.manager().isDownloaded {
		f.addViolation(n.id, "goes on without its packages")
	}
	if n.manager().running.Step != "" {
		f.checkNoUpdate(n, "prepared")
	}
	for _, why := range n.agent.why {
		f.seen.Store(why.Code, true)
	}
	for _, task := range n.agent.participant.Tasks {
		f.seen.Store(task.Progress.Reason.Code, true)
	}
}

// TestExploreFleetThatPrepares is TestExploreFleet with the shipped units, and a repository that fails and changes.
func TestExploreFleetThatPrepares(t *testing.T) {
	t.Parallel()
	openings := []struct {
		event string // between the first canary's record and its download
		want  reason.Code
	}{
		{versionAppears, reason.Updating},
		{mirrorFails, reason.PrepareFailed},
		{mirrorHangs, reason.Preparing},
		{versionIsWithdrawn, reason.VersionsGone},
	}
	count := testenv.Rounds(1, max(1, *seeds/3))
	for seed := *firstSeed; seed < *firstSeed+count; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inFleet(t, seed, new(sync.Map), func(f *fleet) {
				opening := openings[int(seed)%len(openings)]
				f.useShippedUnits()
				f.applyNamed(f.nodes[0], string(rules.RolloutUpdate), "step", "step", opening.event, runs)
				if _, ok := f.seen.Load(opening.want); !ok {
					f.Errorf("the canary has not come to %s", opening.want)
				}
				f.explore(seed)
			})
		})
	}
}

func TestFleetExplorerReportsAnUnpreparedUpdate(t *testing.T) {
	inFleet(t, 0, new(sync.Map), func(f *fleet) {
		n := f.nodes[0]
		f.beginRollout(rollout.Request{Update: true})
		f.step(n)
		f.useShippedUnits() // behind the agent's back
		f.run(n)
		if got, want := fmt.Sprint(f.violations), "[m0 goes on without its packages m0 updated without a preparation]"; got != want {
			f.Errorf("the explorer reported %s, want %s", got, want)
		}
	})
}
