package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/cmd/internal/locksmith/plan"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/slots"
	"github.com/coordd/coordd/recipes/input"
)

// scheduleFlags is policyFlags for the schedule of a group.
func scheduleFlags(f *pflag.FlagSet) (apply func(*slots.Schedule) (given bool)) {
	windows := f.StringArray("window", nil, "when machines may go down, such as 'Sat,Sun 02:00 3h Europe/Berlin'; repeat it for several; none: always")
	blackouts := f.StringArray("blackout", nil, "when none may, such as '2026-12-20..2027-01-02 Europe/Berlin holidays'; repeat it for several; none: never")
	var pause time.Duration
	f.Func("pause-between", "`duration` after each return in which no machine goes down; 0: none", func(text string) (err error) {
		pause, err = input.UnambiguousDuration(text)
		return err
	})
	unlessNone := func(list []string) []string {
		if slices.Equal(list, []string{"none"}) {
			return nil
		}
		return list
	}
	return func(s *slots.Schedule) (given bool) {
		if f.Changed("window") {
			s.Windows, given = unlessNone(*windows), true
		}
		if f.Changed("blackout") {
			s.Blackouts, given = unlessNone(*blackouts), true
		}
		if f.Changed("pause-between") {
			s.PauseBetweenSeconds, given = seconds(pause), true
		}
		return given
	}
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
	fmt.Fprintf(w, "Between machines:\t%v\n", time.Duration(s.PauseBetweenSeconds)*time.Second)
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
		holds = append(holds, fmt.Sprintf("%s until %s: %s", h.Name(), h.Until.Local().Format(time.DateTime), h.Reason))
	}
	list("On hold:", holds, "none")
}

// noteReplaced names on standard error the windows and blackouts that a flag has replaced: its user may have meant to add one.
func (s *session) noteReplaced(old, changed *slots.Schedule) {
	for _, text := range slices.Concat(old.Windows, old.Blackouts) {
		if !slices.Contains(changed.Windows, text) && !slices.Contains(changed.Blackouts, text) {
			fmt.Fprintf(s.cmd.ErrOrStderr(), "Not in the new policy: %s\n", line.Printable(text))
		}
	}
}

// warnIfUnscheduled names on standard error the agents that ignore the schedule. Without an answer, it says nothing.
func (s *session) warnIfUnscheduled(ctx context.Context, schedule slots.Schedule) {
	if schedule.IsZero() {
		return
	}
	snapshot, err := s.group.Snapshot(ctx)
	if err != nil || snapshot.Groups[s.groupName()] == nil {
		return
	}
	snapshot.Groups[s.groupName()].Schedule = schedule // a dry run has not stored it
	printUnscheduled(s.cmd.ErrOrStderr(), plan.Of(snapshot, s.groupName(), time.Now()).Unscheduled)
}

func printUnscheduled(w io.Writer, machines []string) {
	if len(machines) > 0 {
		fmt.Fprintf(w, "Agents of an earlier release ignore the group's windows, blackouts, pause between machines and holds: %s\n",
			line.Printable(line.Few(machines, ", ", maxNamesInCell)))
	}
}
