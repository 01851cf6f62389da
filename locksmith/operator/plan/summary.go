package plan

import "github.com/coordd/coordd/locksmith/slots"

// This file sums a machine up in the words that both 'locksmithctl plan' and the console show.

// The conditions that say more than a machine's standing. Only a [Summary] has them.
const (
	Failed      Progress = "failed"       // has no slot, and is not healthy after its reboot or update
	Unhealthy   Progress = "unhealthy"    // needs no reboot, and its health checks fail
	Unknown     Progress = "unknown"      // its agent cannot tell whether it needs a reboot
	NeedsReboot Progress = "needs reboot" // waits for a rollout
	Blocked     Progress = "blocked"      // is Kept for any other reason
	Idle        Progress = "idle"         // is Settled, and none of the above
)

// Summary is the column STATE of a plan.
type Summary struct {
	Condition Progress `json:"condition"`
	Activity  string   `json:"activity,omitempty"` // of a machine that holds a slot: "failed", or its [Machine.PhaseName]
}

// Summary returns the most important fact about the machine.
func (m *Machine) Summary() Summary {
	switch {
	case m.Failed && !m.IsAbsent():
		return Summary{Condition: Failed}
	case m.Unhealthy && m.Standing == Settled:
		return Summary{Condition: Unhealthy}
	case m.Undecided:
		return Summary{Condition: Unknown}
	case m.AwaitsRollout():
		return Summary{Condition: NeedsReboot}
	case m.Standing == Kept:
		return Summary{Condition: Blocked}
	case m.Standing == Settled:
		return Summary{Condition: Idle}
	case m.Holder == nil:
		return Summary{Condition: m.Standing}
	case HasFailed(m.Holder) && m.Holder.Home == "":
		return Summary{Condition: Holds, Activity: "failed"}
	}
	return Summary{Condition: Holds, Activity: m.PhaseName()}
}

// PhaseName returns the phase of the machine's slot. For the restart of a unit it returns "restart", because such a slot goes through
// the phases of a reboot, whose names would mislead.
func (m *Machine) PhaseName() string {
	switch {
	case m.Holder == nil:
	case m.Holder.Home != "", m.Holder.TakenBy == slots.TakenByRestart:
		return "restart"
	case IsUndone(m.Holder):
		return "stayed up"
	}
	return string(m.Phase)
}
