package plan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// because adds reasons. It leaves out what the machine's others say already: an agent may give one both as a blocker and as a note.
func (m *Machine) because(reasons ...reason.Reason) {
	for _, r := range reasons {
		sentence := r.String()
		isNew := !slices.ContainsFunc(m.Why, func(earlier string) bool { return strings.Contains(earlier, sentence) })
		if isNew {
			m.Why = append(m.Why, sentence)
		}
		if isNew || r.Code != reason.Other && !m.Reasons.Has(r.Code) {
			m.Reasons = append(m.Reasons, r)
		}
	}
}

// noteOfAgent adds the notes of the machine's agent, except the one that the plan has in QuorumWarnings.
func (m *Machine) noteOfAgent(notes []string) {
	for _, note := range notes {
		if note != rules.QuorumIsOff {
			m.note(note)
		}
	}
}

// note adds reasons that have no code of their own.
func (m *Machine) note(texts ...string) {
	for _, text := range texts {
		if text != "" {
			m.because(reason.New(reason.Other, text))
		}
	}
}

// IsBound reports whether the machine waits for a rollout that is scheduled, staggered or paused, or that nobody has started.
func (m *Machine) IsBound() bool {
	return m.Reasons.Has(reason.RolloutScheduled, reason.RolloutStaggered, reason.RolloutPaused, reason.RolloutExpired, reason.AwaitsRollout)
}

// AwaitsRollout reports whether the machine needs a reboot, and its group reboots only in rollouts.
func (m *Machine) AwaitsRollout() bool {
	return m.Standing == Kept && m.Reasons.Has(reason.AwaitsRollout)
}

// IsJoining reports whether the machine wants a reboot, and is on its way to the queue.
func (m *Machine) IsJoining() bool {
	return m.Standing == Kept && (m.State == "idle" || m.State == "queued") && !m.Reasons.Has(reason.StepFailed)
}

// AwaitsKernel reports whether the machine waits for a kernel that no canary runs or is about to boot.
func (m *Machine) AwaitsKernel() bool {
	return m.Standing == Waits && slices.ContainsFunc(m.Reasons, func(r reason.Reason) bool { return r.Code == reason.Canary && r.Subject != "" })
}

func noAgent() reason.Reason { return reason.New(reason.NoAgent, "its agent does not respond") }

// IsUndone reports whether the holder of a slot has given up its reboot, and keeps the slot until its checks pass.
func IsUndone(r *slots.Record) bool { return r.StayedUp && r.Phase == slots.Verifying }

// HasFailed reports whether the holder of a slot has failed, and has not begun another drain since.
func HasFailed(r *slots.Record) bool { return r.Failed != "" && (!r.StayedUp || IsUndone(r)) }

// NeverWentDown reports whether the holder of a slot has not asked for its reboot. An earlier agent can fail there in undoing its drain.
func NeverWentDown(r *slots.Record) bool { return r.Phase == slots.Held || r.Phase == slots.Draining }

// HasFailedUpdate reports whether the holder of a slot has failed after an update. No health check ends that.
func HasFailedUpdate(r *slots.Record) bool { return r.Updated && r.Failed != "" }

// RecoversAlone reports whether a machine that has failed needs no command after its repair: it goes on when its checks pass.
func (m *Machine) RecoversAlone() bool {
	switch r := m.Holder; {
	case r == nil, m.State == "", m.Reasons.Has(reason.UpdateFailed, reason.OldRelease):
		return false
	default:
		return r.Rechecking || (r.TakenBy == slots.TakenByAgent && !HasFailedUpdate(r))
	}
}

// StayedUp returns the reason of a slot that [IsUndone].
func StayedUp() reason.Reason {
	return reason.New(reason.StayedUp, "it has not rebooted, and keeps its slot until its health checks pass")
}

// IsDelayed reports whether the holder of a slot is a FleetLock client that has asked again instead of rebooting.
func IsDelayed(r *slots.Record) bool {
	return r.TakenBy == slots.TakenByFleetLock && r.PhaseSince.Sub(r.Since) >= time.Minute
}

// slotReasons returns what the record of a slot tells.
func slotReasons(r *slots.Record) (all reason.List) {
	if IsUndone(r) && !HasFailedUpdate(r) {
		all = append(all, StayedUp())
	}
	if r.Failed != "" {
		all = append(all, reason.New(reason.Unhealthy, Failure(r)))
	}
	if IsDelayed(r) && r.Refused.Code == "" { // the note of the slot explains a refusal
		since := human.Time(r.Since.UTC())
		all = append(all, reason.New(reason.Other, "it has been allowed to reboot again, and has had its slot since "+since))
	}
	return all
}

// Failure returns the sentence for the failure in a slot. An agent's own text says what has failed and when, so Failure adds only
// what that text lacks.
func Failure(r *slots.Record) string {
	switch {
	case IsUndone(r):
		return r.Failed
	case r.StayedUp:
		return "it tries again after this failure: " + r.Failed
	case r.TakenBy == slots.TakenByRestart:
		return "its " + cmp.Or(r.Reason, "restart") + " has failed: " + r.Failed
	case NeverWentDown(r) && !r.Updated:
		return "it has not rebooted, but " + r.Failed
	}
	return r.Failed
}
