package plan

import (
	"slices"
	"strings"

	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file collects why a machine waits: as sentences in Machine.Why for people, and as codes in Machine.Reasons for programs.

// because adds reasons. It leaves out what the machine's others say already: an agent may give one both as a blocker and as a note.
func (m *Machine) because(reasons ...reason.Reason) {
	for _, r := range reasons {
		sentence := r.String()
		isNew := !slices.ContainsFunc(m.Why, func(earlier string) bool { return strings.Contains(earlier, sentence) })
		if isNew {
			m.Why = append(m.Why, sentence)
		}

		hasNewCode := r.Code != reason.Other && !m.Reasons.Has(r.Code) // programs need it, even if people have read the sentence
		if isNew || hasNewCode {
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

// IsBlocked reports whether the machine needs a reboot, and no window tells when it will ask for a slot.
func (m *Machine) IsBlocked() bool { return m.Standing == Kept && m.Opens.IsZero() }

// IsJoining reports whether the machine wants a reboot, and is on its way to the queue.
func (m *Machine) IsJoining() bool {
	if m.Standing != Kept || m.Reasons.Has(reason.StepFailed) {
		return false
	}
	return m.State == slots.AgentIdle || m.State == slots.AgentQueued
}

// AwaitsKernel reports whether the machine waits for a kernel that no canary runs or is about to boot.
func (m *Machine) AwaitsKernel() bool {
	namesKernel := func(r reason.Reason) bool { return r.Code == reason.Canary && r.Subject != "" }
	return m.Standing == Waits && slices.ContainsFunc(m.Reasons, namesKernel)
}

func noAgent() reason.Reason { return reason.New(reason.NoAgent, "its agent does not respond") }
