package schedule

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// cronStartPattern matches the minutes and the hours of a crontab.
var cronStartPattern = regexp.MustCompile(`^[\d*][^\s\pL:]* [\d*][^\s\pL:]*$`)

func isCron(words []string) bool {
	return len(words) == 5 && cronStartPattern.MatchString(words[0]+" "+words[1])
}

// parseCron parses the five fields of crontab(5).
func (p *parser) parseCron(words []string, z zone) ([]event, error) {
	e := event{seconds: 1, zone: z}
	e.minutes = p.cronField(words[0], field{highest: 59}, "")
	e.hours = p.cronField(words[1], field{highest: 23}, "")
	e.days.dates = p.cronField(words[2], field{lowest: 1, highest: 31}, "")
	e.days.months = p.cronField(words[3], field{lowest: 1, highest: 12}, "jan feb mar apr may jun jul aug sep oct nov dec")
	weekdays := p.cronField(strings.ReplaceAll(strings.ToLower(words[4]), "-sun", "-7"), field{highest: 7}, "sun mon tue wed thu fri sat")
	e.days.weekdays = (weekdays | weekdays>>7) & allWeekdays // 7 is Sunday too
	text := strings.Join(words, " ")
	if slices.Contains([]bits{e.minutes, e.hours, e.days.dates, e.days.months, e.days.weekdays}, 0) {
		refusal := fmt.Sprintf("%.80q is not the minute, hour, day, month and weekday of a crontab, such as '30 6 * * mon-fri'", text)
		return nil, errors.New(strings.Join(append([]string{refusal}, p.warnings...), "; "))
	}
	if words[2][0] == '*' || words[4][0] == '*' {
		return []event{e}, e.days.checkExist(text)
	}
	// If a line restricts both the date and the weekday, cron runs it when either matches.
	byDate := e
	byDate.days.weekdays = allWeekdays
	byWeekday := e
	byWeekday.days.dates = allDates
	events := []event{byWeekday}
	if byDate.days.checkExist(text) == nil {
		events = append(events, byDate)
	}
	return events, nil
}

// cronItemPattern matches an item of a list, with the groups first, last, step, and a rest that Debian's cron ignores.
var cronItemPattern = regexp.MustCompile(`^(?:\*|(\w+)(?:(?:-|\.\.)(\w+))?)(?:/(\d{1,9}))?(\W.*)?$`)

// cronField parses one field. names are those of its numbers, from the lowest on. The set is empty for an invalid text.
func (p *parser) cronField(text string, f field, names string) (set bits) {
	for item := range strings.SplitSeq(strings.ToLower(text), ",") {
		r, ok := parseCronRange(item, f, strings.Fields(names))
		if !ok {
			return 0
		}
		for n := r.first; n <= r.last; n += r.step {
			set |= 1 << n
		}
		switch {
		case r.ignored != "":
			p.warnf("cron reads %.40q only up to the %q", text, r.ignored[:1])
			return set
		case r.last < r.first:
			p.warnf("cron ignores the descending range %.40q: write %d-%d,%d-%d", item, r.first, f.highest, f.lowest, r.last)
		case r.step > f.highest-f.lowest+1:
			p.warnf("%.40q means only %d, because a step does not continue beyond %d", item, r.first, f.highest)
		}
	}
	return set
}

// cronRange is an item of a list, such as 5, mon-fri or */15.
type cronRange struct {
	first, last, step int
	ignored           string // what follows the range, as in 1#2
}

func parseCronRange(text string, f field, names []string) (r cronRange, ok bool) {
	groups := cronItemPattern.FindStringSubmatch(text)
	if groups == nil {
		return r, false
	}
	number := func(word string, absent int) int {
		if word == "" {
			return absent
		}
		if i := slices.Index(names, word); i >= 0 {
			return f.lowest + i
		}
		n, err := strconv.Atoi(word)
		if err != nil {
			return -1
		}
		return n
	}
	r = cronRange{
		first:   number(groups[1], f.lowest),
		last:    number(groups[2], f.highest),
		step:    number(groups[3], 1),
		ignored: groups[4],
	}
	if isSingle := groups[1] != "" && groups[2] == "" && groups[3] == ""; isSingle {
		r.last = r.first
	}
	return r, r.step > 0 && min(r.first, r.last) >= f.lowest && max(r.first, r.last) <= f.highest
}
