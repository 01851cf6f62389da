package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/coordd/coordd/locksmith/action"
	"github.com/coordd/coordd/locksmith/line"
	"github.com/coordd/coordd/locksmith/operator"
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

// sayPeriods says on standard error which moments --window and --blackout mean. apply is from scheduleFlags.
func (s *session) sayPeriods(apply func(*slots.Schedule) bool) {
	if s.json() {
		return
	}
	var given slots.Schedule
	apply(&given)
	for _, period := range given.Periods(time.Now()) {
		fmt.Fprintf(s.cmd.ErrOrStderr(), "Understood: %s.\n", period)
	}
}

// adviseOnBlackouts says how to keep the blackouts that a list would drop, and how to remove them.
func (s *session) adviseOnBlackouts(dropped *operator.DroppedBlackoutsError) error {
	keep := s.commandFor(s.groupName())
	for _, blackout := range dropped.Blackouts {
		keep += " --blackout " + line.Printable(input.ShellWord(blackout))
	}
	return &action.Error{
		Text: line.Printable(dropped.Error()),
		Hint: "To keep them, run: " + keep + "\nTo remove all blackouts first, pause reboots and run: " + s.otherCommand("policy") + " --blackout none",
	}
}
