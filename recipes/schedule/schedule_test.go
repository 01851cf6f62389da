package schedule

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // the tests do not depend on the time zones of the host

	"github.com/coordd/coordd/e2e/must"
	"github.com/coordd/coordd/e2e/testenv"
)

func parse(t *testing.T, text string) *Schedule {
	t.Helper()
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	s, err := Parse(text, berlin)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func at(t *testing.T, utc string) time.Time {
	t.Helper()
	moment, err := time.Parse(time.DateTime, utc)
	if err != nil {
		t.Fatal(err)
	}
	return moment
}

var normalForms = map[string]string{
	"02:00 Europe/Berlin":          "*-*-* 02:00:00 Europe/Berlin",
	"daily at 2am":                 "*-*-* 02:00:00 Europe/Berlin",
	"0 2 * * *":                    "*-*-* 02:00:00 Europe/Berlin",
	"mon-fri 6:30":                 "Mon..Fri *-*-* 06:30:00 Europe/Berlin",
	"30 6 * * MON-FRI":             "Mon..Fri *-*-* 06:30:00 Europe/Berlin",
	"weekends 6:30 pm utc":         "Sat,Sun *-*-* 18:30:00 UTC",
	"sat, sun 6:30 pm":             "Sat,Sun *-*-* 18:30:00 Europe/Berlin",
	"last sun noon Etc/UTC":        "Sun *-*~01..07 12:00:00 UTC",
	"*/15 * * * * UTC":             "*-*-* *:00/15:00 UTC",
	"0 0 * jan,jul 5-7 UTC":        "Fri..Sun *-01,07-* 00:00:00 UTC",
	"0 0 13 * fri UTC":             "*-*-13 00:00:00 UTC; Fri *-*-* 00:00:00 UTC",
	"*/60 */24 * * * UTC":          "*-*-* 00:00:00 UTC",
	"*/90 5,22-2 * */13 * UTC":     "*-01-* 05:00:00 UTC",
	"5/20 0 * * 1..5 UTC":          "Mon..Fri *-*-* 00:05/20:00 UTC",
	"0~5 0 * * 1#2,3 UTC":          "Mon *-*-* 00:00:00 UTC",
	"0 0 30 2 mon UTC":             "Mon *-02-* 00:00:00 UTC",
	"@weekly UTC":                  "Sun *-*-* 00:00:00 UTC",
	"14:00 UTC;2:00 UTC; 2:00 UTC": "*-*-* 02:00:00 UTC; *-*-* 14:00:00 UTC",
	"12:00 CEST":                   "*-*-* 12:00:00 Etc/GMT-2",
	"*:*:0/0.5 UTC":                "*-*-* *:*:* UTC",
	"@1798761600":                  "2027-01-01 00:00:00 UTC",
}

// Hosts compare their schedules by this form.
func TestNormalForm(t *testing.T) {
	for text, want := range normalForms {
		if got := parse(t, text).String(); got != want {
			t.Errorf("%s is %s, want %s", text, got, want)
		}
	}
}

func TestInvalidSchedules(t *testing.T) {
	for text, want := range map[string]string{
		"":                   "empty",
		"02:00;":             "empty",
		"UTC":                "not a schedule",
		"25:00":              "not a time of day",
		"mon 6":              "18:00",
		"*:0/0":              "not a schedule",
		"every 5 minutes":    "not a schedule",
		"02:00 Europe/Berln": "not a time zone",
		"02:00 Berlin":       "not a time zone",
		"02-30 02:00":        "never occurs",
		"0 0 30 2 *":         "never occurs",
		"60 * * * *":         "crontab",
		"*/0 * * * *":        "crontab",
		"0 22-2 * * *":       "write 22-23,0-2",
		"@reboot":            "not a schedule",
	} {
		if _, err := Parse(text, time.UTC); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want an error with %q", text, err, want)
		}
	}
}

