package agent

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/internal/update"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
)

// What can become of an update. The default seeds must come to each.
const (
	updateSucceeds    = "the update succeeds"
	updateNeedsReboot = "the update succeeds, and needs a reboot"
	updateFails       = "the update fails"
	updateLosesPower  = "the power fails during the update"
	updateLosesAgent  = "the agent is killed during the update"
	updateIsRepeated  = "a failed update runs again"
)

var updateFates = []string{updateSucceeds, updateNeedsReboot, updateFails, updateLosesPower, updateLosesAgent, updateIsRepeated}

func updateInputs() []fleetInput {
	during := func(fate string, weight int, apply func(*fleet, *node) bool) fleetInput {
		return fleetInput{fate, weight, func(f *fleet, n *node) bool {
			if !n.is().updating {
				return false
			}
			f.seen.Store(fate, true)
			return apply(f, n)
		}}
	}
	return []fleetInput{
		during(updateSucceeds, 10, (*fleet).finishUpdate),
		during(updateNeedsReboot, 10, func(f *fleet, n *node) bool { f.update(n); return f.finishUpdate(n) }),
		during(updateFails, 10, func(_ *fleet, n *node) bool { n.stopUpdate("status 100"); return true }),
		during(updateLosesPower, 10, (*fleet).crash),
		during(updateLosesAgent, 10, (*fleet).restartAgent),
		{"an operator unlocks the update", 2, func(f *fleet, n *node) bool { return n.is().updating && f.unlockUpdate(n) }},
		{"an operator accepts the failed update", 2, (*fleet).acceptUpdate},
		{"an operator retries the update", 30, (*fleet).retryUpdate},
	}
}

// beginWithUpdate takes the first canary to a fate. Random events alone seldom get that far.
func (f *fleet) beginWithUpdate(fate string) {
	names := []string{string(rules.RolloutUpdate), runs, runs}
	if fate == updateIsRepeated {
		names = append(names, updateFails, runs, runs, "an operator retries the update", runs, runs)
	} else {
		names = append(names, fate)
	}
	f.applyNamed(f.nodes[0], names...)
}

func (h nodeHost) StartUpdate(ctx context.Context, unit string) error {
	f, n := h.node.fleet, h.node
	f.checkUpdateStart(n)
	f.seen.Store(rules.RolloutUpdate, true)
	if n.is().updateFailed {
		f.seen.Store(updateIsRepeated, true)
	}
	n.change(func(t *truth) { t.updating, t.updateFailed = true, false })
	n.isUpdateUnlocked = false
	return h.simulated.StartUpdate(ctx, unit)
}

// checkUpdateStart checks an agent that starts the unit.
func (f *fleet) checkUpdateStart(n *node) {
	if t := n.is(); t.updating {
		f.addViolation(n.id, "started its update twice")
	} else if !t.drained {
		f.addViolation(n.id, "updated without a drain")
	}
	if f.repository != nil && !n.manager().isPrepared() {
		f.addViolation(n.id, "updated without a preparation")
	}
	if f.paused {
		f.addViolation(n.id, "updated during a pause")
	}
	if !slices.ContainsFunc(f.activeRollouts(), func(r *rollout.Rollout) bool { return r.Update && r.Paused == nil }) {
		f.addViolation(n.id, "updated without a rollout that runs")
	}
}

// checkNoUpdate checks a step that would harm a package manager, or the users of its machine.
func (f *fleet) checkNoUpdate(n *node, step string) {
	if n.is().updating {
		f.addViolation(n.id, step+" during its update")
	}
}

// checkUpdateSlots checks that only an operator releases the slot of an update that runs or has failed.
func (f *fleet) checkUpdateSlots() {
	for _, n := range f.nodes {
		if t := n.is(); !t.updating && !t.updateFailed || n.isUpdateUnlocked {
			continue
		}
		_, err := f.group.Find(f.Context(), n.id)
		if errors.Is(err, slots.ErrNotHeld) {
			f.addViolation(n.id, "has lost the slot of its update")
		}
		f.check(slots.UnlessEnded(err))
	}
}

func (n *node) stopUpdate(failure string) {
	n.machine.update.result = &update.Result{Failure: failure}
	n.change(func(t *truth) { t.updating, t.updateFailed = false, failure != "" })
}

// finishUpdate installs a package that restarts the service.
func (*fleet) finishUpdate(n *node) bool {
	if !n.is().updating {
		return false
	}
	n.stopUpdate("")
	isBroken := n.suffer(startFails) != nil
	n.change(func(t *truth) { t.stopped, t.starting = isBroken, !isBroken })
	return true
}

// unlockUpdate is an operator who decides that the machine does not count for the limit.
func (f *fleet) unlockUpdate(n *node) bool {
	slot, err := f.group.Find(f.Context(), n.id)
	if f.check(slots.UnlessEnded(err)); err != nil {
		return false
	}
	f.check(slot.Unlock(f.Context(), "ann", "", time.Now()))
	n.isUpdateUnlocked = true
	n.change(func(t *truth) { t.writtenOff = !t.serves() })
	return true
}

// acceptUpdate goes by what the agent says: a success that it has not seen before a power cut counts as a failure.
func (f *fleet) acceptUpdate(n *node) bool {
	return n.runsAgent() && n.agent.State() == Failed && n.agent.why.Has(reason.UpdateFailed) && f.unlockUpdate(n)
}

func (f *fleet) retryUpdate(n *node) bool { return n.is().updateFailed && f.retryRollout(n) }

// retryRollout retries a machine that has failed in the update rollout, for whatever reason.
func (f *fleet) retryRollout(n *node) bool {
	active := f.activeRollouts()
	i := slices.IndexFunc(active, func(r *rollout.Rollout) bool { return r.Update })
	if i < 0 {
		return false
	}
	all, err := f.group.Snapshot(f.Context())
	f.check(err)
	v, err := f.rollouts.Read(f.Context(), active[i], all)
	f.check(err)
	failed := slices.DeleteFunc(slices.Clone(v.Targets), func(m rollout.Machine) bool { return m.ID != n.id || m.Progress.State != rollout.Failed })
	if len(failed) == 0 {
		return false
	}
	f.check(f.rollouts.Retry(f.Context(), v, failed, time.Now()))
	f.notifyFollowers()
	return true
}

// A restart may begin while the machine updates. The reboot must not cut it off, and must follow all the same.
func TestRebootAfterAnUpdateWaitsForARestart(t *testing.T) {
	inFleet(t, 0, new(sync.Map), func(f *fleet) {
		n := f.nodes[0]
		f.beginWithUpdate(updateNeedsReboot)
		f.restartCommand(n)
		f.pass(fleetTick)
		f.run(n)
		if !n.runsCommand() {
			f.Fatalf("the restart is over, and the machine is %s", n.describe())
		}
		n.why("restart of " + web)
		if f.settle(); len(f.violations) > 0 {
			f.Error(f.violations)
		}
	})
}
