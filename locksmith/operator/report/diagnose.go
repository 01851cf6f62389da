package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// This file says what is wrong with one machine, given its entry in the plan, a [plan.Machine]. The entry's Holder is the machine's
// slot, or nil. Its State is that of its agent, or "" if the agent does not respond. Its Standing is how far it is in its reboot:
// Settled needs none, and Kept needs one but cannot join the queue yet. Most waits are normal, so most cases become a problem only
// when they have lasted too long.

// OverdueAfter is how long a machine may need a reboot, or miss its updates, before that becomes a problem.
const OverdueAfter = 14 * 24 * time.Hour

// triggerGrace is how long a machine's triggers, which tell whether it needs a reboot, may take to give their first answer.
const triggerGrace = 5 * time.Minute

// Diagnose says what is wrong with a machine of a group, for the status, the console and notifications. It needs no
// rollout. stuckAfter is how long one step may take.
//
// A machine has at most one problem, and a second if that problem does not tell that the machine is unhealthy.
func Diagnose(group string, m *plan.Machine, stuckAfter time.Duration, now time.Time) (problems []Problem) {
	p := diagnoseUrgent(group, m, stuckAfter, now)
	if p != nil && hasDiedWithSlot(m) {
		p.Advice = append(p.Advice, Advice{"to give up on it, and risk the next one", slots.GiveUpCommand(group, m.Name())})
	}

	switch {
	case !m.IsBroken(), isRecovering(m): // it is healthy, or about to be
	// Its health needs no problem of its own: diagnoseLatent covers a failed machine, and the urgent problem of a settled machine is
	// already about its health.
	case m.Failed, p != nil && m.Standing == plan.Settled:
	default:
		problems = append(problems, *brokenProblem(MachineUnhealthy, group, m))
	}

	if p == nil {
		p = diagnoseLatent(group, m, now)
	}
	if p != nil {
		problems = append(problems, *p)
	}
	return problems
}

// hasDiedWithSlot reports whether an agent has taken a slot for a reboot or an update, and does not respond. After an unlock such a
// machine counts as missing, so the others may still wait for it until an operator forgets it, which takes it off the list.
func hasDiedWithSlot(m *plan.Machine) bool {
	if m.Holder == nil || m.State != "" {
		return false
	}
	return m.Holder.TakenBy == slots.TakenByAgent && m.Holder.Home == ""
}

// diagnoseUrgent returns the problem for which a machine cannot go on without a person, or nil.
func diagnoseUrgent(group string, m *plan.Machine, stuckAfter time.Duration, now time.Time) *Problem {
	p := machineProblem(MachineStuck, KindStuck, m, explainAdvice(group, m.Name()))
	limit := m.Since.Add(stuckAfter)

	switch {
	case m.Holder != nil:
		return diagnoseHolder(m, stuckAfter, now)
	case m.Standing == plan.Missing:
		return diagnoseMissing(group, m)
	case m.Standing == plan.Settled:
		return diagnoseHealth(group, m, stuckAfter, now)
	case m.AwaitsKernel() && now.After(limit):
		p.Because(reason.Overdue, "it has been waiting for more than "+human.Duration(stuckAfter), m.Reasons...)
		p.Since = limit
	case m.Standing != plan.Kept, m.IsBound(): // it waits for its turn, or for a rollout
		return nil
	case m.State == slots.AgentUpdating && now.After(limit): // somebody has released its slot
		p.Because(reason.Overdue, overdueUpdate(stuckAfter), m.Reasons...)
		p.Since = limit
	case m.State == slots.AgentBackingOff:
		p.classify(MachineFailed, KindFailed)
		p.Because(reason.ActionFailed, "its attempt to reboot has failed", m.Reasons...)
	case m.Reasons.Has(reason.Preparing): // a large fleet spreads its downloads, and a preparation that hangs fails
		return nil
	case m.State == slots.AgentBlocked && now.After(limit):
		p.Because(reason.Overdue, "it has been blocked for more than "+human.Duration(stuckAfter), m.Reasons...)
		p.Since = limit
		if m.Reasons.Has(reason.Settings) {
			p.classify(SettingsInvalid, KindStuck)
			p.Advice = []Advice{checkThere()}
		}
	case m.State == slots.AgentClosed && m.Opens.IsZero():
		p.Because(reason.NoWindow, "no window will open for it", m.Reasons...)
	default:
		return nil
	}
	return p
}

// StepBlockade is the Step of a missing machine that stops its whole group.
const StepBlockade = "blockade"

