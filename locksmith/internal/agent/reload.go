package agent

import (
	"context"
	"reflect"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/config"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file applies changed settings to a running agent. The agent keeps its state, and so its slot, its position in the queue and
// the requests that it has handled. Most settings apply to the next step. Group and Self say where the machine is in the store, so
// a change of these waits until the machine has no slot there.

var errMoved = reason.New(reason.Moved, "the store, the group, the id or the strategy of the machine has changed")

// refresh applies those of the newest settings that may change in any state, and returns the whole new configuration. It returns
// nil if the agent has no source of settings. It also does once the agent has asked for the reboot, because the shutdown must be
// watched with the settings that requested it.
func (a *Agent) refresh() *Config {
	if a.Latest == nil || a.state.isGoingDown() {
		return nil
	}
	next := a.Latest(a.Group)
	if next.Settings != a.Settings { // the new settings may allow other rollouts
		a.participant.Expire()
	}
	// 'locksmithctl lock' learns from the status which member of the store runs on this machine, so look that up again.
	if next.Settings.Machine.StoreMember != a.Settings.Machine.StoreMember {
		a.presence.DoubtMember()
	}
	a.Settings, a.Machine, a.Schedule, a.Notes, a.OthersReboot = next.Settings, next.Machine, next.Schedule, next.Notes, next.OthersReboot
	a.DroppedSettings = next.DroppedSettings
	if next.Group == a.Group { // with another group, the new Units use another client: see useStoreOf
		a.participant.Units = next.Units
	}
	a.Metrics.schedule.Store(next.Schedule)
	return next
}

// reload takes over the newest settings. moved is true if the agent has left its queue and its session.
func (a *Agent) reload(ctx context.Context, now time.Time) (moved bool) {
	checkedMachine := a.Machine
	next := a.refresh()
	if next == nil {
		return false
	}
	if a.Machine != checkedMachine { // the new settings may have other blockers
		a.revokeClearance(now)
	}

	isOff := next.Settings.Strategy == config.StrategyOff
	hasOtherKeys := next.Group != a.Group || next.Self.ID != a.Self.ID
	isElsewhere := isOff || hasOtherKeys
	if !isElsewhere && reflect.DeepEqual(next.Self, a.Self) {
		a.participant.AllowRestarts()
		return false
	}
	if !a.participant.StopRestart() { // the restart of a unit has a slot of its own, so wait until it has ended
		return false
	}

	// A machine that only waits can move at once.
	if a.state == Starting || a.state.isWithoutSlot() {
		a.moveTo(ctx, next, now)
		a.over = isOff
		return true
	}

	// Any other machine stays where it is, unless the new settings lead to the same slot.
	if !isElsewhere {
		// Without a slot, the new stage, priority and zone apply at once. A failed canary that was unlocked may never become idle,
		// and an operator must be able to move it to a later stage.
		if a.slot() == nil {
			a.Self.Stage, a.Self.Priority, a.Self.Zone = next.Self.Stage, next.Self.Priority, next.Self.Zone
		}
		return false
	}
	if slot := a.sameSlot(ctx, next); slot != nil {
		a.presence.Waiter.Detach() // keep the old status until its lease ends, or the holder would count as absent
		a.pipeline.Drop()
		a.pipeline.Hold(slot)
		a.useStoreOf(next)
		return true
	}

	// An attempt that can still be stopped ends, so that the machine can move soon.
	if a.state.isOneOf(Holding, Draining, Drained, Updating, ClearedToUpdate, Rebooting, ClearedToReboot) {
		a.abort(now, Idle, errMoved)
	}
	a.Notes = append(slices.Clone(a.Notes), errMoved.Error()+"; that applies when this reboot is over")
	return false
}

// sameSlot returns the machine's slot if the new settings lead to it too, as after a change of the endpoints or of the
// password. The old ones may never work again.
func (a *Agent) sameSlot(ctx context.Context, next *Config) *slots.Slot {
	held := a.slot()
	if held == nil || next.Group == nil || next.Group.Name() != a.Group.Name() || next.Self.ID != a.Self.ID {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, setup.StoreTimeout)
	defer cancel()
	slot, err := next.Group.Find(ctx, a.Self.ID)
	// The fence alone does not identify the slot, because another store can have the same one.
	if err != nil || slot.Fence() != held.Fence() || slot.Record.Claim != held.Record.Claim || !slot.Record.Since.Equal(held.Record.Since) {
		return nil
	}
	return slot
}

// moveTo ends the machine's session in its group, and takes over its new place. It does not wait for a store that is gone:
// that may be why the settings have changed.
func (a *Agent) moveTo(ctx context.Context, next *Config, now time.Time) {
	if a.state == Queued {
		a.Warn("cannot leave the queue; the entry ends with its lease", a.presence.LeaveQueue(ctx))
		a.transition(Idle, now, note("the settings have changed"))
	}
	a.presence.Close()

	a.Self, a.Log = next.Self, next.Log
	a.useStoreOf(next)
	a.expireComparison()
	a.terms, a.hasTerms = admission.Terms{}, false
	a.presence.DoubtMember()
}

// useStoreOf makes all parts use the client of the new settings.
func (a *Agent) useStoreOf(next *Config) {
	a.Group, a.Rollouts, a.participant.Units = next.Group, next.Rollouts, next.Units
	a.presence.Join(a.foreignInQueue)
	a.participant.Leave()
	a.stopPolls()
}
