package input

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

// examples maps a text to its value as printed, or to "!" and a part of its error.
type examples map[string]string

func check[T any](t *testing.T, parse func(string) (T, error), all examples) {
	t.Helper()
	for text, want := range all {
		got, err := parse(text)
		part, wantsError := strings.CutPrefix(want, "!")
		if wantsError && (err == nil || !strings.Contains(err.Error(), part)) || !wantsError && (err != nil || fmt.Sprint(got) != want) {
			t.Errorf("%q: got %v, %v; want %s", text, got, err, want)
		}
	}
}

var sizes = examples{
	"0": "0", "0B": "0", "5000": "5000", "010": "10", "100MB": "100000000", "100 mb": "100000000", "1G": "1000000000", "1Gi": "1073741824",
	"1.5GiB": "1610612736", "1,5GB": "1500000000", "1,25 GB": "1250000000", ".5kB": "500", "0,500GB": "500000000", "2 gigabytes": "2000000000",
	"1,000": "1000", "1,000,000": "1000000", "1.000.000": "1000000", "1 000 000": "1000000", "1,000.5kB": "1000500", "1e9": "1000000000",
	"1EB": "1000000000000000000", "1\u00a0GB": "1000000000", "“1GB”": "1000000000", "0x400": "1024",
	"1,500MB": "!1500MB or 1.5MB", "1.500MB": "!1.5MB or 1500MB", "1,024 MB": "!1024MB or 1.0240MB", "2.000": "!2 or 2000",
	"0.5": "!not a size", "1,5": "!not a size", "0.0001kB": "!less than one byte", "1,2,3": "!not a size", "-1": "!not a size", "GB": "!not a size",
	"1 5GB": "!not a size", "10Mbit": "!not a size", "9EiB": "!too large", "": "!empty", "1GB # all": "!comment", "1\u200bGB": "!zero-width",
}

func TestSize(t *testing.T) { check(t, Size, sizes) }

func TestFormatSize(t *testing.T) {
	for size, want := range map[int64]string{0: "0B", 999: "999B", 1500000000: "1.5GB", 2 << 30: "2GiB", 1234567: "1234567B"} {
		if got := FormatSize(size); got != want {
			t.Errorf("%d: got %s, want %s", size, got, want)
		}
	}
}

var counts = examples{
	"0": "0", "010": "10", "08": "8", "+3": "3", "10,000": "10000", "10_000": "10000", "10'000": "10000", "10k": "10000", "1,5k": "1500",
	"1M": "1000000", "1e6": "1000000", "0x10": "16", "9223372036854775807": "9223372036854775807",
	"10.000": "!10 or 10000", "1.5": "!whole number", "1,5": "!whole number", "1,00": "!whole number", "1m": "!whole number", "-1": "!whole number",
	"50%": "!whole number", "1.0001k": "!whole number", "9223372036854775808": "!too large",
}

func TestCount(t *testing.T) { check(t, Count, counts) }

var durations = examples{
	"0": "0s", "90s": "1m30s", "6m": "6m0s", "1.500s": "1.5s", "10 min": "10m0s", "7d": "168h0m0s", "1w": "168h0m0s", "1d12h": "36h0m0s",
	"1,5h": "1h30m0s", "1h 30min": "1h30m0s", "1 Hour and 30 minutes": "1h30m0s", "an hour": "1h0m0s", "2H": "2h0m0s", "01:30:00": "1h30m0s",
	"1 month": "720h0m0s", "1y": "8760h0m0s", "1 day, 2 hours": "26h0m0s",
	"30": "!30s, 30m", "6M": "!6 minutes or 6 months", "1:30": "!1h30m or 1m30s", "1,500s": "!1500s or 1.5s", "1h30": "!1h30m or 1h30s",
	"-1s": "!not a duration", "soon": "!not a duration", "300y": "!too large", "": "!empty",
}

