package schedule

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coordd/coordd/recipes/input"
)

// shorthands are those of systemd.time(7).
var shorthands = map[string]string{
	"minutely": "*:*", "hourly": "*:00", "daily": "00:00", "weekly": "mon", "monthly": "*-01", "quarterly": "01/3-01",
	"semiannually": "01,07-01", "semi-annually": "01,07-01", "yearly": "01-01", "annually": "01-01",
	// Those of cron, whose week begins on Sunday.
	"@hourly": "*:00", "@daily": "00:00", "@midnight": "00:00", "@weekly": "sun", "@monthly": "*-01", "@yearly": "01-01", "@annually": "01-01",
}

// parser reads the expressions of one schedule.
type parser struct {
	local         *time.Location
	usesLocalZone bool // some expression names no zone
	warnings      []string
}

// parseExpression parses the words of one expression. A line of cron can need two events.
func (p *parser) parseExpression(words []string) ([]event, error) {
	if len(words) == 0 {
		return nil, errors.New("an empty text is no schedule: give one such as '02:00 Europe/Berlin', 'mon-fri 6:30' or hourly")
	}
	text := strings.Join(words, " ")
	if seconds, err := strconv.ParseUint(strings.TrimPrefix(text, "@"), 10, 33); err == nil && text[0] == '@' {
		words = strings.Fields(time.Unix(int64(seconds), 0).UTC().Format(time.DateTime) + " UTC")
	}
	words, z, err := p.cutZone(words)
	if err != nil {
		return nil, err
	}
	if isCron(words) {
		return p.parseCron(words, z)
	}
	if long, ok := shorthands[strings.ToLower(strings.Join(words, " "))]; ok {
		words = []string{long}
	}
	e, err := p.parseEvent(words, z)
	if err != nil {
		return nil, fmt.Errorf("%.80q is not a schedule such as '02:00 Europe/Berlin', 'mon-fri 6:30' or '*:00/15': %w", text, err)
	}
	return []event{e}, nil
}

// parseEvent parses days, a time, or both. The defaults are every day, and midnight.
func (p *parser) parseEvent(words []string, z zone) (e event, err error) {
	e = event{days: everyDay(), hours: 1, minutes: 1, seconds: 1, zone: z}
	words, clock := cutClock(words)
	if clock != "" {
		p.checkClock(clock)
		if err := e.setClock(clock); err != nil {
			return event{}, err
		}
	}
	if len(words) > 0 {
		words = slices.Clone(words)
		for i, word := range words {
			words[i] = withCentury(strings.TrimSuffix(word, ","))
		}
		e.days, err = ParseDays(strings.Join(words, " "))
	}
	return e, err
}

// clockPattern matches the end of an expression if that is meant as a time.
var clockPattern = regexp.MustCompile(`(?i)(?:^| )(?:at )?(\S*\d ?[ap]\.?m\.?|\S*:\S*|\d+|noon|midnight)$`)

// cutClock splits words into the days and the time, which may be "".
func cutClock(words []string) (days []string, clock string) {
	text := strings.Join(words, " ")
	at := clockPattern.FindStringSubmatchIndex(text)
	if at == nil {
		return words, ""
	}
	return strings.Fields(text[:at[0]]), text[at[2]:]
}

// setClock parses a time such as 2am, 6:30 or *:00/15:00.
func (e *event) setClock(text string) error {
	if parts := strings.Split(text, ":"); len(parts) == 2 || len(parts) == 3 {
		e.hours, e.minutes = bitsOf(field{highest: 23}.parse(parts[0])), bitsOf(field{highest: 59}.parse(parts[1]))
		e.seconds = bitsOf(field{highest: 59, hasFractions: true}.parse(append(parts, "0")[2]))
		if e.hours != 0 && e.minutes != 0 && e.seconds != 0 {
			return nil
		}
	}
	d, err := input.TimeOfDay(text)
	if err != nil {
		return err
	}
	wall := time.Time{}.Add(d)
	e.hours, e.minutes, e.seconds = 1<<wall.Hour(), 1<<wall.Minute(), 1<<wall.Second()
	return nil
}

// shortYearPattern matches a year of two digits, but not a step.
var shortYearPattern = regexp.MustCompile(`(?:^|,|\.\.)\d\d\b`)

// withCentury completes the years of a date such as 27-03-28, as systemd does. It returns other words unchanged.
func withCentury(word string) string {
	parts := datePattern.FindStringSubmatch(word)
	if parts == nil {
		return word
	}
	return shortYearPattern.ReplaceAllStringFunc(parts[1], func(match string) string {
		before, year := match[:len(match)-2], match[len(match)-2:]
		if year < "70" {
			return before + "20" + year
		}
		return before + "19" + year
	}) + word[len(parts[1]):]
}
