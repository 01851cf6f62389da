package agent

import (
	"context"
	"errors"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/update"
	"github.com/coordd/coordd/locksmith/internal/rollout"
	"github.com/coordd/coordd/locksmith/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// mayUpdate reports whether the attempt has not passed the step in which it would update the machine.
func (a *Agent) mayUpdate() bool {
	return a.state != Rebooting && (a.state != Updating || !a.updated)
}

// prepareUpdate returns why a requested update could not start. Then the machine is not drained for it.
func (a *Agent) prepareUpdate(ctx context.Context) reason.List {
	if !a.participant.RequestsUpdate() {
		return nil
	}
	unit := a.Settings.Rollouts.Update
	if err := a.Machine.PrepareUpdate(ctx, unit); err != nil {
		return reason.List{{Code: reason.UpdateUnfit, Subject: unit, Detail: err.Error()}}
	}
	return nil
}

// noteHealthBeforeDrain lets survey tell what the drain has broken from what was broken before.
func (a *Agent) noteHealthBeforeDrain(ctx context.Context) {
	if a.participant.RequestsUpdate() && (!a.journal.IsDrained() || a.journal.Update.IsSet()) {
		_, err := a.CheckHealth(ctx)
		a.wasSick = err != nil
	}
}

// update is the step of Updating.
func (a *Agent) update(ctx context.Context, now time.Time) (time.Duration, error) {
	switch {
	case a.journal.Update.IsRunning:
		return a.awaitUpdate(ctx, now)
	case a.updated:
		return 0, a.afterUpdate(ctx, now)
	}
	clock, unit := setup.ClockFrom(now), a.Settings.Rollouts.Update // the brakes may load settings that were not checked
	if may, idle, err := a.mayAct(ctx, clock, func() { a.survey(ctx) }); !may {
		return idle, err
	}
	if !a.participant.RequestsUpdate() { // its rollout has ended, and another request remains
		return 0, a.beginRebooting(ctx, clock)
	}
	return 0, a.startUpdate(ctx, unit, clock())
}

// survey notes how the drained machine is before its update. For a repair and after a relapse, the state before the first
// update counts.
func (a *Agent) survey(ctx context.Context) {
	_, failed := a.CheckHealth(ctx)
	if a.journal.Update.IsSet() {
		a.breaksChecks = a.journal.Update.UndrainsFirst || (failed != nil && a.drained && !a.wasSick)
		return
	}
	a.breaksChecks = failed != nil && (!a.wasSick || a.journal.LastUpdate.UndrainsFirst)
	if a.participant.HasRelapsed() {
		return
	}
	before, err := a.Machine.Packages(ctx)
	a.Warn("the report will not say which packages the update installs", err)
	a.journal.SetPackages(journal.BeforeUpdate, before)
}

// startUpdate starts the unit, when the store and the disk know of it.
func (a *Agent) startUpdate(ctx context.Context, unit string, now time.Time) error {
	if err := a.record(ctx, slots.Updating, ""); err != nil {
		return a.abortIfLost(now, err)
	}
	a.touch()
	a.journal.Failed = ""
	u := journal.Update{Unit: unit, BootID: a.BootID, IsRunning: true, UndrainsFirst: a.breaksChecks, NeedsRepair: a.journal.Update.NeedsRepair}
	if err := a.journal.BeginUpdate(u); err != nil {
		why := reason.New(reason.ActionFailed, "cannot record the update on the disk: "+err.Error())
		a.participant.Fail(why, now)
		a.abort(now, BackingOff, why)
		return nil
	}
	a.updated = true
	if a.startErr = a.participant.BeginUpdate(unit, now); a.startErr == nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), setup.StoreTimeout) // the next agent would find no result
		defer cancel()
		a.startErr = a.Machine.StartUpdate(ctx, unit)
	}
	return nil
}

// awaitUpdate checks no brake, and has no timeout: a package manager must not be interrupted. Its machine stays drained meanwhile.
func (a *Agent) awaitUpdate(ctx context.Context, now time.Time) (time.Duration, error) {
	unit := a.journal.Update.Unit
	a.waits(reason.Reason{Code: reason.Updating, Subject: unit})
	a.current().HandOver(ctx) // the update may restart the agent or a candidate
	err := a.unlessRestored(ctx, a.record(ctx, slots.Updating, ""), now)
	if errors.Is(err, slots.ErrNotHeld) {
		a.pipeline.Drop()
	}
	a.Warn("cannot confirm the slot; the update goes on", err)

	checkCtx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	result, err := a.Machine.UpdateResult(checkCtx, unit)
	if err != nil || result.IsRunning {
		return min(healthPoll, a.Settings.Poll), err
	}
	if result.Failure != "" && a.startErr != nil {
		result.Failure = "cannot start it: " + a.startErr.Error()
	}
	return 0, a.endUpdate(ctx, result.Failure, now)
}

