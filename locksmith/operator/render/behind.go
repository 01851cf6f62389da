package render

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator/plan"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// This file writes the output of 'locksmithctl updates': which machines are behind.

// currentFor is how long a complete update keeps a machine out of the short table. It covers the last night.
const currentFor = 24 * time.Hour

// Updates writes the machines of a group, the oldest update first. Unless all is set, it only counts those that are current.
func Updates(w io.Writer, u *plan.Updates, all bool, now time.Time) {
	group := line.Printable(u.Group)
	if len(u.Machines) == 0 {
		fmt.Fprintf(w, "Group %s has no machines with an agent.\n", group)
		return
	}

	isCurrent := func(m plan.MachineUpdates) bool { return m.IsCurrent(now.Add(-currentFor)) }
	shown := slices.DeleteFunc(slices.Clone(u.Machines), isCurrent)
	fmt.Fprintf(w, "Group %s: %d of %d fully updated in the last %.0f hours, with no reboot pending\n",
		group, len(u.Machines)-len(shown), len(u.Machines), currentFor.Hours())
	if all {
		shown = u.Machines
	}
	if len(shown) == 0 {
		return
	}

	fmt.Fprintln(w, "\nMACHINE\tAGENT\tLAST COMPLETE UPDATE\tKERNEL\tWANTS REBOOT\tLEFT OUT")
	for _, m := range shown {
		agent := "up"
		if m.Absent {
			agent = "absent"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", Cell(m.Name()), agent, occurrenceCell(m.LastComplete, "%s ago", "never", now),
			Cell(m.Kernel), occurrenceCell(m.RebootWanted, "for %s", "no", now), Cell(leftOutBy(m.Updates)))
	}
}

// occurrenceCell returns the age of an occurrence in a format, the word for never, or "unknown".
func occurrenceCell(o slots.Occurrence, format, never string, now time.Time) string {
	switch o.Known {
	case slots.KnownTime:
		return fmt.Sprintf(format, human.Age(now.Sub(o.At)))
	case slots.KnownNever:
		return never
	default:
		return "unknown"
	}
}

// leftOutBy says what the last update has not installed, or returns "".
func leftOutBy(u slots.Updates) string {
	var parts []string
	if u.HasFailed {
		parts = append(parts, "the update has failed")
	}
	if u.LeftOut != "" {
		parts = append(parts, u.LeftOut)
	}
	if u.KeptBack != "" {
		parts = append(parts, "kept back: "+u.KeptBack)
	}
	return strings.Join(parts, "; ")
}
