package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/host/bus"
	"github.com/coordd/coordd/locksmith/internal/pipeline/handover"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has the way down, from the grant of the slot to the request to logind: Holding, Draining, Rebooting and Gone.
// clearance.go has the last check before that request, and update.go the update that may come before it.

// attempt is the data of the states from Holding to the reboot.
type attempt struct {
	doubtSince   time.Time   // since when the brakes give no answer
	soleServices reason.List // the services that no other machine takes over, as last logged

	manual *manualReboot // nil: no command has asked for the attempt
}

// begin begins an attempt to reboot in the state at. That is Holding, unless the agent continues the attempt of an earlier agent.
func (a *Agent) begin(at State, now time.Time, why ...reason.Reason) {
	a.attempt = attempt{}
	a.aborted = aborted{}
	a.arrival = arrival{}
	if at != Holding && !a.journal.IsDrained() {
		a.journal.SetDrained(a.BootID)
	}

	// Hooks may have taken the machine out of service, even if the journal has no record of that.
	mayHaveRunHooks := at != Holding && len(a.Settings.HooksOf("before")) > 0
	if a.journal.Outage.BootID == a.BootID || mayHaveRunHooks {
		a.touch()
	}
	a.transition(at, now, why...)
}

// touch records that the machine may be out of service from now on, so that it keeps its slot until it is healthy. Without a slot,
// it does nothing.
func (a *Agent) touch() {
	if a.slot() == nil {
		return
	}
	if a.journal.Outage.BootID != a.BootID {
		a.journal.SetOutage(journal.Outage{BootID: a.BootID})
	}
	a.pipeline.Touch()
}

// ready reports whether the machine may continue towards its reboot. If not, it has either given up the attempt, or must sleep for
// the duration idle because logged-in users have time left.
func (a *Agent) ready(ctx context.Context, now time.Time) (ready bool, idle time.Duration, err error) {
	if a.slot() != nil && a.slot().Record.Group != a.Group.Name() {
		a.abort(now, Idle, reason.New(reason.Moved, "the machine is in group "+a.Group.Name()+" now"))
		return false, 0, nil
	}
	if why := a.whyWithdrawn(now); len(why) > 0 {
		a.abort(now, Idle, why...)
		return false, 0, nil
	}

	// Check the request and all rules again. If nothing objects, ask the brakes, and warn the users who are logged in.
	clock := setup.ClockFrom(now)
	a.notice.SetPlaceholder(ctx)
	next, why, err := a.check(ctx, now)
	// check returns Queued if nothing forbids the reboot.
	if err == nil && next == Queued {
		if failure := a.updater.WhyNoReboot(); len(failure) > 0 {
			a.abort(now, Idle, failure...)
			return false, 0, nil
		}
		if stopped, err := a.applyBrakes(ctx, clock); stopped {
			return false, 0, err
		}
		var operator bus.Person // whose logins do not delay the attempt
		if a.isManual() {
			operator = a.attempt.manual.Operator
		}
		why, idle = a.notice.WarnUsers(ctx, a.requests.Wanted, operator, clock()) // their time begins after the checks above
		next, err = Blocked, ctx.Err()
	}

	isLocked := a.hasBorrowedSlot() && a.slot().Record.TakenBy == slots.TakenByOperator
	switch {
	case err != nil:
		return false, 0, err
	case len(why) == 0 && isLocked: // the operator who ran 'locksmithctl lock' may have drained the machine, so the limits are not checked
		return true, 0, nil
	case len(why) == 0: // another machine may have gone down since the grant
		err := a.withChecks(clock()).CheckRoom(ctx)
		return err == nil, 0, a.abortIfRefused(now, err)
	case idle > 0: // the users have time left
		a.waits(why...)
	case next == Blocked && !why.Has(reason.RolloutPaused, reason.RolloutExpired, reason.AwaitsRollout, reason.Preparing, reason.PrepareFailed):
		a.abortBlocked(now, why)
	default: // the request has ended, or must wait for its window or its rollout
		a.abort(now, Idle, why...)
	}
	return false, min(idle, a.Settings.Poll), nil
}