func TestDuration(t *testing.T) {
	check(t, Duration, durations)
	check(t, Seconds, examples{"60": "60", "5m": "300", "99999999999": "99999999999", "1.5": "!whole number of seconds", "5M": "!5 months"})
	check(t, func(text string) (time.Duration, error) { return RetentionUpTo(text, 366*day) }, examples{
		"12m": "!12 months", "13m": "13m0s", "15m": "15m0s", "36m": "36m0s",
	})
	check(t, Retention, examples{
		"15m": "!15 months", "1441m": "24h1m0s",
		"6m": "!6 minutes or 6 months", "36m": "!36 months", "6min": "6m0s", "90m": "1h30m0s", "1h6m": "1h6m0s", "6mo": "4320h0m0s",
		"1.000h": "!1h or 1000h", "86.400s": "!86.4s or 86400s", "0.125h": "7m30s", "1y6m": "!mo for months", "1m15d": "!mo for months",
	})
	check(t, func(text string) (time.Duration, error) { return DurationIn(text, time.Second) }, examples{
		"60": "1m0s", "0.5": "500ms", "5m": "5m0s", "1,500": "!1500 or 1.5",
	})
}

// saturday is noon on the day before the clocks go back.
func saturday(t testing.TB) time.Time {
	berlin, err := Zone("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	return time.Date(2026, 10, 24, 12, 0, 0, 0, berlin)
}

func inUTC(parse func(string, time.Time) (time.Time, error), now time.Time) func(string) (string, error) {
	return func(text string) (string, error) {
		t, err := parse(text, now)
		return t.UTC().Format("2006-01-02 15:04:05.999"), err
	}
}

var pastTimes = examples{
	"now": "2026-10-24 10:00:00", "10m": "2026-10-24 09:50:00", "10 min ago": "2026-10-24 09:50:00", "-1w": "2026-10-17 10:00:00",
	"2 days": "2026-10-22 10:00:00", "an hour ago": "2026-10-24 09:00:00", "yesterday": "2026-10-22 22:00:00", "Yesterday at 2pm": "2026-10-23 12:00:00",
	"11:00": "2026-10-24 09:00:00", "13:00": "2026-10-23 11:00:00", "12am": "2026-10-23 22:00:00", "mon": "2026-10-18 22:00:00",
	"last saturday": "2026-10-16 22:00:00", "Dec 26 10:49:00": "2025-12-26 09:49:00", "@1700000000": "2023-11-14 22:13:20",
	"2026-10-01": "2026-09-30 22:00:00", "2026-10-01T10:49": "2026-10-01 08:49:00", "2026-10-01 10:49 UTC": "2026-10-01 10:49:00",
	"2026-10-01T10:49:00.123Z": "2026-10-01 10:49:00.123", "2026-10-01T10:49:00-03:30": "2026-10-01 14:19:00", "2026-10-01 10:49 UTC+2": "2026-10-01 08:49:00",
	"Thu Oct  1 10:49:00 CEST 2026": "2026-10-01 08:49:00", "Thu Oct  1 10:49:00 PM PDT 2026": "2026-10-02 05:49:00",
	"Thu 01 Oct 2026 10:49:00 AM UTC": "2026-10-01 10:49:00", "Thu, 01 Oct 2026 10:49:00 +0400": "2026-10-01 06:49:00",
	"Thu Oct  1 10:49:00 +04 2026": "2026-10-01 06:49:00", "2026-10-01 10:49:00 +0200 CEST": "2026-10-01 08:49:00",
	"1.10.2026 10:49": "2026-10-01 08:49:00", "9/30/2026, 1:00:00\u202fPM": "2026-09-30 11:00:00", "2025-10-26 02:30 CET": "2025-10-26 01:30:00",
	"2025-10-26 02:30": "!2025-10-26 02:30:00 +02:00 or 2025-10-26 02:30:00 +01:00",
	"2026-03-29 02:30": "!2026-03-29 01:30:00 +01:00 or 2026-03-29 03:30:00 +02:00",
	"03/04/2026":       "!2026-03-04 or 2026-04-03", "10:00 CST": "!-06:00 or +08:00", "6M ago": "!6 months",
	"": "!empty", "tomorrow": "!future", "in 1h": "!future", "2027-01-01": "!future", "2026-02-30": "!no such day", "25:00": "!time of day",
	"Fri 2026-10-01": "!is a Thursday", "10:00 Mars/Olympus": "!time zone", "10": "!not a time", "2026": "!not a time", "soon": "!not a time",
}

func TestPast(t *testing.T) { check(t, inUTC(Past, saturday(t)), pastTimes) }

func TestFuture(t *testing.T) {
	check(t, inUTC(Future, saturday(t)), examples{
		"2h": "2026-10-24 12:00:00", "in 2 hours": "2026-10-24 12:00:00", "13:00": "2026-10-24 11:00:00", "4am": "2026-10-25 03:00:00",
		"tomorrow noon": "2026-10-25 11:00:00", "sat 02:00": "2026-10-31 01:00:00", "02:30 UTC": "2026-10-25 02:30:00",
		"02:00 America/New_York": "2026-10-25 06:00:00", "Jan 2": "2027-01-01 23:00:00",
		"01:00-05:00": "!a range", "sat 10pm-2": "!a range", "2027-01-02T01:00-05:00": "2027-01-02 06:00:00",
		"sat midnight": "!the beginning or the end", "02:30": "!twice", "2027-03-28 02:30": "!skip", "now": "!not after", "yesterday": "!not after", "1h ago": "!not after",
	})
}

func TestAbsolute(t *testing.T) {
	last := func(text string, now time.Time) (time.Time, error) { return Absolute(text, now.Location(), true) }
	check(t, inUTC(last, saturday(t)), examples{
		"2026-10-25 02:30": "2026-10-25 01:30:00", "2027-03-28 02:30": "2027-03-28 01:00:00", "20 Dec 2026 6pm UTC": "2026-12-20 18:00:00",
		"tomorrow": "!not a time", "Dec 20": "!not a time", "7d": "!not a time",
	})
}

func TestEnd(t *testing.T) {
	end := func(text string, now time.Time) (time.Time, error) { return End(text, now.Add(20*time.Hour), now) } // Sunday 07:00
	check(t, inUTC(end, saturday(t)), examples{
		"1d": "2026-10-26 06:00:00", "06:00": "2026-10-26 05:00:00", "tomorrow 9am": "2026-10-25 08:00:00", "in 2 days": "2026-10-26 10:00:00",
		"today 23:00": "!not after 2026-10-25 07:00", "": "!empty",
	})
}

func TestPattern(t *testing.T) {
	matches := func(compile func(string) (*regexp.Regexp, error)) func(string) (string, error) {
		return func(text string) (string, error) {
			pattern, err := compile(text)
			if err != nil {
				return "", err
			}
			names := []string{"Disk", "DiskFull", "Down", "Disk Down"}
			return strings.Join(slices.DeleteFunc(names, func(name string) bool { return !pattern.MatchString(name) }), ","), nil
		}
	}
	check(t, matches(Pattern), examples{
		"Disk": "Disk", "Disk|Down": "Disk,Down", "Disk, Down": "Disk,Down", `["Disk", "Down"]`: "Disk,Down", "Disk | Down": "Disk,Down",
		"/D.wn/": "Down", "DiskF.*,Down": "DiskFull,Down", "D.{2,3}": "Disk,Down", "Disk Down": "Disk Down", "Disk*": "Disk", "(": "!missing closing",
	})
	check(t, matches(WidePattern), examples{"Disk Down": "Disk,Down,Disk Down", "DiskF*": "Disk,DiskFull"})
	check(t, func(text string) (string, error) { return "fine", CheckPattern(text) }, examples{
		"Disk.*, Down": "fine", "(Disk Down)": "fine", "Disk Down": "!(Disk Down) or Disk|Down", "Disk*": "!(Disk*) or Disk.*",
	})
}

func TestCheckName(t *testing.T) {
	check(t, func(name string) (string, error) { return "fine", CheckName(name) }, examples{
		"db": "fine", "rack 7": "fine", "c#": "fine", "eu/west-1": "fine", "größe": "fine",
		"db  # databases": "!comment", "“db”": "!quotes", "'db'": "!quotes", "${ROLE}": "!variable", "$ROLE": "!variable", "{{ role }}": "!variable",
		"<group>": "!variable", "%i": "!variable", "db,web": "!list", "[db]": "!list", "db ": "!space", "d\u200bb": "!zero-width",
	})
}

func TestSimilar(t *testing.T) {
	for name, want := range map[string]string{"Web": "web", "web": "", "db_eu": "db-eu", "db–eu": "db-eu", "webs": ""} {
		if got := Similar(name, []string{"web", "db-eu"}); got != want {
			t.Errorf("%q: got %q, want %q", name, got, want)
		}
	}
}

func TestLists(t *testing.T) {
	check(t, func(text string) (string, error) { return strings.Join(List(text), "|"), nil }, examples{
		"a,b": "a|b", " a , b c,": "a|b c", `["a", 'b']`: "a|b", "": "", "[]": "",
	})
	check(t, func(text string) (string, error) { return strings.Join(Words(text), "|"), nil }, examples{
		"a b;c,\nd": "a|b|c|d", "a b  # both": "a|b", "[::1]": "[::1]", "[::1],[::2]": "[::1]|[::2]", "[[::1]:1, b]": "[::1]:1|b", "[10.0.0.1]": "10.0.0.1",
	})
}

// fuzz checks that a value is read back from its format, and that both readings of an ambiguous text can be typed.
func fuzz[T ~int64](f *testing.F, seeds examples, parse func(string) (T, error), format func(T) string) {
	for text := range seeds {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		n, err := parse(text)
		if two, ok := errors.AsType[*AmbiguousError](err); ok {
			for _, reading := range two.Readings {
				if _, err := parse(reading); errors.As(err, new(*AmbiguousError)) {
					t.Errorf("%q: a reading is ambiguous: %v", text, err)
				}
			}
		}
		if again, againErr := parse(format(n)); err == nil && (n < 0 || again != n || againErr != nil) {
			t.Errorf("%q is %d, but %q is %d, %v", text, n, format(n), again, againErr)
		}
	})
}

