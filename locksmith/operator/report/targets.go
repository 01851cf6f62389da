package report

import (
	"fmt"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/rollout"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// This file finds the problem of a target. [Diagnose] knows what can be wrong with any machine. A rollout adds its own cases,
// such as a machine that refuses it, or whose window opens too late.
//
// A target (see judge.go) embeds the machine as the report shows it. Its field progress is what its agent has reported to the
// rollout, and seen is its entry in the plan of its group. j.stuckAfter is how long one step may take.

// diagnoseTarget returns the problem of a target, or nil. The first case that applies is the one to mend first.
func (j *judge) diagnoseTarget(t target) *Problem {
	if t.State == rollout.Failed {
		return j.diagnoseFailed(t)
	}
	if t.seen == nil {
		p := newProblem(RolloutStuck, KindMissing, t.Identity())
		p.Because(reason.NoAgent, "it has left group "+j.Group+": it was forgotten, or has another name or group")
		return p
	}

	// If the machine has a slot, diagnose that first: the slot records when each step began, and determines the advice. A slot that
	// has no problem, and is in the phase that the target reports, shows that all is well.
	var own *Problem // the problem that the machine would have even without the rollout
	if slot := t.seen.Holder; slot == nil {
		own = diagnoseUrgent(j.Group, t.seen, j.stuckAfter, j.Now)
	} else if p := j.diagnoseKeptSlot(t); p != nil || slot.Phase == phases[t.State] {
		return p
	}

	// A machine that is only unhealthy has no problem here, because the rollout may mend it.
	isStuck := own != nil && own.Kind == KindStuck
	cannotReboot := isStuck && t.seen.Standing != plan.Settled

	p := newProblem(RolloutStuck, KindStuck, t.Identity())
	switch hold := t.seen.Hold; {
	case t.IsActive() && len(t.Steps) == 0:
		return nil
	case t.IsActive(): // a step may take too long even after its slot has been released
		return j.overdue(t, string(t.State), t.Steps[len(t.Steps)-1].At)
	case own != nil && own.Kind == KindMissing:
		return own
	case t.State == rollout.Refused:
		p.Kind, p.Why, p.Reasons = KindRefused, t.Why, t.Reasons
	case hold != nil && !hold.Until.Before(j.Expires):
		p.Because(reason.OnHold, withReasons("it is on hold until after the rollout expires", hold.Reason))
		p.Since = hold.Since
		p.Advice = []Advice{{"to end the hold", slots.Locksmithctl("--group "+input.ShellWord(j.Group)+" unhold", t.Name)}}
	case t.Preparation.Error != "" && !t.seen.IsAbsent():
		return j.diagnosePreparation(t)
	case t.seen.Holder != nil: // it waits until its slot for something else ends, and that slot is not overdue
		return nil
	case cannotReboot && j.Unit == "":
		return own
	case j.openings.Get(t.Identity()).Equal(j.Expires): // the expiry stands for "never"
		p.Because(reason.NoWindow, "no window will open for it: its expected_duration must fit into its own windows and those of the group")
	default:
		return j.diagnoseWait(t)
	}
	return p
}

// phases has the phase that the slot of an active target has, or would have.
var phases = map[rollout.State]slots.Phase{
	rollout.Draining: slots.Draining, rollout.Updating: slots.Updating, rollout.Down: slots.Rebooting, rollout.Checking: slots.Verifying,
}

// diagnoseFailed returns the problem of a target that has reported a failure. The cause comes from that report, because the
// machine's status may be of an earlier attempt. The advice depends on its slot.
func (j *judge) diagnoseFailed(t target) *Problem {
	p := failure(t.Machine)
	p.Advice = lookAdvice(j.Group, t.Name)
	if t.seen == nil || t.seen.Holder == nil {
		return p
	}

	slot := t.seen.Holder
	if plan.IsUndone(slot) && !plan.HasFailedUpdate(slot) {
		p.Why += "; " + plan.StayedUp().String()
		p.Reasons = append(p.Reasons, plan.StayedUp())
		p.Advice = slotAdvice(slot)
	} else if j.diagnoseSlot(slot) != nil {
		p.Advice = slotAdvice(slot)
	}
	return p
}

// diagnoseKeptSlot returns the problem of a target's slot, or nil.
func (j *judge) diagnoseKeptSlot(t target) *Problem {
	own := j.diagnoseSlot(t.seen.Holder)
	awaitsUpdate := j.Update && t.State == rollout.Waiting
	if own == nil || !awaitsUpdate || t.seen.State != slots.AgentFailed {
		return own
	}

	// The slot tells of the last update. Only the agent knows why it does not begin this one.
	p := newProblem(RolloutStuck, KindStuck, t.Identity(), own.Advice...)
	p.Root = own.Root
	p.Because(reason.Overdue, "its next update cannot begin", t.seen.Reasons...)
	return p
}

// diagnoseSlot returns the problem of any slot, or nil. A failure in a slot is no problem while its holder is about to try again.
func (j *judge) diagnoseSlot(slot *slots.Record) *Problem {
	seen := j.planned.Get(slot.Identity())
	hasAgent := seen == nil || seen.State != ""
	mayRetry := hasAgent && ServesRetry(&j.view.Rollout, slot)
	if mayRetry && j.isRetrying(j.pending.Get(slot.Identity())) {
		return nil
	}
	return diagnoseSlot(slot, hasAgent, j.stuckAfter, j.Now)
}

// ServesRetry reports whether a retry continues with a slot that an earlier attempt has kept.
func ServesRetry(r *rollout.Rollout, kept *slots.Record) bool {
	switch {
	case kept.Group != SlotGroup(r):
		return false
	case r.Unit != "", plan.IsUndone(kept): // a restart or a drain has failed
		return true
	}
	return r.Update && kept.Updated
}

// isRetrying reports whether an operator has just let a target act again, by a retry or by starting a new update. m may be nil.
func (j *judge) isRetrying(m *Machine) bool {
	if m == nil || m.State != rollout.Waiting {
		return false
	}
	isNewAttempt := m.Attempt > 1 || j.Update
	isRecent := m.noticed.IsZero() || j.Now.Sub(m.noticed) <= j.stuckAfter
	return isNewAttempt && isRecent
}

// overdue returns a problem if a target has been in a state for too long, and otherwise nil.
func (j *judge) overdue(t target, state string, since time.Time) *Problem {
	limit := since.Add(j.stuckAfter)
	if !j.Now.After(limit) {
		return nil
	}

	p := newProblem(RolloutStuck, KindStuck, t.Identity())
	p.Since, p.Step = limit, string(phases[t.State])
	p.Because(reason.Overdue, fmt.Sprintf("it has been %s for more than %s", state, human.Duration(j.stuckAfter)))
	p.Why = withReasons(p.Why, t.Why) // t.Why may tell more than t.Reasons
	p.Reasons = append(p.Reasons, t.Reasons...)
	return p
}

// diagnosePreparation finds a target whose turn has come, and which has been unable to prepare its update for too long.
func (j *judge) diagnosePreparation(t target) *Problem {
	limit := t.Preparation.FailingSince.Add(j.stuckAfter)
	if t.Stage > j.stage || !j.Now.After(limit) {
		return nil
	}

	p := newProblem(RolloutStuck, KindStuck, t.Identity(), readLog("locksmith-prepare@*"))
	p.Since, p.Step = limit, "preparing"
	p.Because(reason.PrepareFailed, t.Preparation.Error)
	return p
}

// diagnoseWait finds a target that should have asked for a slot long ago.
func (j *judge) diagnoseWait(t target) *Problem {
	// A blocked restart shows only in the progress, because the agent's status tells only of reboots.
	if !t.progress.Blocked.IsZero() {
		return j.overdue(t, "blocked", t.progress.Blocked)
	}

	// Count the wait from when the machine should have noticed the rollout. In a large rollout, that takes a while.
	noticed := j.Started
	if j.IsLarge() {
		noticed = noticed.Add(rollout.NoticeTime)
	}
	limit := later(noticed, t.seen.Since).Add(j.stuckAfter)
	if !j.Now.After(limit) {
		return nil
	}

	hasFailed := t.seen.State == slots.AgentFailed
	isRecentRetry := !j.Now.After(t.progress.Waiting.Add(j.stuckAfter))
	neverAnswered := t.progress.Waiting.IsZero() && t.Attempt == 1

	p := newProblem(RolloutStuck, KindStuck, t.Identity())
	switch {
	case t.seen.Standing == plan.Silent && !j.monitored: // nobody is left to confirm that it is missing
		p.classify(MachineMissing, KindMissing)
		p.Because(reason.NoAgent, "its agent does not respond, nor does any other")
	case hasFailed && isRecovering(t.seen), hasFailed && isRecentRetry:
		return nil
	case hasFailed && j.Unit == "":
		p.classify(MachineUnhealthy, KindStuck)
		p.Because(reason.Unhealthy, "it is not healthy since an earlier reboot", t.seen.Reasons...)
	case t.seen.Standing == plan.Settled && neverAnswered:
		p.Because(reason.Overdue, "its agent does not report on the rollout: see its log", t.seen.Reasons...)
	default:
		return nil
	}
	p.Since = limit
	return p
}

// diagnoseBinding returns the problem that another rollout keeps a machine from its reboot, or nil. That rollout has expired
// while it was paused, so only a cancel ends the wait.
func (j *judge) diagnoseBinding(m *plan.Machine) *Problem {
	if j.Unit != "" || m.Holder != nil {
		return nil
	}
	for _, r := range m.Reasons {
		if r.Code == reason.RolloutExpired {
			return new(diagnoseExpiry(r.Subject))
		}
	}
	return nil
}

// addProblemOf adds the problem of a target to the report.
func (j *judge) addProblemOf(m *Machine, p *Problem) {
	if m.State != rollout.Failed {
		m.Stuck = true
		m.Steps = append(m.Steps, Step{stuckStep, later(p.Since, j.Started)})
	}
	m.Why, m.Reasons = p.Why, p.Reasons
	j.Problems = append(j.Problems, *p)
	j.neverAsks(m)
}
