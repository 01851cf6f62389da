package slots

import (
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/coordd/coordd/locksmith/internal/window"
	"github.com/coordd/coordd/locksmith/setting"
	"github.com/coordd/coordd/recipes/input"
)

// This file has the [Schedule] of a group, which is stored as the text that operators write. It parses that text into the types of
// package window, which does the calendar arithmetic. Reboots may begin in a window, but not in a blackout.

// Schedule says when the machines of a group may go down, to reboot or to restart a unit. Slots that an operator takes
// obey only its holds. It has a key of its own, because earlier releases refuse a [Policy] with fields that they do not know.
type Schedule struct {
	// Windows are optional days, a start, a length and a time zone: "Sat,Sun 02:00 3h Europe/Berlin". None: always.
	Windows []string `json:"windows,omitempty"`
	// Blackouts are a start, the first moment after, a time zone and an optional reason: "2026-12-20..2027-01-02 06:00 UTC sale".
	Blackouts []string `json:"blackouts,omitempty"`
	// PauseBetweenSeconds is how long no machine goes down after one has returned.
	PauseBetweenSeconds int64 `json:"pause_between_seconds,omitempty"`
	// Holds may include some that have expired. See [Group.PutOnHold].
	Holds []MachineHold `json:"holds,omitempty"`
}

// Every waiting machine reads the schedule, so it is small.
const (
	maxWindows   = 20
	maxBlackouts = 100
	maxHolds     = 200
)

// IsZero reports whether the schedule allows everything.
func (s Schedule) IsZero() bool {
	return len(s.Windows)+len(s.Blackouts)+len(s.Holds) == 0 && s.PauseBetweenSeconds == 0
}

// Check returns [ErrPolicy] if the schedule cannot be used.
func (s *Schedule) Check() error {
	for _, list := range []struct {
		name     string
		n, limit int
	}{{"windows", len(s.Windows), maxWindows}, {"blackouts", len(s.Blackouts), maxBlackouts}, {"machines on hold", len(s.Holds), maxHolds}} {
		if list.n > list.limit {
			return fmt.Errorf("slots: %d %s: %w: a group can have %d", list.n, list.name, ErrPolicy, list.limit)
		}
	}
	if _, err := s.compile(); err != nil {
		return fmt.Errorf("slots: %w: %w", ErrPolicy, err)
	}
	return inRange("pause_between_seconds of", s.PauseBetweenSeconds, maxSeconds, ErrPolicy)
}

// At says whether the windows and blackouts are open. They are closed if they cannot be read, as on a machine that lacks
// their time zone.
func (s *Schedule) At(now time.Time) window.Verdict {
	open, err := s.compile()
	if err != nil {
		why := "closed: " + err.Error()
		return window.Verdict{Why: why, Cause: why}
	}
	return open.At(now, time.Time{})
}

// Periods is [window.Schedule.Periods] for the windows and blackouts. It returns nothing if they cannot be parsed.
func (s *Schedule) Periods(now time.Time) []string {
	open, err := s.compile()
	if err != nil {
		return nil
	}
	return open.Periods(now)
}

// PastBlackouts returns the blackouts that have ended.
func (s *Schedule) PastBlackouts(now time.Time) []string {
	return slices.DeleteFunc(slices.Clone(s.Blackouts), func(text string) bool {
		b, err := parseBlackout(text)
		if err != nil {
			return true
		}
		// With its start moved into the distant past, a blackout leaves the present open only if it has ended.
		b.From = "1970-01-01"
		untilItsEnd, err := window.New(window.Config{Blackouts: []window.Blackout{b}}, "", time.UTC)
		return err != nil || !untilItsEnd.At(now, time.Time{}).Open
	})
}

// DroppedBlackouts returns the blackouts of the earlier schedule was that s no longer covers in full, from now on. A blackout that
// only gets a later end or another reason is not dropped. One that cannot be parsed here, as for lack of its time zone, is.
func (s *Schedule) DroppedBlackouts(was *Schedule, now time.Time) (dropped []string, err error) {
	if err := s.Check(); err != nil {
		return nil, err
	}
	kept, err := s.compile()
	if err != nil {
		return nil, err
	}

	for _, text := range was.Blackouts {
		old, err := (&Schedule{Blackouts: []string{text}}).compile()
		if err != nil || !kept.CoversBlackouts(old, now) {
			dropped = append(dropped, text)
		}
	}
	return dropped, nil
}

// For returns the times at which the machine id may begin a reboot: within both its own schedule and that of the group, and after
// its hold, if it has one. The hold is expressed as a blackout that lasts until the hold ends.
func (s *Schedule) For(id string, own *window.Schedule, now time.Time) (*window.Schedule, error) {
	var onHold []window.Blackout
	if h := s.HoldOf(id, now); h != nil {
		until := h.Until.Add(time.Second - 1) // round up, because RFC 3339 cuts off fractions of a second
		onHold = append(onHold, window.Blackout{From: "1970-01-01", To: until.Format(time.RFC3339), Reason: "on hold"})
	}
	open, err := s.compile(onHold...)
	if err != nil {
		return nil, err
	}
	return own.Within(open), nil
}

