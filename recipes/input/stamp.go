package input

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// stamp has the parts of a date and time that a text names.
type stamp struct {
	text string

	year, day int // 0 if the text has none
	month     time.Month

	weekday    time.Weekday
	hasWeekday bool
	side       direction // of "last" or "next" before a weekday

	days    int // from today: -1 is yesterday
	hasDays bool

	clock    time.Duration // as the clocks show it
	hasClock bool

	zone string
}

// errSyntax is for a text that is no stamp at all. Other errors are about a part of one.
var errSyntax = errors.New("no date or time")

var (
	// clockPattern finds 14:30, 14:30:05.123, 2am, 2:30 p.m., noon and midnight, with the T before it and a zone that touches it.
	clockPattern = lazyRegexp(`(?i)(?:^| |(\d)T)(\d\d?(?::\d\d(?::\d\d(?:[.,]\d{1,9})?)?)? ?[ap]\.?m\.?|` +
		`\d\d?:\d\d(?::\d\d(?:[.,]\d{1,9})?)?|noon|midnight)(Z|UTC|[+-][\d:]+)?(?:[ ,]|$)`)
	clockPartsPattern = lazyRegexp(`^(\d\d?)(?::([0-5]\d)(?::([0-5]\d)(?:[.,](\d{1,9}))?)?)? ?(?:([ap])\.?m\.?)?$`)
	yearFirstPattern  = lazyRegexp(`^([1-9]\d{3})[-/.](\d\d?)[-/.](\d\d?)$`)
	yearLastPattern   = lazyRegexp(`^(\d\d?)([-/.])(\d\d?)[-/.]([1-9]\d{3})$`)
	dayPattern        = lazyRegexp(`^(0?[1-9]|[1-3]\d)(?:\.|st|nd|rd|th)?$`)
	yearPattern       = lazyRegexp(`^[1-9]\d{3}$`)
	zoneNamePattern   = lazyRegexp(`^[A-Za-z][\w/+-]*$`)
)

// atoi converts digits that a pattern has matched. No digits are 0.
func atoi(digits string) int {
	n, _ := strconv.Atoi(digits) // the pattern has checked them
	return n
}

// TimeOfDay reads 22:30, 22:30:15, 2am, 2:30 pm, noon or midnight. It returns what the clocks show then.
func TimeOfDay(text string) (time.Duration, error) {
	const want = "a time of day such as 22:30 or 2am"
	cleaned, err := value(text, want)
	if err != nil {
		return 0, err
	}
	switch cleaned = strings.ToLower(cleaned); cleaned {
	case "midnight":
		return 0, nil
	case "noon":
		return 12 * time.Hour, nil
	}
	p := clockPartsPattern().FindStringSubmatch(cleaned)
	if p == nil {
		return 0, invalid(text, want)
	}
	hour, half := atoi(p[1]), p[5]
	switch {
	case half == "" && p[2] == "" && 1 <= hour && hour < 12:
		return 0, ambiguous(text, fmt.Sprintf("%02d:00", hour), fmt.Sprintf("%d:00", hour+12))
	case half == "" && (p[2] == "" || hour > 23), half != "" && (hour < 1 || hour > 12):
		return 0, invalid(text, want)
	case half == "a":
		hour %= 12
	case half == "p":
		hour = hour%12 + 12
	}
	nanoseconds := atoi((p[4] + "000000000")[:9])
	return time.Duration((hour*60+atoi(p[2]))*60+atoi(p[3]))*time.Second + time.Duration(nanoseconds), nil
}

// Weekday reads the English name of a weekday, or at least its first three letters.
func Weekday(name string) (_ time.Weekday, ok bool) {
	for d := time.Sunday; d <= time.Saturday; d++ {
		if abbreviates(name, d.String()+"s") {
			return d, true
		}
	}
	return 0, false
}

func monthOf(name string) time.Month {
	for m := time.January; m <= time.December; m++ {
		if abbreviates(name, m.String()) {
			return m
		}
	}
	return 0
}

func abbreviates(short, name string) bool {
	short = strings.TrimSuffix(short, ".")
	return len(short) >= 3 && len(short) <= len(name) && strings.EqualFold(short, name[:len(short)])
}

