package agent

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/coordd/coordd/locksmith/internal/agent/journal"
	"github.com/coordd/coordd/locksmith/internal/agent/manual"
	"github.com/coordd/coordd/locksmith/internal/agent/setup"
	"github.com/coordd/coordd/locksmith/internal/pipeline"
	"github.com/coordd/coordd/locksmith/internal/pipeline/admission"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// 'locksmithctl reboot' takes a slot, and sends the agent a [manual.Call] through the control socket. The agent then makes one
// attempt from Holding on, with the usual steps. For that attempt, the call replaces the requests of the triggers and the rollouts.
// If the command ends early, the brakes stop the attempt.

// manualReboot is the data of an attempt that a command has asked for.
type manualReboot struct {
	*manual.Call

	deadline time.Time // the attempt is given up if it has not asked logind by then
	wanted   string    // why the triggers and the rollouts wanted a reboot before the call

	// isBorrowed says that the slot is not the agent's, as after 'locksmithctl lock'. If the machine stays up, its holder
	// gets it back.
	isBorrowed bool
}

// manualSlack is how much longer than its warnings and hooks a manual reboot may take. Nobody expects it after that.
const manualSlack = 10 * time.Minute

// isManual reports whether the machine is on its way down for a command.
func (a *Agent) isManual() bool {
	return a.attempt.manual != nil && a.State().isOneOf(Holding, Draining, Rebooting, Asked, Gone)
}

// hasBorrowedSlot reports whether the attempt uses a slot that is not the agent's.
func (a *Agent) hasBorrowedSlot() bool {
	return a.slot() != nil && a.attempt.manual != nil && a.attempt.manual.isBorrowed
}

// answerCall accepts or ends a pending call. isAccepted is true if the attempt has begun.
func (a *Agent) answerCall(ctx context.Context, call *manual.Call, now time.Time) (isAccepted bool, err error) {
	hasKeptSlot := a.slot() != nil && a.pipeline.IsUndone()
	mayTryAgain := hasKeptSlot && !a.updater.IsUnverified()
	switch {
	case a.state == GivingUp && mayTryAgain:
		// The machine has kept its slot. Often only a boot starts what the drain has stopped.
	case a.state == Rechecking, a.state == GivingUp, a.isManual(): // these states usually end soon, so the call stays pending
		return false, nil
	case a.state == Verifying, a.state == Failed:
		call.End(manual.Declined, note("locksmithd has not found this machine healthy yet"))
		return false, nil
	case a.state != Holding && !a.state.isWithoutSlot():
		call.End(manual.Busy, reason.New(reason.Busy, "locksmithd is taking this machine down already: "+a.requests.Wanted))
		return false, nil
	}

	slot, err := a.slotOfCall(ctx, call, now)
	if errors.Is(err, slots.ErrNotHeld) {
		call.End(manual.Declined, note("locksmithd does not find the slot in its own group and store"))
		return false, nil
	}
	if err != nil {
		return false, err
	}

	switch a.state {
	case Queued:
		err = a.presence.LeaveQueue(ctx)
	case GivingUp:
		p := a.withChecks(now)
		a.useManualRules(p)
		err = p.Reuse(ctx, now)
	}
	if refused, ok := errors.AsType[*slots.RefusedError](err); ok {
		call.End(manual.Busy, refused.Reason())
		return false, nil
	}
	if err != nil || !call.Accept(slot != nil) {
		return false, err
	}
	a.beginManual(call, slot, now)
	return true, nil
}

// slotOfCall returns the slot that a call names, or nil for a machine that reboots without slots. It returns
// [slots.ErrNotHeld] unless that is the machine's slot in the agent's group.
func (a *Agent) slotOfCall(ctx context.Context, call *manual.Call, now time.Time) (*slots.Slot, error) {
	if a.Group == nil {
		return nil, nil
	}
	if err := a.presence.FindMember(ctx, now); err != nil {
		return nil, err
	}

	return setup.Read(ctx, &a.Setup, func(ctx context.Context) (*slots.Slot, error) {
		slot, err := a.Group.Find(ctx, a.Self.ID)
		switch {
		case err != nil:
			return nil, err
		case slot.Fence() != call.Fence, !slot.Record.Since.Equal(call.Since):
			return nil, slots.ErrNotHeld
		case slot.Record.Phase == slots.Rebooting && a.slot() == nil: // an earlier command has had no clear answer from logind
			return slot, slot.SetPhase(ctx, slots.Held, a.BootID, "")
		}
		return slot, nil
	})
}

