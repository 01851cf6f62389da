package window

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/recipes/input"
)

// days is a set of calendar days: those whose weekday, year, month and date all match. Bit n of
// a field represents the number n.
type days struct {
	weekdays, months, dates uint32
	fromEnd                 bool  // dates count from the end of the month: 1 is its last day
	years                   []int // nil: all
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
	return d.weekdays>>day.Weekday()&1 == 1 && d.months>>day.Month()&1 == 1 && d.dates>>date&1 == 1 &&
		(d.years == nil || slices.Contains(d.years, day.Year()))
}

// The other ways in which people write ranges and lists of days.
var (
	rangePattern = regexp.MustCompile(`(\pL) ?(?:[-–]|\.\.) ?(\pL)| (?:to|through) `)
	listPattern  = regexp.MustCompile(` ?, ?| and `)
	dayWords     = strings.NewReplacer("weekdays", "mon..fri", "weekends", "sat,sun", "weekend", "sat,sun", "daily", "mon..sun",
		"every day", "mon..sun", "every ", "", "1st ", "first ", "2nd ", "second ", "3rd ", "third ", "4th ", "fourth ")
)

// parseDays parses weekdays, such as Monday or mon-fri, a weekday of the month, such as
// first sat, or what systemd.time(7) has before the time of day: weekdays, a date, or
// both, such as Sat *-*-1..7.
func parseDays(text string) (days, error) {
	d := days{weekdays: allWeekdays, months: allMonths, dates: allDates}
	plain := dayWords.Replace(strings.Join(strings.Fields(strings.ToLower(text)), " "))
	fields := strings.Fields(listPattern.ReplaceAllString(rangePattern.ReplaceAllString(plain, "$1..$2"), ","))
	weeks := []string{"first", "second", "third", "fourth", "last"}
	switch last := len(fields) - 1; {
	case last < 0:
		d = days{}
	case slices.Contains(weeks, fields[0]):
		week := slices.Index(weeks, fields[0])
		d.dates, d.fromEnd = 0b1111_1110<<(7*(week%4)), week == 4
		d.weekdays = parseWeekdays(fields[1:])
	case !strings.ContainsAny(fields[last], "*0123456789"):
		d.weekdays = parseWeekdays(fields)
	case last == 0:
		d = parseDate(fields[last])
	default:
		d = parseDate(fields[last])
		d.weekdays = parseWeekdays(fields[:last])
	}
	if d.weekdays == 0 || d.months == 0 || d.dates == 0 {
		return days{}, fmt.Errorf("%q is not a day such as mon, mon-fri, first sat, Sat *-*-1..7 or 2027-03-28", text)
	}
	return d, d.checkExist(text)
}

// checkExist rejects dates that never occur, such as 30 February.
func (d days) checkExist(text string) error {
	if d.years == nil {
		d.weekdays, d.years = allWeekdays, []int{2024} // a leap year
	}
	for _, year := range d.years {
		for day := time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC); day.Year() == year; day = day.AddDate(0, 0, 1) {
			if d.contains(day) {
				return nil
			}
		}
	}
	return fmt.Errorf("%q never occurs", text)
}

// parseWeekdays parses weekdays such as mon, or mon..thu,saturday. Like the parsers below, it returns an empty set
// for an invalid text.
func parseWeekdays(words []string) (set uint32) {
	weekday := func(name string) int {
		if day, ok := input.Weekday(name); ok && !strings.HasSuffix(name, ".") {
			return int(day)
		}
		return -1
	}
	for part := range strings.SplitSeq(strings.Join(words, ","), ",") {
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

// datePattern matches 2027-03-28, *-*-1..7, and *-*~1, which counts the days from the end of the month. The year may be missing.
var datePattern = regexp.MustCompile(`^(?:([^-~]+)-)?([^-~]+)([-~])([^-~]+)$`)

// lastYear is the last one that systemd knows.
const lastYear = 2199

func parseDate(text string) days {
	parts := datePattern.FindStringSubmatch(text)
	if parts == nil {
		return days{}
	}
	d := days{weekdays: allWeekdays, fromEnd: parts[3] == "~"}
	d.months, d.dates = bitsOf(parseNumbers(parts[2], 1, 12, false)), bitsOf(parseNumbers(parts[4], 1, 31, d.fromEnd))
	if year := parts[1]; year != "" && year != "*" {
		if d.years = parseNumbers(year, minYear, lastYear, false); d.years == nil {
			return days{}
		}
	}
	return d
}

func bitsOf(numbers []int) (set uint32) {
	for _, n := range numbers {
		set |= 1 << n
	}
	return set
}

// parseNumbers parses *, and numbers, ranges and steps such as 1,8..14,20/2. A step
// without an end continues to the highest number, or to the lowest if the days count from
// the end of the month.
func parseNumbers(text string, lowest, highest int, fromEnd bool) []int {
	if text == "*" {
		text = fmt.Sprintf("%d..%d", lowest, highest)
	}
	number := func(text string) int {
		n, _ := strconv.ParseUint(text, 10, 16) // an error gives a number out of range
		return int(n)
	}
	set := map[int]bool{}
	for part := range strings.SplitSeq(text, ",") {
		part, by, hasStep := strings.Cut(part, "/")
		first, last := parseRange(part, number)
		step := 1
		if hasStep {
			step = number(by)
		}
		switch {
		case first < lowest, step < 1, max(last, step) > highest, last < first:
			return nil
		case !hasStep, strings.Contains(part, ".."):
		case fromEnd:
			step = -step
		default:
			last = highest
		}
		for n := first; lowest <= n && n <= last; n += step {
			set[n] = true
		}
	}
	return slices.Sorted(maps.Keys(set))
}

// parseRange parses first..last, or one value that is both.
func parseRange(text string, parse func(string) int) (first, last int) {
	if from, to, isRange := strings.Cut(text, ".."); isRange {
		return parse(from), parse(to)
	}
	return parse(text), parse(text)
}
