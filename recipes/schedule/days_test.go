package schedule

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/e2e/testenv"
)

// daysOf lists the first days of a set from the beginning of 2026.
func daysOf(t *testing.T, text string, limit int) (list []string) {
	t.Helper()
	d, err := ParseDays(text)
	if err != nil {
		t.Fatal(err)
	}
	for day := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC); len(list) < limit && day.Year() < 2080; day = day.AddDate(0, 0, 1) {
		if d.Contains(day) {
			list = append(list, day.Format("Mon 2006-01-02"))
		}
	}
	return list
}

func TestDays(t *testing.T) {
	for text, want := range map[string]string{
		"mon":             "Mon 2026-01-05, Mon 2026-01-12, Mon 2026-01-19",
		"mon-fri":         "Thu 2026-01-01, Fri 2026-01-02, Mon 2026-01-05",
		"Mon – Tues, Sat": "Sat 2026-01-03, Mon 2026-01-05, Tue 2026-01-06",
		"sat sun":         "Sat 2026-01-03, Sun 2026-01-04, Sat 2026-01-10",
		"weekends":        "Sat 2026-01-03, Sun 2026-01-04, Sat 2026-01-10",
		"fri to sat":      "Fri 2026-01-02, Sat 2026-01-03, Fri 2026-01-09",
		"2nd Tuesday":     "Tue 2026-01-13, Tue 2026-02-10, Tue 2026-03-10",
		"2027-03-28":      "Sun 2027-03-28",
		"first sat":       "Sat 2026-01-03, Sat 2026-02-07, Sat 2026-03-07",
		"Second Tuesday":  "Tue 2026-01-13, Tue 2026-02-10, Tue 2026-03-10",
		"fourth thu":      "Thu 2026-01-22, Thu 2026-02-26, Thu 2026-03-26",
		"last sun":        "Sun 2026-01-25, Sun 2026-02-22, Sun 2026-03-29",
		"first sat,sun":   "Sat 2026-01-03, Sun 2026-01-04, Sun 2026-02-01",
		"SAT *-*-1..7":    "Sat 2026-01-03, Sat 2026-02-07, Sat 2026-03-07",
		"fri..mon *-*-13": "Fri 2026-02-13, Fri 2026-03-13, Mon 2026-04-13",
	} {
		if got := strings.Join(daysOf(t, text, 3), ", "); got != want {
			t.Errorf("%s matches %s, want %s", text, got, want)
		}
	}
}

// TestDaysAsSystemd: an expression matches the same days as in systemd.
func TestDaysAsSystemd(t *testing.T) {
	testenv.NeedProgram(t, "systemd-analyze")
	elapse := regexp.MustCompile(`(?m): (\w{3} \d{4}-\d\d-\d\d) 00:00:00`)
	for _, text := range []string{
		"Sat *-*-1..7", "Sat *-*-01..07", "Mon,Wed..Fri", "*-*-1", "*-1", "*-*-31", "*-*~1", "*~1", "*-*~1..3", "Mon *-5~7/1", "Sat *-*~7/1",
		"02-29", "*-1/3-1", "Tue *-1,4,7,10-8..14", "*-*-2/10", "*-*~10/3", "*-*~1..6/2", "*-*-1..6/2,28", "Sun *-*-*",
		"2027-03-28", "Sun 2027-03-*", "2026..2027,2030-1-1", "2026/4-02~1", "Mon-Fri",
	} {
		cmd := exec.Command("systemd-analyze", "calendar", "--base-time=2025-12-31 23:59:59", "--iterations=12", text+" 00:00")
		cmd.Env = append(os.Environ(), "TZ=UTC", "LC_ALL=C")
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", text, err, out)
		}
		var want []string
		for _, match := range elapse.FindAllStringSubmatch(string(out), -1) {
			want = append(want, match[1])
		}
		if got := daysOf(t, text, len(want)); len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%s matches %q, want %q", text, got, want)
		}
	}
}

func TestInvalidDays(t *testing.T) {
	for _, text := range []string{
		"", "sit", "first", "fifth sat", "first first", "first *-*-1", "sat first", "*-2-30", "*-*-0", "*-*-32", "*-13-1", "26-1-1", "2027-2-29", "Mon 2027-03-28", "*-*-7..1",
		"*-*-1..", "*-*-..7", "*-*-1/0", "*-*-1/", "*", "1", "*-*-*-*", "*-*~0", "-1-1", "*-*-+1", "Sat *-*-1..7 UTC", "*-*-1..7 Sat", "mon..", ",", "*-*-1,",
	} {
		if d, err := ParseDays(text); err == nil {
			t.Errorf("%q: %+v, want an error", text, d)
		}
	}
}