func TestWarnings(t *testing.T) {
	now := at(t, "2027-07-01 00:00:00")
	for text, want := range map[string]string{
		"02:00,14:00 UTC":            "write '02:00; 14:00'. The next due times are 2027-07-01 02:00:00 UTC, 2027-07-01 02:14:00 UTC, 2027-07-02",
		"mon 9:00..17:00":            "range of minutes",
		"0 2 * * * EST":              "America/New_York",
		"02:00 CEST":                 "all year",
		"02:00; 14:00 UTC":           "UTC applies only",
		"*/90 * * * *":               "means only 0",
		"0 5,22-2 * * *":             "descending",
		"0 0 * * 1#2":                `up to the "#"`,
		"*/60 */24 * * *":            "",
		"02,14:00":                   "",
		"02:00,14":                   "",
		"02:00,30:00":                "",
		"02:00; 14:00 Europe/Berlin": "",
		"@1798761600":                "",
	} {
		got := parse(t, text).Warning(now)
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s has the warning %q, want %q", text, got, want)
		}
	}
}

func TestDue(t *testing.T) {
	for _, c := range []struct{ schedule, now, want string }{
		{"02:00 UTC", "2027-01-05 02:00:00", "2027-01-05 02:00:00"},
		{"02:00 UTC", "2027-01-05 23:00:00", "2027-01-05 02:00:00"},
		{"02:00 UTC", "2027-01-06 01:58:59", "2027-01-05 02:00:00"},
		{"02:00 UTC", "2027-01-06 01:59:00", "2027-01-06 02:00:00"},
		{"*:*:0/10", "2027-01-05 02:00:08.9", "2027-01-05 02:00:00"},
		{"*:*:0/10", "2027-01-05 02:00:09.1", "2027-01-05 02:00:10"},
		{"02:00 UTC; 02:01 UTC", "2027-01-05 02:00:30", "2027-01-05 02:00:00"},
		{"2027-03-28 UTC", "2030-01-01 00:00:00", "2027-03-28 00:00:00"},
		{"2027-03-28 UTC", "2027-01-01 00:00:00", "0001-01-01 00:00:00"},
		{"02:30", "2027-10-31 01:10:00", "2027-10-31 00:30:00"}, // the clocks show 02:10 for the second time
		{"02:30", "2027-10-31 01:30:00", "2027-10-31 00:30:00"},
	} {
		if got := parse(t, c.schedule).Due(at(t, c.now)); !got.Equal(at(t, c.want)) {
			t.Errorf("by %s, a start at %s belongs to %v, want %s", c.schedule, c.now, got.UTC(), c.want)
		}
	}
}

// Berlin changes its clocks at 01:00 UTC on 28 March and 31 October 2027.
func TestChangesOfTheClocks(t *testing.T) {
	for _, c := range []struct{ schedule, after, want string }{
		{"02:30", "2027-03-27 00:00:00", "27 01:30, 28 01:00, 29 00:30"},
		{"02:30", "2027-10-30 00:00:00", "30 00:30, 31 00:30, 01 01:30"},
		{"02,03:00,30", "2027-03-28 00:00:00", "28 01:00, 28 01:30, 29 00:00"},
		{"*:30", "2027-03-28 00:00:00", "28 00:30, 28 01:30, 28 02:30"},
		{"*:00/30", "2027-10-30 23:45:00", "31 00:00, 31 00:30, 31 01:00, 31 01:30, 31 02:00"},
	} {
		s, due := parse(t, c.schedule), at(t, c.after)
		var got []string
		for range strings.Count(c.want, ":") {
			before := due
			due = s.Next(due)
			got = append(got, due.UTC().Format("02 15:04"))
			if late := s.Due(due.Add(-2 * time.Minute)); len(got) > 1 && !late.Equal(before) {
				t.Errorf("by %s, a start shortly before %v belongs to %v, want %v", c.schedule, due, late, before)
			}
		}
		if got := strings.Join(got, ", "); got != c.want {
			t.Errorf("%s is due at %s, want %s", c.schedule, got, c.want)
		}
	}
}

