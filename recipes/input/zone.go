package input

import (
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"
)

// offsetPattern matches +01:00, -0500, +04 and UTC+2.
var offsetPattern = lazyRegexp(`^(?i:UTC|GMT)?([+-])([01]?\d)(?::?([0-5]\d))?$`)

// abbreviations has the offsets of common abbreviations that are no IANA names. Some have two meanings.
var abbreviations = map[string][]string{
	"WEST": {"+01:00"}, "CEST": {"+02:00"}, "EEST": {"+03:00"}, "MSK": {"+03:00"}, "SAST": {"+02:00"},
	"EDT": {"-04:00"}, "CDT": {"-05:00"}, "MDT": {"-06:00"}, "PST": {"-08:00"}, "PDT": {"-07:00"},
	"JST": {"+09:00"}, "KST": {"+09:00"}, "HKT": {"+08:00"},
	"AEST": {"+10:00"}, "AEDT": {"+11:00"}, "NZST": {"+12:00"}, "NZDT": {"+13:00"},
	"BST": {"+01:00"}, "CST": {"-06:00", "+08:00"}, "IST": {"+05:30", "+02:00"},
}

// Zone reads the IANA name of a time zone. It refuses "Local", which differs from machine to machine.
func Zone(name string) (*time.Location, error) {
	if strings.EqualFold(name, "UTC") || strings.EqualFold(name, "Z") {
		return time.UTC, nil
	}
	zone, err := time.LoadLocation(name)
	if err != nil || name == "" || name == "Local" {
		return nil, invalid(name, "a time zone such as Europe/Berlin or UTC")
	}
	return zone, nil
}

// CheckZone returns an [*AmbiguousError] for a name that people use for a region, although the zone has no summer time.
func CheckZone(name string) error {
	switch name {
	case "EST":
		return ambiguous(name, "America/New_York", "Etc/GMT+5")
	case "MST":
		return ambiguous(name, "America/Denver", "America/Phoenix")
	}
	return nil
}

// utcPattern matches the values of TZ that mean UTC.
var utcPattern = lazyRegexp(`^:?(?:|UTC|[A-Za-z]+[+-]?0+)$`)

// checkTZ fails if Go has replaced the zone of the variable TZ with UTC. It does so in silence for a mistyped name, and for a
// rule such as EST5, which date(1) follows.
func checkTZ(tz string, local *time.Location) error {
	if local.String() != "UTC" || utcPattern().MatchString(tz) {
		return nil
	}
	return fmt.Errorf("TZ is %.60q, which names no known time zone: add one to the time, such as Europe/Berlin or -05:00", tz)
}

// zoneAt returns the zone that a name, an abbreviation or an offset means when the clocks show wall. No name means local.
func zoneAt(name string, wall time.Time, local *time.Location) (*time.Location, error) {
	if name == "" {
		return local, nil
	}
	if p := offsetPattern().FindStringSubmatch(name); p != nil {
		return time.FixedZone("", atoi(p[1]+"60")*(atoi(p[2])*60+atoi(p[3]))), nil
	}
	named, err := Zone(name)
	for _, zone := range []*time.Location{local, named} {
		if zone == nil {
			continue
		}
		for _, near := range []time.Duration{-maxZoneOffset, maxZoneOffset} {
			if abbreviation, offset := wall.Add(near).In(zone).Zone(); strings.EqualFold(abbreviation, name) {
				return time.FixedZone(abbreviation, offset), nil
			}
		}
	}
	switch offsets := abbreviations[strings.ToUpper(name)]; len(offsets) {
	case 0:
		return named, err
	case 1:
		return zoneAt(offsets[0], wall, local)
	default:
		return nil, ambiguous(name, offsets[0], offsets[1])
	}
}

// maxZoneOffset is a limit for the offset of a zone from UTC. No zone changes its clocks twice within twice that time.
const maxZoneOffset = 16 * time.Hour

// offsetsAround returns the offsets of a zone, in seconds, shortly before and after its clocks show wall.
func offsetsAround(wall time.Time, zone *time.Location) (before, after int) {
	_, before = wall.Add(-maxZoneOffset).In(zone).Zone()
	_, after = wall.Add(maxZoneOffset).In(zone).Zone()
	return before, after
}

// withOffset returns the moment at which clocks with an offset show wall.
func withOffset(wall time.Time, offset int, zone *time.Location) time.Time {
	return wall.Add(-time.Duration(offset) * time.Second).In(zone)
}

// AtWall returns the moment at which the clocks of a zone show the time that wall shows in UTC: the first one or, with
// isLast, the last. If they skip that time, AtWall returns the moment of the skip, and exists says whether that is still on
// the day of wall. [time.Date] does not define the result for skipped and repeated times, and [time.Time.ZoneBounds] is
// wrong on the last day of some leap years.
func AtWall(wall time.Time, zone *time.Location, isLast bool) (t time.Time, exists bool) {
	before, after := offsetsAround(wall, zone)
	offsets := []int{max(before, after), min(before, after)} // the larger offset gives the earlier moment
	if isLast {
		slices.Reverse(offsets)
	}
	for _, offset := range offsets {
		candidate := withOffset(wall, offset, zone)
		if _, is := candidate.Zone(); is == offset {
			return candidate, true
		}
	}
	start := wall.Truncate(time.Second).Add(-maxZoneOffset)
	skip := start.Add(time.Second * time.Duration(sort.Search(int(2*maxZoneOffset/time.Second), func(n int) bool {
		_, offset := start.Add(time.Duration(n) * time.Second).In(zone).Zone()
		return offset != before
	}))).In(zone)
	return skip, skip.Format(time.DateOnly) == wall.Format(time.DateOnly)
}