// advance records a phase, and then enters its state. If the grant has ended, or a restart
// on the machine is not over, the machine gives up.
func (a *Agent) advance(ctx context.Context, now time.Time, next State, phase slots.Phase) error {
	var note string
	if a.isManual() { // the slot may have been taken for another reason
		note = a.requests.Wanted
	}
	if err := a.record(ctx, phase, note); err != nil {
		return a.abortIfRefused(now, err)
	}
	a.transition(next, now)
	return nil
}

// hold is the step of Holding.
func (a *Agent) hold(ctx context.Context, now time.Time) (time.Duration, error) {
	if a.updater.NeedsRecheck(a.since, now) {
		a.updater.BeginRecheck(now)
		a.transition(Rechecking, now)
		return 0, nil
	}
	if ready, idle, err := a.ready(ctx, now); !ready {
		return idle, err
	}
	// A borrowed slot stays in the phase Held, because after a crash no agent would end its phase Draining.
	if a.hasBorrowedSlot() {
		return 0, a.advance(ctx, now, Draining, slots.Held)
	}
	return 0, a.advance(ctx, now, Draining, slots.Draining)
}

// drain is the step of Draining.
func (a *Agent) drain(ctx context.Context, now time.Time) error {
	clock := setup.ClockFrom(now)
	a.notice.SetPlaceholder(ctx)
	a.updater.BeforeDrain(ctx)
	a.silence(ctx)
	isHandedOver, err := a.recordAndHandOver(ctx, clock)
	if err != nil && ctx.Err() == nil {
		a.abort(clock(), BackingOff, reason.New(reason.ActionFailed, "cannot record the running services: "+err.Error()))
	}
	if err != nil || !isHandedOver {
		return ctx.Err()
	}

	// The journal comes first, so that the next agent undrains the machine if this one crashes in a hook.
	a.journal.SetDrained(a.BootID)
	stop := a.runBefore(ctx, clock)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if stop != nil {
		a.abort(clock(), stop.next, stop.why...)
		return nil
	}
	a.transition(Drained, now)
	return a.updateOrReboot(ctx, clock())
}

// recordAndHandOver lists the running daemons, hands over the elected services, and then saves the lists. The daemons are listed
// first, because the handover can make their clients crash. If a service refuses, the attempt has ended.
func (a *Agent) recordAndHandOver(ctx context.Context, clock func() time.Time) (isHandedOver bool, _ error) {
	began := clock()
	forUpdate, err := a.updater.RecordDaemons(ctx, began)
	if err != nil {
		return false, err
	}
	forReboot, err := a.bootCheck.Record(ctx, began)
	if err != nil {
		return false, err
	}

	if !a.obeyHandover(ctx, clock, a.current().BeginHandover(ctx)) {
		return false, nil
	}

	if err := a.updater.KeepDaemons(ctx, forUpdate, began); err != nil {
		return true, err
	}
	return true, a.bootCheck.Keep(ctx, forReboot, began)
}

// updateOrReboot is the step of Drained.
func (a *Agent) updateOrReboot(ctx context.Context, now time.Time) error {
	if a.participant.RequestsUpdate() {
		a.transition(Updating, now)
		return nil
	}
	return a.beginRebooting(ctx, setup.ClockFrom(now))
}

// beginRebooting moves a drained machine to Rebooting, where only its last checks remain. It checks the brakes first, so that the
// history does not show a reboot that was stopped. The slot must get the phase Rebooting, or the next agent could mistake the
// reboot for a restart of the agent.
func (a *Agent) beginRebooting(ctx context.Context, clock func() time.Time) error {
	if stopped, err := a.applyBrakes(ctx, clock); stopped {
		return err
	}
	return a.advance(ctx, clock(), Rebooting, slots.Rebooting)
}