// TestAsSystemd: an expression, and the form to which systemd normalizes it, have the due times that systemd computes.
func TestAsSystemd(t *testing.T) {
	testenv.NeedProgram(t, "systemd-analyze")
	normalized, elapse := regexp.MustCompile(`Normalized form: (.*)`), regexp.MustCompile(`(?m)(?:elapse|#\d+): \w{3} (.{19}) UTC`)
	for _, text := range []string{
		"minutely", "hourly", "daily", "weekly", "monthly", "quarterly", "semiannually", "yearly", "annually", "daily UTC",
		"weekly Pacific/Auckland", "Sat,Thu,Mon..Wed,Sat..Sun", "Mon,Sun 27-*-* 2,1:23", "Wed *-1", "Wed..Wed,Wed *-1", "Wed, 17:48",
		"*-*-7 0:0:0", "10-15", "monday *-12-* 17:00", "Mon,Fri *-*-3,1,2 *:30:45", "12,14,13,12:20,10,30", "12..14:10,20,30",
		"mon,fri *-1/2-1,3 *:30:45", "03-05 08:05:40", "05:40:23.4200004/3.1700005", "2027-02..04-05", "2027-03-05 05:40 UTC",
		"*:2/3", "*:*:0/10", "*-*-* *:00/15:00", "Mon..Fri *-*-* 02:00:00 UTC", "Mon *-05~07/1 8..18/2:00", "6:30 Asia/Kolkata", "@1900000000",
	} {
		cmd := exec.Command("systemd-analyze", "calendar", "--base-time=2026-12-31 23:59:30", "--iterations=20", text)
		cmd.Env = append(os.Environ(), "TZ=UTC", "LC_ALL=C")
		out, err := cmd.CombinedOutput()
		times := elapse.FindAllStringSubmatch(string(out), -1)
		if err != nil || len(times) == 0 {
			t.Fatalf("%s: %v: %s", text, err, out)
		}
		for _, form := range []string{text, normalized.FindStringSubmatch(string(out))[1]} {
			s, err := Parse(form, time.UTC)
			if err != nil {
				t.Fatal(err)
			}
			due := at(t, "2026-12-31 23:59:30")
			for _, want := range times {
				if due = s.Next(due); !due.Equal(at(t, want[1])) {
					t.Errorf("%s is due at %v, want %s", form, due.UTC(), want[1])
					break
				}
			}
		}
	}
}

// FuzzParse: the normal form means the same, and a start at a due time belongs to that time.
func FuzzParse(f *testing.F) {
	for text := range normalForms {
		f.Add(text, uint32(1824944400)) // Berlin sets its clocks back
	}
	f.Fuzz(func(t *testing.T, text string, seconds uint32) {
		s, err := Parse(text, time.UTC)
		if err != nil {
			return
		}
		now, again := time.Unix(int64(seconds), 0), parse(t, s.String())
		next := s.Next(now)
		if again.String() != s.String() || !again.Next(now).Equal(next) {
			t.Fatalf("%q is %q, which reads as %q", text, s, again)
		}
		if !next.IsZero() && (!next.After(now) || !s.Due(next).Equal(next)) {
			t.Fatalf("after %v, %q is due at %v, and a start then belongs to %v", now, text, next, s.Due(next))
		}
	})
}

func TestInOtherZone(t *testing.T) {
	for _, c := range []struct {
		here, other string // this host is in Berlin
		want        bool
	}{
		{"0 2 * * *", "*-*-* 02:00:00 UTC", true},
		{"mon 2:00; 14:00 UTC", "*-*-* 14:00:00 UTC; Mon *-*-* 02:00:00 Asia/Tokyo", true},
		{"0 2 * * *", "*-*-* 02:00:00 Europe/Berlin", false},
		{"0 2 * * * Europe/Berlin", "*-*-* 02:00:00 UTC", false},
		{"0 2 * * *", "*-*-* 03:00:00 UTC", false},
		{"0 2 * * *", "Mon *-*-* 02:00:00 UTC", false},
		{"0 2 * * *", "*-*-* 02:00:00", false},
		{"0 2 * * *", "*-*-* 02:00:00 Mars/Olympus", false},
		{"0 2 * * *", "", false},
	} {
		if got := parse(t, c.here).InOtherZone(c.other); (got != nil) != c.want {
			t.Errorf("%q in the zone of %q is %v", c.here, c.other, got)
		}
	}
}

// TestCopiedZoneGetsAName stands for hosts whose /etc/localtime is no link. Each zone of the system must get a name with its offsets.
func TestCopiedZoneGetsAName(t *testing.T) {
	const database = "/usr/share/zoneinfo/"
	for line := range strings.Lines(string(must.Get(os.ReadFile(database + "zone.tab")))) {
		if strings.HasPrefix(line, "#") {
			continue
		}

		name := strings.Fields(line)[2]
		copied := must.Get(time.LoadLocationFromTZData("a copy", must.Get(os.ReadFile(database+name))))
		if zoneOf(copied).name == "" {
			t.Errorf("a copy of %s gets no name", name)
		}
	}
}