// diagnoseMissing is diagnoseUrgent for a missing machine.
func diagnoseMissing(group string, m *plan.Machine) *Problem {
	finding := "its agent does not respond: the machine is off or cut off, or the agent was turned off"
	advice := []Advice{startAgent(), forgetAdvice(group, m)}
	switch {
	case m.HasNamesake:
		finding = "its agent does not respond, but one with the same host name and another machine id does"
		advice = []Advice{{"if it was reinstalled", m.ForgetCommand(group)}}
	case m.OnProbation:
		finding = "it is ephemeral, but has vanished soon after its reboot or update, which may have broken it"
		advice = []Advice{{"if you know why it has gone", m.ForgetCommand(group)}}
	}

	p := machineProblem(MachineMissing, KindMissing, m, advice...)
	if m.Blockade.Machines > 0 {
		finding += ". " + blockadeEffect(group, m.Blockade)
		p.Step = StepBlockade
	}
	p.Because(reason.NoAgent, finding)
	return p
}

// blockadeEffect says what a missing machine that takes part in a blockade means for the others.
func blockadeEffect(group string, b slots.Blockade) string {
	stopped := "group " + group
	if b.OfCluster {
		stopped = "any group"
	}

	if b.Machines == 1 {
		return "No other machine of " + stopped + " can reboot or update until this one returns or is forgotten"
	}
	return "Several machines are missing, and no other machine of " + stopped + " can reboot or update until enough of them return or are forgotten"
}

// diagnoseLatent returns a problem that is not urgent, or not yet, or nil.
func diagnoseLatent(group string, m *plan.Machine, now time.Time) *Problem {
	switch {
	case m.Holder != nil && slices.ContainsFunc(m.Reasons, namesFailedUnit): // other checks may fail during any boot
		return machineProblem(MachineUnhealthy, latent, m, lookAdvice(group, m.Name())...)
	case m.Holder != nil:
		return nil
	case m.Reasons.Has(reason.Settings):
		return machineProblem(SettingsInvalid, latent, m, checkThere())
	case m.Standing == plan.Silent && m.MayVanish: // the monitor is about to forget it
		return nil
	case m.Standing == plan.Silent:
		return machineProblem(MachineSilent, latent, m, startAgent(), forgetAdvice(group, m))
	case m.Failed && !isRecovering(m):
		return brokenProblem(MachineFailed, group, m)
	case m.Undecided && now.Sub(m.Since) > triggerGrace:
		return machineProblem(TriggerFails, latent, m, checkThere())
	case !m.WantedSince.IsZero() && now.Sub(m.WantedSince) > OverdueAfter:
		return machineProblem(RebootOverdue, latent, m, explainAdvice(group, m.Name()))
	}
	return nil
}

// namesFailedUnit reports whether the reason names a systemd unit that has failed since the machine's reboot or update.
func namesFailedUnit(r reason.Reason) bool { return r.Code == reason.Unhealthy && r.Subject != "" }

// machineProblem returns a problem with the reasons that the plan gives for a machine.
func machineProblem(code Code, kind Kind, m *plan.Machine, advice ...Advice) *Problem {
	p := newProblem(code, kind, m.Identity(), advice...)
	p.Since, p.Why, p.Reasons = m.Since, strings.Join(m.Why, "; "), m.Reasons
	return p
}

// brokenProblem returns the latent problem of a machine that is unhealthy and has no slot. It adds what that means for the others.
func brokenProblem(code Code, group string, m *plan.Machine) *Problem {
	p := machineProblem(code, latent, m, unhealthyAdvice(group, m)...)
	p.Why += "; " + unhealthyEffect(m)
	return p
}

// diagnoseHolder is diagnoseUrgent for a machine with a slot.
func diagnoseHolder(m *plan.Machine, stuckAfter time.Duration, now time.Time) *Problem {
	p := diagnoseSlot(m.Holder, m.State != "", stuckAfter, now)
	// The machine has given up its reboot and undone its drain. Only its agent's reasons, not the slot, tell that the drain was the
	// cause.
	if plan.IsUndone(m.Holder) && m.Reasons.Has(reason.DrainFailed, reason.DrainLoop) {
		p = machineProblem(MachineFailed, KindFailed, m, slotAdvice(m.Holder)...)
	}
	if p != nil && p.Kind == KindFailed {
		p.Why += outlook(m)
	}
	return p
}

// outlook returns a sentence to append to the cause of a failure. It says whether a repair is enough to free the machine's slot.
func outlook(m *plan.Machine) string {
	switch {
	case m.Reasons.Has(reason.StayedUp): // the sentence of that reason already says when the slot ends
		return ""
	case m.RecoversAlone():
		return ". It continues when its checks pass"
	case plan.HasFailedUpdate(m.Holder), m.Reasons.Has(reason.OldRelease):
		return ". It keeps its slot even if its checks pass"
	case m.Holder.IsFailedRestart():
		return ". If the slot stays after a repair, run the restart there again"
	}
	return ""
}