// beginManual begins the attempt for an accepted call. In Holding, the call takes over the attempt of another request.
func (a *Agent) beginManual(call *manual.Call, slot *slots.Slot, now time.Time) {
	const warnings = 2 // users may also log in during the drain
	isNewSlot := slot != nil && a.slot() == nil
	m := &manualReboot{
		Call:       call,
		deadline:   now.Add(warnings*a.Settings.Blockers.Users.Grace + a.callTimeout() + manualSlack),
		wanted:     a.requests.Wanted,
		isBorrowed: isNewSlot && slot.Record.TakenBy != slots.TakenByAgent,
	}

	// The call replaces whatever the machine was waiting for.
	a.Log.Info("a command asks for the reboot", "reason", call.Reason)
	a.requests.SetManual(call.Reason, now)
	a.participant.ForgetRequests()
	a.terms, a.hasTerms = admission.Terms{}, false // a command obeys other rules, so read the terms again
	a.foreign = ""
	a.expireComparison()
	a.journal.Cancelled = journal.Cancellation{} // the command overrides an earlier shutdown -c

	if a.state == BackingOff {
		a.transition(Idle, now)
	}
	if a.state.isWithoutSlot() {
		a.journal.SetOutage(journal.Outage{}) // forget the outage of an earlier slot that somebody has released
		a.pipeline.Hold(slot)
	}
	if a.state != Holding {
		a.begin(Holding, now)
	}
	a.attempt.manual = m
	a.why = nil
}

// useManualRules gives the pipeline the rules of 'locksmithctl reboot'.
func (a *Agent) useManualRules(p *pipeline.Pipeline) {
	p.Request.Way = rules.Reboot
	p.Request.Obey = a.Settings.Commands.Obeyed()
	p.Request.IsRepair = false
	p.Admission.Quorum = a.Machine.QuorumForCommand

	blocks := p.Admission.Blocks
	p.Admission.Blocks = func(ctx context.Context, asked []rules.Rule) reason.List {
		// Ignore the blocker for logged-in users, because it would count the operator too. WarnUsers runs later, and leaves the
		// operator out.
		return slices.DeleteFunc(slices.Clone(blocks(ctx, asked)), func(r reason.Reason) bool { return r.Code == reason.Users })
	}
}

// whyWithdrawn returns why nobody waits for this manual reboot anymore, or nothing.
func (a *Agent) whyWithdrawn(now time.Time) reason.List {
	if !a.isManual() {
		return nil
	}

	m := a.attempt.manual
	if now.After(m.deadline) {
		m.Withdraw(reason.New(reason.Overdue, "the reboot has not begun in time"))
	}
	if progress := m.Progress(); progress.Stage == manual.GivenUp {
		return progress.Why
	}
	return nil
}

// reportToCommand tells the command what the last step has led to.
func (a *Agent) reportToCommand() {
	if !a.isManual() {
		return
	}

	switch call := a.attempt.manual.Call; a.State() {
	case Gone:
		call.End(manual.GoingDown)
	case Asked:
		call.End(manual.Uncertain, a.why...)
	default:
		call.Report(a.State().String(), a.reasons())
	}
}

// giveUpManual runs one step of giveUp, and then ends the call. So the command returns after the undrain, and does not wait for the
// health checks.
func (a *Agent) giveUpManual(ctx context.Context, now time.Time) (time.Duration, error) {
	m := a.attempt.manual
	why := slices.Clone(a.aborted.why)

	idle, err := a.giveUp(ctx, now)
	if errors.Is(err, errGoingDown) {
		m.End(manual.Uncertain, append(why, note(err.Error()))...)
	}
	if err != nil {
		why = append(why, reason.New(reason.StepFailed, err.Error()))
	}
	m.End(manual.GivenUp, why...)

	if a.requests.Wanted == m.Reason {
		a.requests.Wanted = m.wanted
	}
	return idle, err
}

// returnBorrowedSlot leaves the slot to its holder, who also decides when the machine is healthy.
func (a *Agent) returnBorrowedSlot(ctx context.Context) error {
	err := a.record(ctx, slots.Held, "no reboot: "+a.aborted.why.String())
	if err := slots.UnlessEnded(a.unlessFull(err)); err != nil {
		return err
	}
	a.pipeline.Reset()
	return nil
}
