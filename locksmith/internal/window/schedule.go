package window

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"time"

	"github.com/coordd/coordd/recipes/human"
	"github.com/coordd/coordd/recipes/input"
	calendar "github.com/coordd/coordd/recipes/schedule"
)

// Schedule says when one machine may reboot. It may be used concurrently.
type Schedule struct {
	machineID string
	local     *time.Location
	windows   []recurrence
	outer     [][]recurrence // further sets of windows, none of them empty: one window of each must be open too
	blackouts []span
	expected  time.Duration
	jitter    time.Duration
	spread    time.Duration // the least jitter, if there are windows
}

type recurrence struct {
	days         []calendar.Days // any of them; none: every day
	hour, minute int
	length       time.Duration
	zone         *time.Location
}

// span is a period that excludes its end.
type span struct {
	start, end time.Time
	zone       *time.Location // for messages to people
	reason     string         // of a blackout; may be empty
}

// Verdict is the state of a schedule at one time: open or closed.
type Verdict struct {
	Open  bool
	Until time.Time // if open: the first moment at which it is closed; zero: no end for weeks
	Next  time.Time // if closed: the first moment at which it is open; zero: none for twenty years
	Why   string    // for operators, with the time zone
	Cause string    // if closed: Why without the part about Next, which changes with the time
	Opens string    // Next for operators, with the time zone; "" if that is zero
}

const (
	// chunk is how much of the calendar is examined at once. If an opening begins in the
	// first half, its jitter and its reboot fit into the second half.
	chunk     = 28 * 24 * time.Hour
	maxChunks = 20 * 27 // twenty years, in steps of half a chunk; blackouts do not count
)

// Within returns the schedule that is open only while both s and outer are. It has the expected duration and the jitter
// of s: the reboot must fit into the time that both allow, and the jitter spreads the machines over it.
func (s *Schedule) Within(outer *Schedule) *Schedule {
	both := *s
	both.blackouts, both.outer = slices.Concat(s.blackouts, outer.blackouts), slices.Concat(s.outer, outer.outer)
	switch {
	case len(s.windows) == 0:
		both.windows = outer.windows
	case len(outer.windows) > 0:
		both.outer = append(both.outer, outer.windows)
	}
	return &both
}

// CoversBlackouts reports whether the blackouts of s include all that remains of those of other at now.
func (s *Schedule) CoversBlackouts(other *Schedule, now time.Time) bool {
	byStart := slices.SortedFunc(slices.Values(s.blackouts), func(a, b span) int { return a.start.Compare(b.start) })
	for _, needed := range other.blackouts {
		uncovered := needed.start // the first moment that no blackout so far includes
		if now.After(uncovered) {
			uncovered = now
		}

		for _, b := range byStart {
			if !b.start.After(uncovered) && b.end.After(uncovered) {
				uncovered = b.end
			}
		}
		if uncovered.Before(needed.end) {
			return false
		}
	}
	return true
}

// SpreadOver returns the schedule with a jitter of at least d after a window opens. That includes the windows which
// [Schedule.Within] adds later. Without windows, it has no effect.
func (s *Schedule) SpreadOver(d time.Duration) *Schedule {
	spread := *s
	spread.spread = max(s.spread, d)
	return &spread
}

func (s *Schedule) maxDelay() time.Duration {
	if len(s.windows) == 0 {
		return s.jitter
	}
	return max(s.jitter, s.spread)
}

// At says whether a reboot may start at now. wantedSince is when the reboot was
// first requested. It only matters for the jitter of a schedule without
// windows; zero disables that jitter.
func (s *Schedule) At(now, wantedSince time.Time) Verdict {
	now = now.Round(0) // the wall clock decides, not the monotonic one
	// The jitter of earlier openings is over, so their exact start does not matter.
	from := now.Add(-s.maxDelay())
	reason := ""
	for range maxChunks {
		to := from.Add(chunk)
		openings := s.openings(from, to)
		if reason == "" {
			reason = s.closedBecause(now, wantedSince, openings)
		}
		for _, o := range openings {
			if !o.start.Before(from.Add(chunk / 2)) {
				break
			}
			first, end, ok := s.jittered(o, now, wantedSince)
			switch {
			case !ok:
			case now.Before(first):
				v := Verdict{Next: first, Cause: "closed: " + reason, Opens: formatTime(first, o.zone)}
				v.Why = fmt.Sprintf("%s; opens %s, in %s", v.Cause, v.Opens, human.Age(first.Sub(now)))
				return v
			case o.end.Before(to):
				return Verdict{Open: true, Until: end, Why: "open: a reboot may start until " + formatTime(end, o.zone)}
			default:
				return Verdict{Open: true, Why: "open"}
			}
		}
		from = from.Add(chunk / 2)
		for b := s.lastBlackout(from); b != nil; b = s.lastBlackout(from) {
			from = b.end
		}
	}
	why := "closed: " + reason + "; no window opens for many years"
	return Verdict{Why: why, Cause: why}
}

// jittered returns when this machine's part of an opening begins and ends. ok says that it is not empty and not over.
func (s *Schedule) jittered(o span, now, wantedSince time.Time) (first, end time.Time, ok bool) {
	first, end = o.start, o.end.Add(-s.expected)
	key := strconv.FormatInt(o.start.Unix(), 10)
	if len(s.windows) == 0 && wantedSince.After(first) && !wantedSince.After(now) {
		// The key does not contain the time of the request: an agent that has
		// lost that time waits as long again, not longer.
		first, key = wantedSince, "wanted"
	}
	length := end.Sub(first)
	if length <= 0 || !now.Before(end) {
		return first, end, false
	}
	return first.Add(s.delay(key, min(s.maxDelay(), length))), end, true
}

