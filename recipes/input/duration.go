package input

import (
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Units of a duration beyond those of package time. A change of the clocks does not change them.
const (
	day   = 24 * time.Hour
	week  = 7 * day
	month = 30 * day
	year  = 365 * day
)

var durationUnits = map[time.Duration][]string{
	time.Nanosecond:  {"ns", "nsec", "nanosecond", "nanoseconds"},
	time.Microsecond: {"us", "µs", "μs", "usec", "microsecond", "microseconds"},
	time.Millisecond: {"ms", "msec", "millisecond", "milliseconds"},
	time.Second:      {"s", "sec", "secs", "second", "seconds"},
	time.Minute:      {"m", "min", "mins", "minute", "minutes"},
	time.Hour:        {"h", "hr", "hrs", "hour", "hours"},
	day:              {"d", "day", "days"},
	week:             {"w", "wk", "wks", "week", "weeks"},
	month:            {"mo", "month", "months"},
	year:             {"y", "yr", "yrs", "year", "years"},
}

// durationUnit returns the length of a unit, or 0.
func durationUnit(name string) time.Duration {
	for length, names := range durationUnits {
		if slices.Contains(names, strings.ToLower(name)) {
			return length
		}
	}
	return 0
}

var (
	// termPattern matches the first number and unit of a duration, and what joins it to the next.
	termPattern = lazyRegexp(`^(?:([\d.,]+) ?|(?i:an?|one) )(\pL+),? ?(?:and )?`)
	// stopwatchPattern matches 1:30 and 1:30:00.
	stopwatchPattern = lazyRegexp(`^(\d+):([0-5]\d)(?::([0-5]\d))?$`)
	// hoursAndMorePattern matches 1h30.
	hoursAndMorePattern = lazyRegexp(`^\d+h\d+$`)
	// minutesPattern matches a number of minutes that could be months.
	minutesPattern = lazyRegexp(`^(\d+) ?m$`)
)

const wantDuration = "a duration such as 30s, 90m, 12h or 7d"

// Duration reads a length of time that is not negative, such as 90s, 10 min, 1d12h, 1.5 hours or 1w, and what
// [time.ParseDuration] reads. A day has 24 hours, a month 30 days and a year 365. Only 0 needs no unit.
func Duration(text string) (time.Duration, error) {
	if cleaned, err := value(text, wantDuration); err == nil && !strings.HasPrefix(cleaned, "-") {
		if d, err := time.ParseDuration(cleaned); err == nil {
			return d, nil
		}
	}
	return UnambiguousDuration(text)
}

// UnambiguousDuration is [Duration] for settings that never had the syntax of [time.ParseDuration]. It refuses 1.000h and 86.400s,
// whose point may separate thousands.
func UnambiguousDuration(text string) (time.Duration, error) {
	cleaned, err := value(text, wantDuration)
	if err != nil {
		return 0, err
	}
	cleaned = strings.TrimPrefix(cleaned, "+")
	if n := decimal(cleaned); n != nil {
		if n.Sign() == 0 {
			return 0, nil
		}
		return 0, fmt.Errorf("%.60q needs a unit, such as %[2]ss, %[2]smin, %[2]sh or %[2]sd", text, cleaned)
	}
	if p := stopwatchPattern().FindStringSubmatch(cleaned); p != nil {
		if p[3] == "" {
			return 0, ambiguous(text, p[1]+"h"+p[2]+"m", p[1]+"m"+p[2]+"s")
		}
		cleaned = p[1] + "h" + p[2] + "m" + p[3] + "s"
	}
	if hoursAndMorePattern().MatchString(cleaned) {
		return 0, ambiguous(text, cleaned+"m", cleaned+"s")
	}
	return sumOfTerms(text, cleaned)
}

// sumOfTerms adds the numbers and units in rest, which is text after cleaning.
func sumOfTerms(text, rest string) (time.Duration, error) {
	sum := new(big.Rat)
	for before := time.Duration(0); rest != ""; {
		term := termPattern().FindStringSubmatch(rest)
		if term == nil {
			return 0, invalid(text, wantDuration)
		}
		number, name := term[1], term[2]
		if number == "" {
			number = "1"
		}
		n, unit := decimal(number), durationUnit(name)
		switch {
		case n == nil || unit == 0:
			return 0, invalid(text, wantDuration)
		case name == "M": // months for systemd
			return 0, minutesOrMonths(text, number)
		case name == "m" && before == year, before == time.Minute && unit >= day: // as in 1y6m and 1m15d
			return 0, fmt.Errorf("%.60q: m is minutes; write mo for months, and larger units first", text)
		}
		if err := checkSeparator(text, number, name); err != nil {
			return 0, err
		}
		sum.Add(sum, n.Mul(n, big.NewRat(int64(unit), 1)))
		rest, before = rest[len(term[0]):], unit
	}
	d, err := whole(text, sum)
	return time.Duration(d), err
}

// DurationIn is [Duration] for a setting whose plain numbers have a unit, such as the seconds of a TTL.
func DurationIn(text string, unit time.Duration) (time.Duration, error) {
	cleaned, err := value(text, wantDuration)
	if err != nil {
		return 0, err
	}
	n := decimal(cleaned)
	if n == nil {
		return Duration(text)
	}
	if err := checkSeparator(text, cleaned, ""); err != nil {
		return 0, err
	}
	d, err := whole(text, n.Mul(n, big.NewRat(int64(unit), 1)))
	return time.Duration(d), err
}

// Seconds reads a number of seconds, or a duration of whole seconds.
func Seconds(text string) (int64, error) {
	if n, err := Count(text); err == nil && !strings.ContainsAny(text, "kKM") { // it may be too long for a Duration
		return n, nil
	}
	d, err := DurationIn(text, time.Second)
	if err == nil && d%time.Second != 0 {
		return 0, invalid(text, "a whole number of seconds")
	}
	return int64(d / time.Second), err
}

// Retention is [UnambiguousDuration] for how long something is kept, where months are as likely as minutes. It refuses 6m and 36m.
// Half an hour or more in steps of five, such as 90m, is minutes.
func Retention(text string) (time.Duration, error) { return RetentionUpTo(text, 100*year) }

// RetentionUpTo is [Retention] for a setting with a limit, which the caller checks. Where so many months would exceed it, m is minutes.
func RetentionUpTo(text string, limit time.Duration) (time.Duration, error) {
	d, err := UnambiguousDuration(text)
	if err != nil {
		return 0, err
	}
	cleaned, _ := value(text, wantDuration) // Duration has checked it
	mayBeMonths := d > 0 && d/time.Minute <= limit/month
	if p := minutesPattern().FindStringSubmatch(cleaned); p != nil && mayBeMonths && (d < 30*time.Minute || d%(5*time.Minute) != 0) {
		return 0, minutesOrMonths(text, p[1])
	}
	return d, nil
}

func minutesOrMonths(text, number string) error {
	if number == "1" {
		return ambiguous(text, "1 minute", "1 month")
	}
	return ambiguous(text, number+" minutes", number+" months")
}

// FormatDuration returns a duration in words, such as "1 day 12 hours". [Duration] reads it back.
func FormatDuration(d time.Duration) string {
	var terms []string
	for _, unit := range []time.Duration{day, time.Hour, time.Minute, time.Second, time.Millisecond, time.Nanosecond} {
		names := durationUnits[unit]
		switch n := int64(d / unit); n {
		case 0:
		case 1:
			terms = append(terms, "1 "+names[len(names)-2])
		default:
			terms = append(terms, strconv.FormatInt(n, 10)+" "+names[len(names)-1])
		}
		d %= unit
	}
	if terms == nil {
		return "0 seconds"
	}
	return strings.Join(terms, " ")
}