// obeyHandover reports whether the machine has withdrawn from its elected services. If one refuses, it gives up the attempt.
func (a *Agent) obeyHandover(ctx context.Context, clock func() time.Time, verdict handover.Verdict) bool {
	if ctx.Err() != nil {
		return false
	}
	if verdict.FailsUpdate {
		a.updater.FailHandover(ctx, verdict.Refusals[0], clock())
		a.abort(clock(), Idle, verdict.Refusals...)
		return false
	}
	if len(verdict.Refusals) > 0 {
		a.abortBlocked(clock(), verdict.Refusals)
		return false
	}

	for _, warning := range verdict.Warnings {
		if !slices.Contains(a.attempt.soleServices, warning) {
			a.Log.Warn(warning.String())
		}
	}
	a.attempt.soleServices = verdict.Warnings
	return true
}

// runBefore runs the programs before a reboot, until one fails or a brake stops them. It returns nil if all have run. A brake does
// not kill a running program: what that has started elsewhere could go on, and drain the machine again after the undrain.
func (a *Agent) runBefore(ctx context.Context, clock func() time.Time) (s *stop) {
	err := a.runHooks(ctx, "before", func() (err error) {
		if s, err = a.brakes(ctx, clock); s != nil {
			return s.why[0]
		}
		a.Warn("cannot check whether the drain must stop", err) // the drain goes on, but the reboot will need an answer
		a.touch()
		return nil
	})
	if hasFailed := err != nil && ctx.Err() == nil; s != nil || !hasFailed {
		return s
	}

	why := reason.Of(err, reason.DrainFailed)
	a.participant.Fail(why, clock())
	a.Metrics.reboots.WithLabelValues("refused").Inc()
	return &stop{BackingOff, reason.List{why}}
}

// reboot is the step of ClearedToReboot.
func (a *Agent) reboot(ctx context.Context, now time.Time) error {
	defer a.revokeClearance(now)
	clock := setup.ClockFrom(now)
	if confirmed, err := a.confirmClearance(ctx, clock); !confirmed {
		return err
	}

	// The command and the rollouts commit to the reboot, so that neither asks for it a second time.
	now = clock()
	a.notice.RemovePlaceholder(ctx)
	if a.isManual() && !a.attempt.manual.Commit() {
		a.abort(now, Idle, a.attempt.manual.Progress().Why...)
		return nil
	}
	if err := a.participant.Commit(now); err != nil {
		a.abort(now, BackingOff, reason.Of(err, reason.ActionFailed))
		return nil
	}
	return a.ask(ctx, now)
}

const uncertainTimeout = 2 * time.Minute // how long after an uncertain answer the machine may still go down

// ask requests the reboot. If the answer leaves open whether the machine goes down, the
// machine keeps its slot.
func (a *Agent) ask(ctx context.Context, now time.Time) error {
	rebootCtx, cancel := context.WithTimeout(ctx, a.callTimeout())
	defer cancel()
	err := a.Machine.Reboot(rebootCtx)
	switch {
	case err == nil:
		a.Metrics.reboots.WithLabelValues("started").Inc()
		a.transition(Gone, now)
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, bus.ErrUncertain):
		a.transition(Asked, now, reason.Of(err, reason.ActionFailed))
	default:
		a.abortRefused(now, err)
	}
	return nil
}

const askedPoll = time.Second // between two checks whether the machine goes down

// goDown is the step of Asked, Gone and ShuttingDown. It notices when the machine stays up: after an
// uncertain answer, or because an operator cancels the shutdown while logind delays it. If
// a program reboots the machine, logind may not know about the shutdown.
func (a *Agent) goDown(ctx context.Context, now time.Time) (time.Duration, error) {
	checkCtx, cancel := context.WithTimeout(ctx, setup.CheckTimeout)
	defer cancel()
	down, err := a.Machine.GoingDown(checkCtx)
	switch {
	case err != nil:
		return 0, err
	case down && a.state == Gone:
		a.transition(ShuttingDown, now)
		return askedPoll, nil
	case down, a.state == Asked && now.Sub(a.since) < uncertainTimeout:
		return askedPoll, nil
	case a.state == Gone: // logind does not know of the shutdown, so the agent could not see a cancellation, and ends
		a.over = true
	case a.state == ShuttingDown:
		a.abortRefused(now, bus.ErrCancelled)
	default: // the reason of Asked is the answer of logind
		a.abortRefused(now, a.why[0])
	}
	return 0, nil
}