// scanStamp finds the parts of a date and time, in any order.
func scanStamp(text string) (*stamp, error) {
	s, rest := &stamp{text: text}, text
	if p := clockPattern().FindStringSubmatch(text); p != nil {
		var err error
		if s.clock, err = TimeOfDay(p[2]); err != nil {
			return nil, err
		}
		// Only a time with a T or with seconds is that of a program. People write a range like this.
		if strings.HasPrefix(p[3], "-") && p[1] == "" && strings.Count(p[2], ":") < 2 {
			return nil, fmt.Errorf("%.60q can be a range, or a time with an offset: give one time, %s or '%[2]s UTC%s'", text, p[2], p[3])
		}
		s.hasClock = true
		rest = strings.Replace(text, p[0], p[1]+" "+p[3]+" ", 1)
	}
	for word := range strings.FieldsSeq(strings.ReplaceAll(rest, ",", " ")) {
		if err := s.add(word); err != nil {
			return nil, err
		}
	}
	hasDate := s.day != 0
	switch {
	case hasDate != (s.month != 0), s.year != 0 && !hasDate,
		s.hasDays && (hasDate || s.hasWeekday), s.side != 0 && (hasDate || !s.hasWeekday),
		!hasDate && !s.hasDays && !s.hasWeekday && !s.hasClock:
		return nil, errSyntax
	case (hasDate || s.hasDays || s.hasWeekday) && strings.Contains(strings.ToLower(text), "midnight"):
		return nil, fmt.Errorf("%.60q can mean the beginning or the end of that day: write 00:00 with the day that begins then", text)
	}
	return s, nil
}

// add takes one word other than the time of day.
func (s *stamp) add(word string) error {
	lower := strings.ToLower(word)
	weekday, isWeekday := Weekday(word)
	days, isDays := map[string]int{"yesterday": -1, "today": 0, "tomorrow": 1}[lower]
	side := map[string]direction{"last": past, "next": future}[lower]
	switch {
	case lower == "at", lower == "on":
	case side != 0 && s.side == 0:
		s.side = side
	case isDays && !s.hasDays:
		s.days, s.hasDays = days, true
	case isWeekday && !s.hasWeekday:
		s.weekday, s.hasWeekday = weekday, true
	case monthOf(word) != 0 && s.month == 0:
		s.month = monthOf(word)
	case dayPattern().MatchString(lower) && s.day == 0:
		s.day = atoi(dayPattern().FindStringSubmatch(lower)[1])
	case yearPattern().MatchString(word) && s.year == 0:
		s.year = atoi(word)
	case isDays, isWeekday, side != 0:
		return errSyntax
	case offsetPattern().MatchString(s.zone) && word == strings.ToUpper(word) && zoneNamePattern().MatchString(word): // +0100 CET
	case s.zone == "" && (s.hasClock || s.month != 0 || s.hasDays) && (offsetPattern().MatchString(word) || zoneNamePattern().MatchString(word)):
		s.zone = word
	case s.year == 0 && s.month == 0 && s.day == 0:
		return s.addDate(word)
	default:
		return errSyntax
	}
	return nil
}

// addDate takes a date in digits: 2026-12-26, 26.12.2026, 26/12/2026 or 12/26/2026.
func (s *stamp) addDate(word string) error {
	if p := yearFirstPattern().FindStringSubmatch(word); p != nil {
		s.year, s.month, s.day = atoi(p[1]), time.Month(atoi(p[2])), atoi(p[3])
		return nil
	}
	p := yearLastPattern().FindStringSubmatch(word)
	if p == nil {
		return errSyntax
	}
	d, m := atoi(p[1]), atoi(p[3])
	switch {
	case p[2] == ".", d > 12, d == m:
	case m > 12:
		d, m = m, d
	default:
		return ambiguous(word, fmt.Sprintf("%s-%02d-%02d", p[4], d, m), fmt.Sprintf("%s-%02d-%02d", p[4], m, d))
	}
	s.year, s.month, s.day = atoi(p[4]), time.Month(m), d
	return nil
}

// date returns what the clocks show at the stamp in a year, as a time in UTC.
func (s *stamp) date(year int) (time.Time, error) {
	date := time.Date(year, s.month, s.day, 0, 0, 0, 0, time.UTC)
	switch {
	case date.Month() != s.month || date.Day() != s.day:
		return time.Time{}, fmt.Errorf("%.60q: there is no such day", s.text)
	case s.hasWeekday && date.Weekday() != s.weekday:
		return time.Time{}, fmt.Errorf("%.60q: %s is a %v, not a %v", s.text, date.Format(time.DateOnly), date.Weekday(), s.weekday)
	}
	return date.Add(s.clock), nil
}
