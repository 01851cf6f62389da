package schedule

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/coordd/coordd/recipes/input"
)

// Days is a set of calendar days: those whose weekday, year, month and date all match.
type Days struct {
	weekdays, months, dates bits
	fromEnd                 bool  // dates count from the end of the month: 1 is its last day
	years                   []int // nil: all
}

const (
	allWeekdays = 1<<7 - 1
	allMonths   = 1<<13 - 1<<1
	allDates    = 1<<32 - 1<<1
)

// Contains reports whether the date that day shows is in the set.
func (d Days) Contains(day time.Time) bool {
	date := day.Day()
	if d.fromEnd {
		date = time.Date(day.Year(), day.Month()+1, 1, 0, 0, 0, 0, time.UTC).AddDate(0, 0, -date).Day()
	}
	return d.weekdays.has(int(day.Weekday())) && d.months.has(int(day.Month())) && d.dates.has(date) && d.hasYear(day.Year())
}

func (d Days) hasYear(year int) bool { return d.years == nil || slices.Contains(d.years, year) }

func everyDay() Days { return Days{weekdays: allWeekdays, months: allMonths, dates: allDates} }

// The other ways in which people write ranges and lists of days.
var (
	rangePattern = regexp.MustCompile(`(\pL) ?(?:[-–]|\.\.) ?(\pL)| (?:to|through) `)
	listPattern  = regexp.MustCompile(` ?, ?| and `)
	dayWords     = strings.NewReplacer("weekdays", "mon..fri", "weekends", "sat,sun", "weekend", "sat,sun", "daily", "mon..sun",
		"every day", "mon..sun", "every ", "", "1st ", "first ", "2nd ", "second ", "3rd ", "third ", "4th ", "fourth ")
)

// ParseDays parses weekdays, such as Monday or mon-fri, a weekday of the month, such as
// first sat, or what systemd.time(7) has before the time of day: weekdays, a date, or
// both, such as Sat *-*-1..7.
func ParseDays(text string) (Days, error) {
	d := everyDay()
	plain := dayWords.Replace(strings.Join(strings.Fields(strings.ToLower(text)), " "))
	fields := strings.Fields(listPattern.ReplaceAllString(rangePattern.ReplaceAllString(plain, "$1..$2"), ","))
	weeks := []string{"first", "second", "third", "fourth", "last"}
	switch last := len(fields) - 1; {
	case last < 0:
		d = Days{}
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
		return Days{}, fmt.Errorf("%q is not a day such as mon, mon-fri, first sat, Sat *-*-1..7 or 2027-03-28", text)
	}
	return d, d.checkExist(text)
}

// checkExist rejects dates that never occur, such as 30 February.
func (d Days) checkExist(text string) error {
	if d.years == nil {
		d.weekdays, d.years = allWeekdays, []int{2024} // a leap year
	}
	for _, year := range d.years {
		for day := time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC); day.Year() == year; day = day.AddDate(0, 0, 1) {
			if d.Contains(day) {
				return nil
			}
		}
	}
	return fmt.Errorf("%q never occurs", text)
}

// parseWeekdays parses weekdays such as mon, or mon..thu,saturday. Like the parsers below, it returns an empty set
// for an invalid text.
func parseWeekdays(words []string) (set bits) {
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

// The years that systemd knows.
const (
	firstYear = 1970
	lastYear  = 2199
)

func parseDate(text string) Days {
	parts := datePattern.FindStringSubmatch(text)
	if parts == nil {
		return Days{}
	}
	d := Days{weekdays: allWeekdays, fromEnd: parts[3] == "~"}
	d.months = bitsOf(field{lowest: 1, highest: 12}.parse(parts[2]))
	d.dates = bitsOf(field{lowest: 1, highest: 31, fromEnd: d.fromEnd}.parse(parts[4]))
	if year := parts[1]; year != "" && year != "*" {
		if d.years = (field{lowest: firstYear, highest: lastYear}).parse(year); d.years == nil {
			return Days{}
		}
	}
	return d
}

// format returns the days as systemd.time(7) normalizes them.
func (d Days) format() string {
	year, separator := "*", "-"
	if d.years != nil {
		year = field{lowest: firstYear, highest: lastYear}.format(d.years)
	}
	if d.fromEnd {
		separator = "~"
	}
	date := year + "-" + field{lowest: 1, highest: 12}.format(d.months.numbers()) +
		separator + field{lowest: 1, highest: 31, fromEnd: d.fromEnd}.format(d.dates.numbers())
	if d.weekdays == allWeekdays {
		return date
	}
	fromMonday := (d.weekdays | d.weekdays<<7) & (allWeekdays << 1)
	return formatRanges(fromMonday.numbers(), func(n int) string { return time.Weekday(n % 7).String()[:3] }) + " " + date
}