func FuzzSize(f *testing.F)     { fuzz(f, sizes, Size, FormatSize) }
func FuzzCount(f *testing.F)    { fuzz(f, counts, Count, func(n int64) string { return fmt.Sprint(n) }) }
func FuzzDuration(f *testing.F) { fuzz(f, durations, Duration, FormatDuration) }

func FuzzTime(f *testing.F) {
	for text := range pastTimes {
		f.Add(text)
	}
	now := saturday(f)
	f.Fuzz(func(t *testing.T, text string) {
		if at, err := Future(text, now); err == nil && !at.After(now) {
			t.Errorf("%q is %v", text, at)
		}
		at, err := Past(text, now)
		if err != nil || at.Year() < 1970 { // earlier offsets have seconds
			return
		}
		if again, err := Past(FormatTime(at), now); err != nil || !again.Equal(at.Truncate(time.Millisecond)) {
			t.Errorf("%q is %v, but %q is %v, %v", text, at, FormatTime(at), again, err)
		}
	})
}

func FuzzNamesAndLists(f *testing.F) {
	f.Add(`["a", “b”] # c`)
	f.Fuzz(func(t *testing.T, text string) {
		if slices.Contains(List(text), "") || slices.Contains(Words(text), "") {
			t.Errorf("%q has an empty item", text)
		}
		if narrow, err := Pattern(text); err == nil {
			if wide, err := WidePattern(text); err != nil || narrow.MatchString(text) && !wide.MatchString(text) {
				t.Errorf("%q: the wide pattern is %v, %v", text, wide, err)
			}
		}
		if cleaned, err := Clean(text); CheckName(text) == nil && (err != nil || cleaned != text) {
			t.Errorf("the name %q passes, but looks like %q, %v", text, cleaned, err)
		}
	})
}

// TestWidePatternErrsTowardsMatching: an alert that such a pattern missed would not block a reboot.
func TestWidePatternErrsTowardsMatching(t *testing.T) {
	for text, want := range map[string]bool{`{severity="critical"}`: true, "severity=critical": true, "a, diskfull": true, "Disk": false} {
		p, err := WidePattern(text)
		if err != nil || p.MatchString("DiskFull") != want {
			t.Errorf("%s gives %v, %v; want a match of DiskFull: %t", text, p, err, want)
		}
	}
	if CheckPattern("severity=critical") == nil {
		t.Error("a label selector causes no warning")
	}
}

func TestUnknownTZIsNotTakenAsUTC(t *testing.T) {
	for tz, isUTC := range map[string]bool{"": true, "UTC": true, "UTC0": true, "EST5": false, "CET-1CEST,M3.5.0": false, "Europe/Berln": false} {
		if err := checkTZ(tz, time.UTC); (err == nil) != isUTC {
			t.Errorf("TZ=%s, read as UTC: %v", tz, err)
		}
	}
}