// diagnoseSlot returns the problem of a slot that will not be released without a person, or nil. hasAgent says whether the agent of
// its holder responds.
func diagnoseSlot(r *slots.Record, hasAgent bool, stuckAfter time.Duration, now time.Time) *Problem {
	p := newProblem(MachineStuck, KindStuck, r.Identity(), slotAdvice(r)...)
	p.Since = r.PhaseSince.Add(stuckAfter)
	if r.TakenBy == slots.TakenByFleetLock { // each successful request moves PhaseSince, and the client may never reboot
		p.Since = r.Since.Add(stuckAfter)
	}

	switch limit := human.Duration(stuckAfter); {
	case plan.HasFailed(r):
		p.classify(MachineFailed, KindFailed)
		p.Since = r.PhaseSince
		p.Because(slotFailure(r))
		return p
	case !now.After(p.Since), waitsWithItsGroup(r, now):
		return nil
	case r.TakenBy == slots.TakenByOperator:
		p.Because(reason.Overdue, withReasons("it has had a slot for more than "+limit, r.Reason))
	case r.TakenBy == slots.TakenByRestart:
		p.Because(reason.Overdue, "its "+cmp.Or(r.Reason, "restart")+" has not ended within "+limit)
	case r.Phase == slots.Updating && hasAgent:
		p.Because(reason.Overdue, overdueUpdate(stuckAfter))
	case r.Phase == slots.Rebooting: // hasAgent proves nothing here: the status may outlast the agent by a minute
		p.Because(reason.Overdue, "it has not come back within "+limit+" of its reboot")
	case r.TakenBy == slots.TakenByAgent && !hasAgent:
		p.Because(reason.NoAgent, "it has a slot, and its agent does not respond")
	case plan.IsUndone(r): // it has given up its reboot, and keeps the slot until its checks pass
		p.Because(reason.StayedUp, withReasons("it has not rebooted, and is not healthy "+limit+" after its drain ended", r.Note))
	default:
		p.Because(reason.Overdue, withReasons(fmt.Sprintf("its slot has been in phase %s for more than %s", r.Phase, limit), r.Note))
	}
	p.Step = string(r.Phase)
	return p
}

// waitsWithItsGroup reports whether a FleetLock client with a slot is refused for a reason that stops the others too.
func waitsWithItsGroup(r *slots.Record, now time.Time) bool {
	stopsAll := r.Refused.Code == reason.Paused || r.Refused.Code == reason.GroupWindow
	return stopsAll && r.IsStillAsking(now)
}

// slotFailure returns the code and the sentence for the failure that is recorded in a slot.
func slotFailure(r *slots.Record) (code reason.Code, finding string) {
	switch {
	case r.TakenBy == slots.TakenByRestart:
		return reason.Unhealthy, plan.Failure(r)
	case r.StayedUp && !plan.HasFailedUpdate(r):
		return reason.StayedUp, plan.StayedUp().String() + ": " + r.Failed
	case r.Updated: // the text in Failed already mentions the update
		return reason.Other, r.Failed
	}
	return reason.Unhealthy, plan.Failure(r)
}

func overdueUpdate(limit time.Duration) string {
	return "its update has been running for more than " + human.Duration(limit) + ", and nothing interrupts it; if it hangs, end the hanging process there"
}

// isRecovering reports whether a machine passes its health checks again, but not yet for as long as health.stable_for demands.
func isRecovering(m *plan.Machine) bool { return m.Reasons.Has(reason.Stabilizing) }

// diagnoseHealth finds a machine without a slot whose checks have been failing for too long.
func diagnoseHealth(group string, m *plan.Machine, stuckAfter time.Duration, now time.Time) *Problem {
	limit := later(m.Since, m.UnhealthySince).Add(stuckAfter)
	switch {
	case !m.Unhealthy, m.Forgotten: // nobody waits for it
		return nil
	case isRecovering(m), !now.After(limit): // it may still recover by itself
		return nil
	}

	effect := "any later stage waits until it has recovered and soaked again"
	if m.Down {
		effect = unhealthyEffect(m)
	}
	p := newProblem(MachineStuck, KindStuck, m.Identity(), unhealthyAdvice(group, m)...)
	// Problems with the same Root count as one cause. Use the root of an unhealthy machine, because that is why this one is stuck.
	p.Since, p.Step, p.Root = limit, "soak", machineRoot(MachineUnhealthy, m.Identity())
	p.Because(reason.Unhealthy, "it has been unhealthy for more than "+human.Duration(stuckAfter)+", and "+effect, m.Reasons...)
	return p
}

// unhealthyEffect says what a machine that [plan.Machine.IsBroken] means for the others of its group.
func unhealthyEffect(m *plan.Machine) string {
	switch {
	case m.Forgotten:
		return "no other machine waits for it"
	case m.Down:
		return "it counts as down, so other machines may wait for it"
	}
	return "it does not count as down, so another machine may go down beside it"
}
