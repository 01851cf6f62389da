package plan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/internal/machine"
	"github.com/coordd/coordd/locksmith/internal/pipeline/rules"
	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/slots"
)

// This file has [Machine], which is one line of a plan: all that is known about one machine. build.go fills it in.

// Progress is how far a machine is in its reboot.
type Progress string

// The values of [Progress].
const (
	Holds   Progress = "holds"   // has a slot
	Next    Progress = "next"    // may get a slot now
	Waits   Progress = "waits"   // is in the queue
	Kept    Progress = "kept"    // needs a reboot or an update, but its window or a blocker keeps it from the queue
	Settled Progress = "settled" // needs no reboot
	Silent  Progress = "silent"  // is listed, and its agent does not respond; the store may be at fault
	Missing Progress = "missing" // is listed, and its agent does not respond although the store does
	Absent  Progress = "absent"  // is not listed, and known only from the history; not what IsAbsent tests
)

// Machine is one machine of a plan.
type Machine struct {
	ID       string           `json:"id"`
	Hostname string           `json:"hostname,omitempty"`
	Zone     string           `json:"zone,omitempty"`
	Stage    int              `json:"stage"`
	Priority int              `json:"priority"`
	Standing Progress         `json:"standing"`
	Phase    slots.Phase      `json:"phase,omitempty"`   // of a machine that holds a slot or waits
	State    slots.AgentState `json:"state,omitempty"`   // of its agent, "" if the agent is not alive
	Since    time.Time        `json:"since,omitzero"`    // of the phase, or else of the state
	Wanted   string           `json:"wanted,omitempty"`  // why it wants a reboot; "" if it wants none
	Why      []string         `json:"why,omitempty"`     // why it does not continue, for operators
	Reasons  reason.List      `json:"reasons,omitempty"` // likewise, for programs
	Opens    time.Time        `json:"opens,omitzero"`    // when its window opens, if it waits for that
	Holder   *slots.Record    `json:"record,omitempty"`  // its slot, if it has one; a restart's slot is of another group

	Hold *slots.MachineHold `json:"hold,omitempty"` // of a machine that is on hold

	Down         bool      `json:"down,omitempty"`      // it counts against the limits of machines that may be down
	Failed       bool      `json:"failed,omitempty"`    // it is not healthy after its reboot, although it has no slot
	Undecided    bool      `json:"undecided,omitempty"` // its agent does not know whether it needs a reboot
	LastSeen     time.Time `json:"last_seen,omitzero"`  // of a missing machine
	Rebooted     time.Time `json:"rebooted,omitzero"`   // when it was first seen after its last reboot
	Kernel       string    `json:"kernel,omitempty"`
	OS           string    `json:"os,omitempty"`
	KernelBefore string    `json:"kernel_before,omitempty"` // before the last reboot
	OSBefore     string    `json:"os_before,omitempty"`

	WantedSince time.Time `json:"wanted_since,omitzero"` // since when its own triggers have been asking, if it is not in the queue
	Updated     time.Time `json:"updated,omitzero"`      // when its last update ended

	Unhealthy      bool      `json:"unhealthy,omitempty"`      // its checks fail while it has no slot, so later stages wait
	UnhealthySince time.Time `json:"unhealthy_since,omitzero"` // the checks may have begun to fail earlier
	Forgotten      bool      `json:"forgotten,omitempty"`      // nobody waits for it until it has recovered

	Request     *slots.Request `json:"-"` // with which it holds a slot or waits in the queue
	Member      string         `json:"-"` // the member of the store that it runs, according to its entry in the list
	HasNamesake bool           `json:"-"` // it is silent or missing, and an agent with another machine id has its host name

	MayVanish   bool      `json:"-"` // see [slots.Machine.MayVanish]
	OnProbation bool      `json:"-"` // see [slots.Status]
	UpToDate    time.Time `json:"-"` // likewise

	Blockade slots.Blockade `json:"-"` // in which a missing machine takes part

	// Forget is the command that takes a silent or missing machine off the list.
	Forget string `json:"forget_command,omitempty"`
}

// IsAbsent reports whether the machine is listed and its agent does not respond, so that it is [Silent] or [Missing]. It is false for
// the standing [Absent], which only a machine that is not listed has.
func (m *Machine) IsAbsent() bool { return m.Standing == Silent || m.Standing == Missing }

// IsBroken reports whether the machine has an agent and no slot, and is not healthy.
func (m *Machine) IsBroken() bool {
	if m.Holder != nil || m.IsAbsent() {
		return false
	}
	return m.Unhealthy || m.Failed
}

// IsDownForHealth reports whether the machine is broken, and the limits count it for that.
func (m *Machine) IsDownForHealth() bool { return m.IsBroken() && m.Down }

// IsLostOrFailed reports whether the machine's agent does not respond, or the machine or its slot has failed.
func (m *Machine) IsLostOrFailed() bool {
	if m.State == "" || m.IsBroken() {
		return true
	}
	return m.Holder != nil && HasFailed(m.Holder)
}

// IsGuestOf reports whether the machine holds a slot of this group but belongs to another one, whose plan lists it too. Such a slot
// is either for the restart of a unit, with the machine's own group in Home, or a default lock.
func (m *Machine) IsGuestOf(group string) bool {
	if m.Holder == nil || m.Holder.IsOfGroup(group) {
		return false
	}
	return m.Holder.Home != "" || m.Holder.IsDefaultLock()
}

// ForgetCommand returns the command after which nobody in its group waits for the machine.
func (m *Machine) ForgetCommand(group string) string {
	return cmp.Or(m.Forget, slots.ForgetCommand(group, m.Name()))
}

// Name returns the host name or, without one, the id.
func (m *Machine) Name() string { return cmp.Or(m.Hostname, m.ID) }

// Identity returns the machine under its present name.
func (m *Machine) Identity() machine.Identity {
	return machine.Identity{ID: m.ID, Hostname: m.Hostname}
}

// because adds why a machine waits: as sentences in Why for people, and as codes in Reasons for programs. It leaves out what the
// machine's other reasons say already: an agent may give one both as a blocker and as a note.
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

// noteOfAgent adds the notes of the machine's agent. It leaves out the note that the protection of the quorum is off, because the
// plan shows that once for all machines, in QuorumWarnings.
func (m *Machine) noteOfAgent(notes []string) {
	for _, note := range notes {
		if note != rules.QuorumIsOff {
			m.note(note)
		}
	}
}

// note adds a reason that has no code of its own, unless it is empty.
func (m *Machine) note(text string) {
	if text != "" {
		m.because(reason.New(reason.Other, text))
	}
}

// IsBound reports whether the machine waits for a rollout: one that is scheduled or paused, one that has expired while it was paused
// and is not cancelled, a large one whose machines join the queue one after another (staggered), or one that nobody has started yet.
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
