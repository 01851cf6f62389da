package schedule

import (
	"fmt"
	"strings"
	"time"

	"github.com/coordd/coordd/recipes/input"
)

// event is one calendar event of systemd.time(7). A "wall" is what the clocks of its zone show, as a time in UTC.
type event struct {
	days                    Days
	hours, minutes, seconds bits
	zone                    zone
}

const allHours = 1<<24 - 1

// direction is that of a search in time.
type direction int

const (
	backward direction = -1
	forward  direction = +1
)

// precedes reports whether a search comes to a before b.
func (dir direction) precedes(a, b time.Time) bool { return b.Compare(a) == int(dir) }

// first returns the time to which a search comes first. The zero time stands for none.
func (dir direction) first(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && dir.precedes(b, a) {
		return b
	}
	return a
}

// leave returns the first second that a search reaches outside the period from start to just before end.
func (dir direction) leave(start, end time.Time) time.Time {
	if dir == forward {
		return end
	}
	return start.Add(-time.Second)
}

// nearest returns the first due time in a direction, from a whole second on, or the zero time.
func (e event) nearest(from time.Time, dir direction) (best time.Time) {
	// Around a change of the clocks, walls and moments are in different orders. So the search begins at the first wall that
	// from can have, and ends at a wall whose moments have all reached from.
	wall := dir.first(e.wallAt(from, -24*time.Hour), e.wallAt(from, 24*time.Hour))
	for wall = e.seek(wall, dir); !wall.IsZero(); wall = e.seek(dir.leave(wall, wall.Add(time.Second)), dir) {
		moments, reached := e.moments(wall), 0
		for _, t := range moments {
			if !dir.precedes(t, from) {
				best, reached = dir.first(best, t), reached+1
			}
		}
		if reached > 0 && reached == len(moments) {
			break
		}
	}
	return best
}

// wallAt returns the wall of t by the offset that the zone has at a distance from t.
func (e event) wallAt(t time.Time, distance time.Duration) time.Time {
	_, offset := t.Add(distance).In(e.zone.rules).Zone()
	return t.UTC().Add(time.Duration(offset) * time.Second)
}

// moments returns the due times for a wall that matches.
func (e event) moments(wall time.Time) []time.Time {
	first, _ := input.AtWall(wall, e.zone.rules, false)
	if e.hours != allHours {
		return []time.Time{first}
	}
	if isSkipped := !e.wallAt(first, 0).Equal(wall); isSkipped {
		return nil
	}
	last, _ := input.AtWall(wall, e.zone.rules, true)
	return []time.Time{first, last}
}

// seek returns the first wall that matches in a direction, from wall on, or the zero time.
func (e event) seek(wall time.Time, dir direction) time.Time {
	leave := func(unit time.Duration) time.Time {
		return dir.leave(wall.Truncate(unit), wall.Truncate(unit).Add(unit))
	}
	for {
		switch year := wall.Year(); {
		case dir == backward && year < firstYear, dir == forward && year > lastYear:
			return time.Time{}
		case year < firstYear, year > lastYear, !e.days.hasYear(year):
			start := time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
			wall = dir.leave(start, start.AddDate(1, 0, 0))
		case !e.days.Contains(wall):
			wall = leave(24 * time.Hour)
		case !e.hours.has(wall.Hour()):
			wall = leave(time.Hour)
		case !e.minutes.has(wall.Minute()):
			wall = leave(time.Minute)
		case !e.seconds.has(wall.Second()):
			wall = leave(time.Second)
		default:
			return wall
		}
	}
}

func (e event) format() string {
	sixty := field{highest: 59}
	return strings.TrimSpace(fmt.Sprintf("%s %s:%s:%s %s", e.days.format(),
		field{highest: 23}.format(e.hours.numbers()), sixty.format(e.minutes.numbers()), sixty.format(e.seconds.numbers()), e.zone.name))
}
