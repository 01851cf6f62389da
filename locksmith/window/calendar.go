package window

import (
	"fmt"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"
)

// days is a set of calendar days: those whose weekday, month and date all match. Bit n of
// a field represents the number n.
type days struct {
	weekdays, months, dates uint32
	fromEnd                 bool // dates count from the end of the month: 1 is its last day
}

const (
	allWeekdays = 1<<7 - 1
	allMonths   = 1<<13 - 1<<1
	allDates    = 1<<32 - 1<<1
)

// contains reports whether a day, given as a time in UTC, is in the set.
func (d days) contains(day time.Time) bool {
	date := day.Day()
	if d.fromEnd {
		date = time.Date(day.Year(), day.Month()+1, 1, 0, 0, 0, 0, time.UTC).AddDate(0, 0, -date).Day()
	}
	return d.weekdays>>day.Weekday()&1 == 1 && d.months>>day.Month()&1 == 1 && d.dates>>date&1 == 1
}

// parseDays parses a weekday, such as mon or Monday, a weekday of the month, such as
// first sat, or what systemd.time(7) has before the time of day: weekdays, a date, or
// both, such as Sat *-*-1..7.
func parseDays(text string) (days, error) {
	d := days{weekdays: allWeekdays, months: allMonths, dates: allDates}
	fields := strings.Fields(strings.ToLower(text))
	weeks := []string{"first", "second", "third", "fourth", "last"}
	switch {
	case len(fields) == 2 && slices.Contains(weeks, fields[0]):
		week := slices.Index(weeks, fields[0])
		d.dates, d.fromEnd = 0b1111_1110<<(7*(week%4)), week == 4
		d.weekdays = parseWeekdays(fields[1])
	case len(fields) == 2:
		d = parseDate(fields[1])
		d.weekdays = parseWeekdays(fields[0])
	case len(fields) != 1:
		d = days{}
	case strings.ContainsAny(text, "*0123456789"):
		d = parseDate(fields[0])
	default:
		d.weekdays = parseWeekdays(fields[0])
	}
	if d.weekdays == 0 || d.months == 0 || d.dates == 0 {
		return days{}, fmt.Errorf("%q is not a day such as mon, first sat or Sat *-*-1..7", text)
	}
	return d, d.checkExist(text)
}

// checkExist rejects dates that never occur, such as 30 February.
func (d days) checkExist(text string) error {
	d.weekdays = allWeekdays
	for day := time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC); day.Year() == 2024; day = day.AddDate(0, 0, 1) { // a leap year
		if d.contains(day) {
			return nil
		}
	}
	return fmt.Errorf("%q never occurs", text)
}

// parseWeekdays parses weekdays such as mon, or mon..thu,saturday. Like the parsers below, it returns an empty set
// for an invalid text.
func parseWeekdays(text string) (set uint32) {
	weekday := func(name string) int {
		all := []string{"sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"}
		return slices.IndexFunc(all, func(full string) bool { return name == full || name == full[:3] })
	}
	for part := range strings.SplitSeq(text, ",") {
		first, last := parseRange(part, weekday)
		if first < 0 || last < 0 {
			return 0
		}
		for i := range (last-first+7)%7 + 1 { // a range may continue in the next week
			set |= 1 << ((first + i) % 7)
		}
	}
	return set
}

// datePattern matches *-*-1..7, and *-*~1, which counts the days from the end of the month.
// The year must be * or missing.
var datePattern = regexp.MustCompile(`^(?:\*-)?([^-~]+)([-~])([^-~]+)$`)

func parseDate(text string) days {
	parts := datePattern.FindStringSubmatch(text)
	if parts == nil {
		return days{}
	}
	fromEnd := parts[2] == "~"
	return days{allWeekdays, parseNumbers(parts[1], 12, false), parseNumbers(parts[3], 31, fromEnd), fromEnd}
}

// parseNumbers parses *, and numbers, ranges and steps such as 1,8..14,20/2. A step
// without an end continues to the end of the month, which is 1 if the days count from
// there.
func parseNumbers(text string, limit int, fromEnd bool) (set uint32) {
	if text == "*" {
		text = fmt.Sprintf("1..%d", limit)
	}
	number := func(text string) int {
		n, _ := strconv.ParseUint(text, 10, 8) // an error gives a number out of range
		return int(n)
	}
	for part := range strings.SplitSeq(text, ",") {
		part, by, hasStep := strings.Cut(part, "/")
		first, last := parseRange(part, number)
		step := 1
		if hasStep {
			step = number(by)
		}
		switch {
		case min(first, step) < 1, max(last, step) > limit, last < first:
			return 0
		case !hasStep, strings.Contains(part, ".."):
		case fromEnd:
			step = -step
		default:
			last = limit
		}
		for n := first; 1 <= n && n <= last; n += step {
			set |= 1 << n
		}
	}
	return set
}

// parseRange parses first..last, or one value that is both.
func parseRange(text string, parse func(string) int) (first, last int) {
	if from, to, isRange := strings.Cut(text, ".."); isRange {
		return parse(from), parse(to)
	}
	return parse(text), parse(text)
}

// maxZoneOffset is a limit for the offset of a zone from UTC. No zone changes its clocks twice
// within twice that time.
const maxZoneOffset = 16 * time.Hour

// atWall returns the moment at which the clocks of loc show the time that wall shows in
// UTC: the first one or, with isLast, the last. If they skip that time, atWall returns the
// moment of the skip, and exists says whether that is still on the day of wall.
// [time.Date] does not define the result for skipped and repeated times, and
// [time.Time.ZoneBounds] is wrong on the last day of some leap years.
func atWall(wall time.Time, loc *time.Location, isLast bool) (t time.Time, exists bool) {
	_, before := wall.Add(-maxZoneOffset).In(loc).Zone()
	_, after := wall.Add(maxZoneOffset).In(loc).Zone()
	offsets := []int{max(before, after), min(before, after)} // the larger offset gives the earlier moment
	if isLast {
		slices.Reverse(offsets)
	}
	for _, offset := range offsets {
		candidate := wall.Add(-time.Duration(offset) * time.Second).In(loc)
		if _, is := candidate.Zone(); is == offset {
			return candidate, true
		}
	}
	start := wall.Add(-maxZoneOffset)
	skip := start.Add(time.Second * time.Duration(sort.Search(int(2*maxZoneOffset/time.Second), func(n int) bool {
		_, offset := start.Add(time.Duration(n) * time.Second).In(loc).Zone()
		return offset != before
	}))).In(loc)
	return skip, skip.Format(time.DateOnly) == wall.Format(time.DateOnly)
}
