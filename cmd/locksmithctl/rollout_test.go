package main

import (
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/cmd/internal/locksmith/report"
)

func TestParseTime(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	from := time.Date(2027, 3, 27, 17, 0, 0, 0, berlin) // that night, the clocks go from 02:00 to 03:00
	for text, want := range map[string]string{
		"22:00":                             "2027-03-27T21:00:00Z",
		"17:00":                             "2027-03-28T15:00:00Z",
		"1:30":                              "2027-03-28T00:30:00Z",
		"02:30":                             "2027-03-28T01:00:00Z",
		"16:30 UTC":                         "2027-03-27T16:30:00Z",
		"2027-04-01 02:00":                  "2027-04-01T00:00:00Z",
		"2027-04-01 02:00 Asia/Tokyo":       "2027-03-31T17:00:00Z",
		"2028-03-12 02:30 America/New_York": "2028-03-12T07:00:00Z",
		"2027-04-01T02:00:00+09:00":         "2027-03-31T17:00:00Z",
		"2027-03-27 16:59":                  "is not after",
		"02:00 Mars":                        "no time zone",
		"25:00":                             "is not a time",
		"2027-04-01":                        "is not a time",
	} {
		at, err := parseTime(text, from)
		got := at.UTC().Format(time.RFC3339)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func FuzzParseTime(f *testing.F) {
	for _, text := range []string{"02:00", "2027-01-02 02:00 Europe/Berlin", "2027-01-02T02:00:00Z", "02:00 "} {
		f.Add(text)
	}
	from := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, text string) {
		if at, err := parseTime(text, from); err == nil && !at.After(from) {
			t.Errorf("%q is %v", text, at)
		}
	})
}

// TestProgressOnATerminal checks that each update erases as many lines as the last one took, and that they fit.
func TestProgressOnATerminal(t *testing.T) {
	var out strings.Builder
	p := &progress{out: &out, size: func() (int, int) { return 60, 6 }}
	r := &report.Report{Counts: report.Counts{Done: 500, Stuck: 1, Active: 1}, Now: time.Now()}
	r.State, r.Machines, r.ExpectedEnd, r.Expires = report.Running, 1000, r.Now.Add(time.Hour), r.Now.Add(2*time.Hour)
	r.Problems = []report.Problem{{Kind: report.KindStuck, Hostname: "web-3", Why: strings.Repeat("long ", 100)}}
	p.show(r)
	first := out.String()
	if !strings.Contains(first, "[###############!>-------------] RUNNING") || !strings.Contains(first, "in 1h") || strings.Count(first, "\n") != 5 {
		t.Errorf("the terminal shows\n%s", first)
	}
	out.Reset()
	r.Counts.Done = 600
	if p.show(r); !strings.HasPrefix(out.String(), "\r\x1b[5A\x1b[J") {
		t.Errorf("the update is %q", out.String())
	}
}