// compile parses the windows and blackouts into a schedule that can be evaluated, and adds the blackouts in also.
func (s *Schedule) compile(also ...window.Blackout) (*window.Schedule, error) {
	all, err := window.New(window.Config{Blackouts: also}, "", time.UTC)
	if err != nil {
		return nil, err
	}
	var windows []window.Window
	for _, text := range s.Windows {
		w, err := parseWindow(text)
		if err != nil {
			return nil, fmt.Errorf("window %.300q: %w", text, err)
		}
		windows = append(windows, w)
	}
	var blackouts []window.Blackout
	for _, text := range s.Blackouts {
		b, err := parseBlackout(text)
		if err != nil {
			return nil, fmt.Errorf("blackout %.300q: %w", text, err)
		}
		blackouts = append(blackouts, b)
	}
	listed, err := window.New(window.Config{Windows: windows, Blackouts: blackouts}, "", time.UTC)
	if err != nil {
		return nil, err
	}
	return all.Within(listed), nil
}

// The time zone is required: the machines of a group, and its operators, may each have another.
var (
	// windowPattern splits "Sat,Sun 02:00 3h Europe/Berlin" into the days with the start, the length, and the time zone.
	windowPattern = regexp.MustCompile(`^(.*(?:\d:\d\d|\d ?(?i:[ap]m)|(?i:noon|midnight))) +(\d.*?) +(\pL\S*)$`)
	// blackoutPattern splits "2026-12-20..2027-01-02 06:00 UTC sale" into the start, the end, the time zone and the reason.
	blackoutPattern = regexp.MustCompile(`^(\d.*?) *(?:\.\.| to ) *(\d\S*(?: +\d[\d:]*(?: ?(?i:[ap]m))?)?) +(\pL\S*)(?: +(.*))?$`)
	// misplacedPattern matches a reason that is probably a mistake: it begins with a time or an offset, or contains another
	// blackout.
	misplacedPattern = regexp.MustCompile(`^(?:[+-] ?\d|\d\d?(?::\d\d| ?(?i:[ap]m)\b))|\d[-./]\d+[-./]\d.*(?:\.\.| to ) *\d`)
)

func parseWindow(text string) (w window.Window, err error) {
	parts, err := match(windowPattern, text, "days if any, start, length and time zone, such as 'Sat,Sun 02:00 3h Europe/Berlin'")
	if err != nil {
		return w, err
	}
	if strings.Count(parts[2], ":") == 1 {
		return w, fmt.Errorf("%s looks like its end: after the start, write its length, such as 2h", parts[2])
	}
	w = window.Window{Start: parts[1], Zone: parts[3]}
	if w.Length, err = input.UnambiguousDuration(parts[2]); err != nil {
		return w, fmt.Errorf("length: %w", err)
	}
	if err := input.CheckZone(w.Zone); err != nil {
		return w, err
	}
	return w, w.Check()
}

func parseBlackout(text string) (b window.Blackout, err error) {
	parts, err := match(blackoutPattern, text, "FROM..TO, time zone and an optional reason, such as '2026-12-20..2027-01-02 Europe/Berlin holidays'")
	if err != nil {
		return b, err
	}
	if misplacedPattern.MatchString(parts[4]) {
		return b, fmt.Errorf("%q would be only the reason: give each blackout by itself, and times before the time zone", parts[4])
	}
	b = window.Blackout{From: parts[1], To: parts[2], Zone: parts[3], Reason: parts[4]}
	if err := input.CheckZone(b.Zone); err != nil {
		return b, err
	}
	return b, b.Check()
}

// match returns the submatches of text, or an error that tells the operator which form to write.
func match(pattern *regexp.Regexp, text, form string) ([]string, error) {
	if err := setting.Text(text); err != nil {
		return nil, err
	}
	parts := pattern.FindStringSubmatch(strings.TrimSpace(text))
	if parts != nil {
		return parts, nil
	}
	if pattern.MatchString(strings.TrimSpace(text) + " UTC") {
		return nil, errors.New("the time zone is missing: write " + form)
	}
	return nil, errors.New("write " + form)
}

// keeps reports whether s forbids everything that the earlier schedule was forbids. A full store accepts only such changes. It
// compares only texts, so it may return false for a schedule that is in fact as strict.
func (s *Schedule) keeps(was *Schedule) bool {
	includes := func(all, some []string) bool {
		return !slices.ContainsFunc(some, func(text string) bool { return !slices.Contains(all, text) })
	}

	switch {
	case len(was.Windows) > 0 && len(s.Windows) == 0: // without windows, s is always open
		return false
	case len(was.Windows) > 0 && !includes(was.Windows, s.Windows):
		return false
	case !includes(s.Blackouts, was.Blackouts), s.PauseBetweenSeconds < was.PauseBetweenSeconds:
		return false
	}
	return slices.Equal(s.Holds, was.Holds)
}

func (s *Scope) scheduleKey() string { return s.prefix + schedules + url.QueryEscape(s.group) }

// putSchedule returns the writes that change a schedule: none if it stays as it was.
func (s *Scope) putSchedule(was, changed Schedule) ([]clientv3.Op, error) {
	switch {
	case reflect.DeepEqual(was, changed), was.IsZero() && changed.IsZero():
		return nil, nil
	case s.group == "":
		return nil, fmt.Errorf("slots: policy of the cluster: %w: only groups have windows, blackouts and a pause between machines", ErrPolicy)
	case changed.IsZero():
		return []clientv3.Op{clientv3.OpDelete(s.scheduleKey())}, nil
	}
	return []clientv3.Op{putJSON(s.scheduleKey(), changed)}, changed.Check()
}
