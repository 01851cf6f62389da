package agent

import (
	"fmt"
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
)

// Faults that locksmith has not caused. The default seeds must come to each.
const (
	databaseDies   = "the database dies, which all checks need"
	serviceCrashes = "the service crashes"
)

const (
	databaseReturns = "the database returns"
	deadlinePasses  = "the deadline of the checks passes"
)

func healthInputs() []fleetInput {
	return []fleetInput{
		{databaseDies, 1, func(f *fleet, _ *node) bool { f.seen.Store(databaseDies, true); return !f.isDatabaseDead.Swap(true) }},
		{databaseReturns, 10, func(f *fleet, _ *node) bool { return f.isDatabaseDead.Swap(false) }},
		{serviceCrashes, 3, (*fleet).crashService},
		{deadlinePasses, 1, func(f *fleet, _ *node) bool { f.pass(fleetSoak); return true }},
	}
}

// crashService breaks a machine that is idle or waits, and lets its agent poll. Before that, nobody can know.
func (f *fleet) crashService(n *node) bool {
	if !n.takesCommands() || !n.agent.State().isWithoutSlot() {
		return false
	}
	f.pass(n.agent.Settings.Poll)
	if !n.is().serves() {
		return false
	}
	f.seen.Store(serviceCrashes, true)
	n.change(func(t *truth) { t.stopped, t.crashed = true, true })
	return f.step(n)
}

// checkTakeDown checks a machine that we are about to take out of service. If it serves, all others that do not serve count,
// whether we or a fault took them down.
func (f *fleet) checkTakeDown(n *node) {
	if n.group == nil || !n.is().serves() || f.isDatabaseDead.Load() {
		return
	}
	if out := f.outOfService(func(*node) bool { return false }); len(out) >= f.max {
		f.addViolation(n.id, fmt.Sprintf("was taken down beside %s, and the limit is %d", strings.Join(out, ", "), f.max))
	}
}

// beginWithRelapse updates and reboots both canaries, and then lets one cause fail their checks for too long.
func (f *fleet) beginWithRelapse() {
	canaries := f.nodes[:fleetSize/2]
	f.applyNamed(canaries[0], string(rules.RolloutUpdate))
	for _, n := range canaries {
		f.applyNamed(n, runs, runs, updateSucceeds, runs, boots, runs, runs)
	}
	f.applyNamed(canaries[0], databaseDies)
	for _, n := range slices.Repeat(canaries, 2) {
		f.applyNamed(n, deadlinePasses, runs, runs)
	}
	f.applyNamed(canaries[0], readsStatus, databaseReturns, retriesAll)
}
