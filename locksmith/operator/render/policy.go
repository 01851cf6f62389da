package render

import (
	"fmt"
	"io"
	"time"

	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/human"
)

// This file writes the output of 'locksmithctl policy', and the list of holds.

// Policy writes the limits and the schedule of a group, or the limits of the cluster.
func Policy(w io.Writer, p *slots.Policy, schedule *slots.Schedule, cluster bool) {
	count := func(n int) string {
		if n == 0 {
			return "no limit"
		}
		return fmt.Sprint(n)
	}
	limit := fmt.Sprint(p.MaxOr(slots.DefaultMax))
	if cluster && p.Max == nil {
		limit = "no limit"
	}
	fmt.Fprintf(w, "Machines at once:\t%s\nIn one zone:\t%s\nZones at once:\t%s\n", limit, count(p.PerZone), count(p.Zones))
	if cluster {
		return
	}
	dead, breaker := string(slots.Hold), "never pauses"
	if p.DeadAfterSeconds > 0 {
		dead = fmt.Sprintf("%s %v", p.DeadHolder, human.Duration(time.Duration(p.DeadAfterSeconds)*time.Second))
	}
	if n := p.BreakerOr(slots.DefaultBreaker); n > 0 {
		breaker = fmt.Sprintf("pauses after %d failed returns in a row", n)
	}
	fmt.Fprintf(w, "Dead holders:\t%s\nBreaker:\t%s\nSoak between stages:\t%v\n",
		dead, breaker, human.Duration(time.Duration(p.SoakSeconds)*time.Second))
	missing, forgotten := "do not count", "never"
	if p.CountsMissing() {
		missing = "count as down"
	}
	if p.ForgetAfterSeconds > 0 {
		forgotten = fmt.Sprint("after ", human.Duration(time.Duration(p.ForgetAfterSeconds)*time.Second))
	}
	fmt.Fprintf(w, "Missing machines:\t%s\nForgotten:\t%s\n", missing, forgotten)
	reboots := "when a machine needs one"
	if p.RolloutsOnly {
		reboots = "only in rollouts"
	}
	fmt.Fprintf(w, "Reboots:\t%s\n", reboots)
	printSchedule(w, schedule)
}

func printSchedule(w io.Writer, s *slots.Schedule) {
	list := func(name string, texts []string, none string) {
		if len(texts) == 0 {
			texts = []string{none}
		}
		for _, text := range texts {
			fmt.Fprintf(w, "%s\t%s\n", name, line.Printable(text))
			name = ""
		}
	}
	fmt.Fprintf(w, "Between machines:\t%v\n", human.Duration(time.Duration(s.PauseBetweenSeconds)*time.Second))
	list("Windows:", s.Windows, "always")
	list("Blackouts:", s.Blackouts, "none")
	if past := s.PastBlackouts(time.Now()); len(past) > 0 {
		list("Already over:", past, "")
	}
	if len(s.Windows)+len(s.Blackouts) > 0 {
		fmt.Fprintf(w, "Now:\t%s\n", line.Printable(s.At(time.Now()).Why))
	}
	var holds []string
	for _, h := range s.Holds {
		holds = append(holds, fmt.Sprintf("%s until %s: %s", h.Name(), human.Time(h.Until.Local()), h.Reason))
	}
	list("On hold:", holds, "none")
}

// Holds writes the holds of a group.
func Holds(w io.Writer, group string, holds []slots.MachineHold) {
	if len(holds) == 0 {
		fmt.Fprintf(w, "No machine of group %s is on hold.\n", group)
		return
	}
	fmt.Fprintln(w, "MACHINE\tUNTIL\tBY\tREASON")
	for _, h := range holds {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", Cell(h.Name()), timeCell(h.Until), Cell(h.By), Cell(h.Reason))
	}
}
