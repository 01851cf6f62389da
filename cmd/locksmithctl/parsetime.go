package main

import (
	"fmt"
	"strings"
	"time"
)

// parseTime returns the time that a text means, which must be after from. A time of day alone is the next one. Without a zone,
// the text is in that of from.
func parseTime(text string, from time.Time) (time.Time, error) {
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		at, err = parseLocalTime(text, from)
	}
	if err == nil && !at.After(from) {
		err = fmt.Errorf("%s is not after %s", text, from.Format(minuteLayout))
	}
	return at, err
}

func parseLocalTime(text string, from time.Time) (time.Time, error) {
	clock, zone := text, from.Location()
	if i := strings.LastIndexByte(text, ' '); i > 0 && strings.Contains(text[:i], ":") {
		named, err := time.LoadLocation(text[i+1:])
		if err != nil || text[i+1:] == "" {
			return time.Time{}, fmt.Errorf("%.40q is no time zone such as Europe/Berlin or UTC", text[i+1:])
		}
		clock, zone = text[:i], named
	}
	for _, layout := range []string{"2006-01-02 15:04", time.DateTime, "2006-01-02T15:04", "2006-01-02T15:04:05"} {
		if t, err := time.Parse(layout, clock); err == nil {
			return inZone(t, zone), nil
		}
	}
	for _, layout := range []string{"15:04", time.TimeOnly} {
		if t, err := time.Parse(layout, clock); err == nil {
			year, month, day := from.In(zone).Date()
			t = time.Date(year, month, day, t.Hour(), t.Minute(), t.Second(), 0, time.UTC)
			if !inZone(t, zone).After(from) {
				t = t.AddDate(0, 0, 1)
			}
			return inZone(t, zone), nil
		}
	}
	return time.Time{}, fmt.Errorf("%.40q is not a time such as 02:00, '2027-01-02 02:00' or '02:00 Europe/Berlin'", text)
}

// inZone returns when the clocks of a zone show what wall shows in UTC. If they skip that time, it is the end of the gap, as
// for a window.
func inZone(wall time.Time, zone *time.Location) time.Time {
	t := time.Date(wall.Year(), wall.Month(), wall.Day(), wall.Hour(), wall.Minute(), wall.Second(), 0, zone)
	_, offset := t.Zone()
	start, end := t.ZoneBounds()
	switch shown := t.Add(time.Duration(offset) * time.Second); shown.Compare(wall.Truncate(time.Second)) {
	case +1:
		return start
	case -1:
		return end
	}
	return t
}