// delay returns whole seconds below limit, evenly distributed over machines and keys.
func (s *Schedule) delay(key string, limit time.Duration) time.Duration {
	sum := sha256.Sum256([]byte(key + "\x00" + s.machineID))
	part, _ := bits.Mul64(binary.BigEndian.Uint64(sum[:]), uint64(limit))
	return time.Duration(part).Truncate(time.Second)
}

// openings returns the openings that overlap [from, to), in ascending order of
// their start. An opening that extends beyond from or to may be cut there.
func (s *Schedule) openings(from, to time.Time) []span {
	if len(s.windows) == 0 {
		return s.withoutBlackouts([]span{{start: from, end: to, zone: s.local}})
	}
	open := union(s.windows, from, to)
	for _, windows := range s.outer {
		open = intersection(open, union(windows, from, to))
	}
	return s.withoutBlackouts(open)
}

// union returns the periods that overlap [from, to) in which one of the windows is open, in ascending order.
func union(windows []recurrence, from, to time.Time) []span {
	var all []span
	for i := range windows {
		all = windows[i].occurrences(all, from, to)
	}
	slices.SortStableFunc(all, func(a, b span) int { return a.start.Compare(b.start) })
	merged := all[:0]
	for _, o := range all {
		n := len(merged)
		if n == 0 || o.start.After(merged[n-1].end) {
			merged = append(merged, o)
		} else if o.end.After(merged[n-1].end) {
			merged[n-1].end = o.end
		}
	}
	return merged
}

// intersection returns the periods that two results of union have in common.
func intersection(a, b []span) (common []span) {
	for len(a) > 0 && len(b) > 0 {
		if b[0].end.Before(a[0].end) {
			a, b = b, a
		}
		both := a[0] // it ends first
		if b[0].start.After(both.start) {
			both.start, both.zone = b[0].start, b[0].zone
		}
		if both.start.Before(both.end) {
			common = append(common, both)
		}
		a = a[1:]
	}
	return common
}

// occurrences appends the occurrences of the window that overlap [from, to).
func (r *recurrence) occurrences(all []span, from, to time.Time) []span {
	// Count the days in UTC, where every day exists and has 24 hours.
	y, m, d := from.Add(-r.length - 24*time.Hour).In(r.zone).Date()
	for day := time.Date(y, m, d, r.hour, r.minute, 0, 0, time.UTC); day.Before(to.Add(48 * time.Hour)); day = day.AddDate(0, 0, 1) {
		if len(r.days) > 0 && !slices.ContainsFunc(r.days, func(d calendar.Days) bool { return d.Contains(day) }) {
			continue
		}
		start, exists := input.AtWall(day, r.zone, false)
		end := start.Add(r.length)
		if exists && start.Before(to) && from.Before(end) {
			all = append(all, span{start: start, end: end, zone: r.zone})
		}
	}
	return all
}

// withoutBlackouts removes the blackouts from spans. The spans must be sorted
// and must not overlap; this also holds for the result.
func (s *Schedule) withoutBlackouts(spans []span) []span {
	for _, b := range s.blackouts {
		if n := len(spans); n == 0 || !spans[0].start.Before(b.end) || !b.start.Before(spans[n-1].end) {
			continue
		}
		var left []span
		for _, o := range spans {
			before, after := o, o
			if b.start.Before(o.end) {
				before.end = b.start
			}
			if b.end.After(o.start) {
				after.start = b.end
			}
			for _, rest := range []span{before, after} {
				if rest.start.Before(rest.end) {
					left = append(left, rest)
				}
			}
		}
		spans = left
	}
	return spans
}

// lastBlackout returns the blackout that contains t and ends last, or nil.
func (s *Schedule) lastBlackout(t time.Time) (last *span) {
	for i := range s.blackouts {
		if b := &s.blackouts[i]; !t.Before(b.start) && t.Before(b.end) && (last == nil || b.end.After(last.end)) {
			last = b
		}
	}
	return last
}

func (s *Schedule) closedBecause(now, wantedSince time.Time, openings []span) string {
	if b := s.lastBlackout(now); b != nil && b.reason != "" {
		return fmt.Sprintf("blackout (%s) until %s", b.reason, formatTime(b.end, b.zone))
	} else if b != nil {
		return "blackout until " + formatTime(b.end, b.zone)
	}
	for _, o := range openings {
		if now.Before(o.start) || !now.Before(o.end) {
			continue
		}
		if _, _, ok := s.jittered(o, now, wantedSince); !ok {
			return fmt.Sprintf("a reboot takes %s, which does not fit before %s", human.Duration(s.expected), formatTime(o.end, o.zone))
		}
		return "waiting for the jitter"
	}
	return "outside the windows"
}

// formatTime adds the weekday and the name of the zone to a time, because windows are written in those.
func formatTime(t time.Time, zone *time.Location) string {
	text := t.In(zone).Format("Mon ") + human.Time(t.In(zone))
	if name := zone.String(); name != "Local" && name != "UTC" {
		text += " (" + name + ")"
	}
	return text
}
