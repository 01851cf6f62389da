package schedule

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// cronStartPattern matches the minutes and the hours of a crontab.
var cronStartPattern = regexp.MustCompile(`^[\d*,/-]+ [\d*,/-]+$`)

func isCron(words []string) bool {
	return len(words) == 5 && cronStartPattern.MatchString(words[0]+" "+words[1])
}

// parseCron parses the five fields of crontab(5).
func parseCron(words []string, z zone) ([]event, error) {
	e := event{seconds: 1, zone: z}
	e.minutes = cronField(words[0], field{highest: 59}, "")
	e.hours = cronField(words[1], field{highest: 23}, "")
	e.days.dates = cronField(words[2], field{lowest: 1, highest: 31}, "")
	e.days.months = cronField(words[3], field{lowest: 1, highest: 12}, "jan feb mar apr may jun jul aug sep oct nov dec")
	weekdays := cronField(strings.ReplaceAll(strings.ToLower(words[4]), "-sun", "-7"), field{highest: 7}, "sun mon tue wed thu fri sat")
	e.days.weekdays = (weekdays | weekdays>>7) & allWeekdays // 7 is Sunday too
	text := strings.Join(words, " ")
	if slices.Contains([]bits{e.minutes, e.hours, e.days.dates, e.days.months, e.days.weekdays}, 0) {
		return nil, fmt.Errorf("%.80q is not the minute, hour, day, month and weekday of a crontab, such as '30 6 * * mon-fri'", text)
	}
	if words[2][0] == '*' || words[4][0] == '*' {
		return []event{e}, e.days.checkExist(text)
	}
	// If a line restricts both the date and the weekday, cron runs it when either matches.
	byDate, byWeekday := e, e
	byDate.days.weekdays, byWeekday.days.dates = allWeekdays, allDates
	return []event{byDate, byWeekday}, byDate.days.checkExist(text)
}

// cronField parses one field. names are those of its numbers, from the lowest on.
func cronField(text string, f field, names string) bits {
	toSystemd := []string{"-", "..", "*", fmt.Sprintf("%d..%d", f.lowest, f.highest)}
	for i, name := range strings.Fields(names) {
		toSystemd = append(toSystemd, name, strconv.Itoa(f.lowest+i))
	}
	return bitsOf(f.parse(strings.NewReplacer(toSystemd...).Replace(strings.ToLower(text))))
}