// endUpdate records the result of the unit, and what it has installed.
func (a *Agent) endUpdate(ctx context.Context, failure string, now time.Time) error {
	before := a.journal.Packages(journal.BeforeUpdate)
	after, err := a.Machine.Packages(ctx)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	a.Warn("cannot list the packages after the update", err)
	var installed []string
	isKnown := len(before) > 0 && err == nil
	if isKnown {
		installed = update.Added(before, after)
	}
	u := a.journal.Update
	u.IsRunning, u.Installed = false, rollout.PackagesOf(installed).String()
	a.Log.Info("the update has ended", "unit", u.Unit, "failure", failure, "installed", installed)
	a.participant.EndUpdate(installed, isKnown, now)
	a.journal.Updated = now.UTC()
	if failure != "" {
		a.failUpdate(u, failure, now)
	} else {
		a.journal.SetPackages(journal.ByUpdate, installed)
		a.journal.SetUpdate(u)
	}
	a.waits()
	return nil
}

// afterUpdate reboots the machine if its triggers ask for that now, and otherwise verifies it.
func (a *Agent) afterUpdate(ctx context.Context, now time.Time) error {
	if a.journal.Update.Failure != "" {
		return a.verifyUpdate(ctx, now)
	}
	clock := setup.ClockFrom(now)
	checkCtx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	switch err := a.askTriggers(checkCtx, now); {
	case err != nil && (ctx.Err() != nil || now.Sub(a.journal.Updated) < setup.CheckTimeout):
		return err
	case err != nil:
		a.failUpdate(a.journal.Update, "cannot find out whether it needs a reboot: "+err.Error(), now)
		return nil
	case a.requests.IsOwn && a.participant.NeedReboot(): // the next step has the rollout among the requests
		return nil
	case a.requests.Wanted == "", a.requests.IsSpent(), a.slot() == nil:
		return a.verifyUpdate(ctx, clock())
	}
	var why reason.List
	err := a.InStore(ctx, func(ctx context.Context) (err error) {
		why, err = a.current().AwaitsKernel(ctx, clock())
		return err
	})
	if err != nil {
		why = reason.List{reason.New(reason.ActionFailed, "cannot confirm the reboot: "+err.Error())}
	}
	if len(why) > 0 && ctx.Err() == nil {
		a.abort(clock(), Idle, why...)
		return nil
	}
	return a.beginRebooting(ctx, clock)
}

// verifyUpdate begins to verify a machine that stays up after its update.
func (a *Agent) verifyUpdate(ctx context.Context, now time.Time) error {
	if err := a.notice.Unwarn(ctx); err != nil {
		return err
	}
	a.notice.EndPlaceholder(ctx, now)
	if a.journal.Update.Failure == "" {
		a.silence(ctx)
	}
	a.beginVerifying(ctx, Verifying, now, "the machine does not reboot after its update")
	return nil
}

// reviewUpdate is the part of start for an update that the last agent has not seen end.
func (a *Agent) reviewUpdate(ctx context.Context, now time.Time) error {
	if unit := a.participant.RunningUpdate(); unit != "" && !a.journal.Update.IsSet() { // the journal was damaged
		a.journal.SetUpdate(journal.Update{Unit: unit, BootID: a.BootID, IsRunning: true})
	}
	u := &a.journal.Update
	if !u.IsRunning {
		return nil
	}
	if u.BootID == a.BootID {
		a.current().HandOver(ctx) // the start may wait for the store
		return nil
	}
	result, err := a.Machine.UpdateResult(ctx, u.Unit) // a shutdown waits for the unit
	if err != nil {
		return err
	}
	if result.IsRunning || result.IsLost {
		result.Failure = "the machine went down while it ran"
	}
	return a.endUpdate(ctx, result.Failure, now)
}

// resumeUpdate goes on in the state Updating after a restart of the agent. slot is nil if the machine has none.
func (a *Agent) resumeUpdate(now time.Time, slot *slots.Slot) {
	if a.pipeline.Hold(slot); slot != nil {
		a.requests.Wanted, a.requests.Since = slot.Record.Reason, slot.Record.Since
	}
	a.begin(Updating, now, note("only the agent was restarted"))
	a.updated = a.journal.Update.IsSet()
}
