package schedule

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/coordd/coordd/recipes/input"
)

// shownTimes is how many due times a warning names.
const shownTimes = 3

// Warning says where the text of the schedule probably does not mean what its author thinks, and names the due times after
// now. It is "" for most schedules.
func (s *Schedule) Warning(now time.Time) string {
	if len(s.warnings) == 0 {
		return ""
	}
	var times []string
	for due := s.Next(now); !due.IsZero() && len(times) < shownTimes; due = s.Next(due) {
		times = append(times, input.FormatTime(due))
	}
	text := strings.Join(s.warnings, "; ")
	if len(times) == 0 {
		return text
	}
	return text + ". The next due times are " + strings.Join(times, ", ")
}

func (p *parser) warnf(format string, args ...any) {
	p.warnings = append(p.warnings, fmt.Sprintf(format, args...))
}

// twoTimesPattern matches a time with a list or a range of minutes that looks like two times of day.
var twoTimesPattern = regexp.MustCompile(`^(\d\d?:\d\d)(,|\.\.)((?:[01]?\d|2[0-3]):\d\d)$`)

// checkClock warns of a time such as 02:00,14:00.
func (p *parser) checkClock(text string) {
	switch groups := twoTimesPattern.FindStringSubmatch(text); {
	case groups == nil:
	case groups[2] == ",":
		p.warnf("%q lists minutes of one hour: for two times of day, write '%s; %s'", text, groups[1], groups[3])
	default:
		p.warnf("%q is a range of minutes in one hour: write a range of hours like '09..17:00'", text)
	}
}

// checkZones warns if some expressions name a zone, and the others use a different local one.
func (p *parser) checkZones(events []event) {
	if !p.usesLocalZone {
		return
	}
	for _, e := range events {
		if !hasSameOffsets(e.zone.rules, p.local) {
			p.warnf("%s applies only to its own expression: end each expression with a time zone", e.zone.name)
			return
		}
	}
}
