// Package schedule says when a job is due. It reads the calendar events of systemd.time(7), the five fields of a crontab, and
// what people write:
//
//	02:00 Europe/Berlin      mon-fri 6:30         first sat 2am UTC
//	hourly                   *-*-* *:00/15:00     */15 * * * *
//
// A change of the clocks runs a job once. If the clocks skip its time, it is due at the moment of the skip. If they repeat its
// time, it is due the first time. A schedule that names every hour keeps its pace instead: it is due in both of the repeated
// hours, and not in the skipped one.
//
// Due times are whole seconds, from 1970 to 2199. A program for machines that may lack the rules of the time zones should
// import time/tzdata.
package schedule

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Schedule is a set of due times. It may be used concurrently.
type Schedule struct {
	events   []event
	warnings []string
	local    *time.Location // the zone of expressions that name none; nil if all name one
}

// maxBytes limits the text of a schedule, because it is stored with each run.
const maxBytes = 1024

// Parse reads a schedule: one expression, or several with ";" between them. local is the time zone of each expression that
// names none.
func Parse(text string, local *time.Location) (*Schedule, error) {
	if len(text) > maxBytes {
		return nil, fmt.Errorf("the schedule has %d bytes, at most %d", len(text), maxBytes)
	}
	s := new(Schedule)
	p := parser{local: local}
	for part := range strings.SplitSeq(text, ";") {
		events, err := p.parseExpression(strings.Fields(part))
		if err != nil {
			return nil, err
		}
		s.events = append(s.events, events...)
	}
	if size := len(s.String()); size > maxBytes {
		return nil, fmt.Errorf("the schedule has %d bytes in its normal form, at most %d", size, maxBytes)
	}
	p.checkZones(s.events)
	s.warnings = p.warnings
	if p.usesLocalZone {
		s.local = local
	}
	return s, nil
}

// String returns the schedule in a normal form, such as "Mon..Fri *-*-* 06:30:00 Europe/Berlin", which Parse reads. It names the
// time zone, unless that is a local one whose name cannot be found.
func (s *Schedule) String() string {
	var parts []string
	for _, e := range s.events {
		parts = append(parts, e.format())
	}
	slices.Sort(parts)
	return strings.Join(slices.Compact(parts), "; ")
}

// A start may be early by maxEarly, and by the time between two due times divided by earlyDivisor.
const (
	maxEarly     = time.Minute
	earlyDivisor = 10
)

// Due returns the due time to which a start at now belongs: the latest one, or the zero time if there is none yet. Clocks
// differ, so a start shortly before a due time belongs to that one. It may be early by one minute, but at most by a tenth of the
// time since the due time before.
func (s *Schedule) Due(now time.Time) time.Time {
	latest := s.Latest(now)
	next := s.Next(now)
	if !next.IsZero() && next.Sub(now) <= min(maxEarly, next.Sub(latest)/earlyDivisor) {
		return next
	}
	return latest
}

// Latest returns the last due time that is not after now, or the zero time if there is none.
func (s *Schedule) Latest(now time.Time) time.Time {
	return s.nearest(now.Truncate(time.Second), backward)
}

// Next returns the first due time after a time, or the zero time if there is none.
func (s *Schedule) Next(after time.Time) time.Time {
	return s.nearest(after.Truncate(time.Second).Add(time.Second), forward)
}

// nearest returns the first due time in a direction, from a whole second on.
func (s *Schedule) nearest(from time.Time, dir direction) (best time.Time) {
	for _, e := range s.events {
		best = dir.first(best, e.nearest(from, dir))
	}
	return best
}
