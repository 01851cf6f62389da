package render

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/coordd/coordd/locksmith/internal/reason"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
)

// This file writes the output of 'locksmithctl explain' and 'locksmithctl history'.

var meanings = map[plan.Progress]string{
	plan.Holds:   "holds a slot",
	plan.Next:    "is next",
	plan.Waits:   "waits in the queue",
	plan.Kept:    "needs a reboot or an update, but its window or a blocker forbids it",
	plan.Settled: "needs no reboot",
	plan.Silent:  "is silent",
	plan.Missing: "is missing",
	plan.Absent:  "appears only in the history",
}

// keptMeanings are for the states of an agent in which neither the window nor a blocker keeps it from the queue.
var keptMeanings = map[slots.AgentState]string{
	slots.AgentIdle:       "needs a reboot or an update, and is not in the queue yet",
	slots.AgentQueued:     "needs a reboot or an update, and is not in the queue yet",
	slots.AgentDraining:   "has lost its slot; it finishes the running hook, then undoes its drain",
	slots.AgentGivingUp:   "has lost its slot, and undoes its drain",
	slots.AgentGone:       "has lost its slot during its reboot",
	slots.AgentBackingOff: "needs a reboot or an update, and waits for reboot.back_off after its last attempt",
}

// meaningOf returns the end of the sentence that says how far a machine is.
func meaningOf(m *plan.Machine, isInRollout bool) string {
	switch isKept := m.Standing == plan.Kept; {
	case m.Holder != nil && plan.IsUndone(m.Holder):
		return "holds a slot, and has not rebooted: its drain has failed or was undone"
	case m.Holder == nil && m.State == slots.AgentUpdating:
		return "has lost its slot, and lets its update end"
	case m.Holder == nil && m.State == slots.AgentVerifying:
		return "has booted or updated, and checks its health without a slot"
	case m.Undecided:
		return "may need a reboot: its agent cannot tell"
	case m.Failed && !m.IsAbsent():
		return "is not healthy after its reboot or update, and has no slot"
	case m.Standing == plan.Settled && m.Unhealthy:
		return "needs no reboot, but is not healthy"
	case m.Standing == plan.Settled && isInRollout:
		return "is idle, but a rollout includes it"
	case isKept && keptMeanings[m.State] != "":
		return keptMeanings[m.State]
	case isKept && m.Hold != nil:
		return "needs a reboot or an update, but is on hold"
	case isKept && m.IsBound():
		return "needs a reboot or an update, but waits for a rollout"
	}
	return meanings[m.Standing]
}

// Explanation writes all about one machine. rollouts says what those mean for it.
func Explanation(w io.Writer, group string, m *plan.Explanation, rollouts []string) {
	fmt.Fprintf(w, "%s of group %s %s.\n", line.Printable(m.Name()), group, meaningOf(&m.Machine, len(rollouts) > 0))
	for _, field := range []struct{ name, text string }{
		{"Machine id", m.ID}, {"Zone", m.Zone}, {"Agent", string(m.State)}, {"Phase", m.PhaseName()}, {"Wanted", m.Wanted},
		{"Kernel", beforeAndAfter(m.KernelBefore, m.Kernel)}, {"System", beforeAndAfter(m.OSBefore, m.OS)},
	} {
		if field.text != "" {
			fmt.Fprintf(w, "  %-11s %s\n", field.name+":", line.Printable(field.text))
		}
	}

	since := "Since:"
	if m.Standing == plan.Missing {
		since = "Last seen:"
	}
	for _, field := range []struct {
		name string
		at   time.Time
	}{{"Rebooted:", m.Rebooted}, {"Updated:", m.Updated}, {"Asked:", m.WantedSince}, {since, m.Since}} {
		if !field.at.IsZero() {
			fmt.Fprintf(w, "  %-11s %s (%s)\n", field.name, human.Time(field.at.Local()), age(field.at))
		}
	}

	for _, why := range m.Why {
		fmt.Fprintf(w, "  %-11s %s\n", "Because:", line.Printable(why))
	}
	for _, text := range rollouts {
		fmt.Fprintf(w, "  %-11s %s\n", "Rollout:", line.Printable(text))
	}
	if !m.Opens.IsZero() {
		fmt.Fprintf(w, "  %-11s %s\n", "Not before:", human.Time(m.Opens.Local()))
	}

	// What the operator can do.
	if m.Hold != nil {
		fmt.Fprintf(w, "To end its hold, run: %s\n", slots.Locksmithctl("--group "+input.ShellWord(group)+" unhold", m.Name()))
	}
	switch unlock := slots.UnlockCommand(group, m.Name()); {
	case m.Holder == nil:
	case plan.IsUndone(m.Holder):
		fmt.Fprintf(w, "Repair it; 'journalctl -u locksmithd' there shows what has failed. To let another machine go down, run: %s\n", unlock)
	case m.Reasons.Has(reason.UpdateFailed):
		fmt.Fprintf(w, "It keeps its slot until 'locksmithctl rollout retry', or until you run: %s\n", unlock)
	case plan.HasFailed(m.Holder) && m.Holder.Group == group:
		fmt.Fprintf(w, "It keeps its slot until its health checks and hooks pass, or until you run: %s\n", unlock)
	}
	if m.Unhealthy {
		fmt.Fprintln(w, "Any later stage waits until its health checks pass. Then its soak begins again.")
	}
	if m.IsAbsent() {
		fmt.Fprintf(w, "It stays listed until its agent returns, or until you run: %s\n", m.ForgetCommand(group))
	}

	printDamage(w, m.Damaged)
	if len(m.History) > 0 {
		fmt.Fprintln(w)
		Events(w, m.History)
	}
}

// beforeAndAfter describes a release of a machine's software, and the one before its last reboot.
func beforeAndAfter(before, now string) string {
	switch before {
	case "":
		return now
	case now:
		return now + ", as before its last reboot"
	}
	return now + "; before its last reboot " + before
}

// Events writes a history.
func Events(w io.Writer, events []slots.Event) {
	for i, e := range events {
		if i == 0 {
			fmt.Fprintln(w, "TIME\tEVENT\tMACHINE\tBY\tREASON")
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", timeCell(e.Time), e.Kind,
			Cell(cmp.Or(e.Hostname, e.ID)), Cell(e.By), Cell(e.Reason))
	}
}
