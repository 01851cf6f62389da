package main

import (
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"
	"time"
)

func TestThousands(t *testing.T) {
	for n, want := range map[int]string{0: "0", 999: "999", 1000: "1,000", -1000: "-1,000", -999: "-999", 12345678: "12,345,678"} {
		if got := thousands(n); got != want {
			t.Errorf("thousands(%d) = %q", n, got)
		}
	}
}

// TestPageIsWellFormed parses pages, one of them with special characters in every text.
func TestPageIsWellFormed(t *testing.T) {
	const nasty = `<script>alert("1")</script> & '</pre>`
	for name, r := range map[string]report{
		"empty": {},
		"full":  {Headline: nasty, Good: true, Facts: nasty, Tables: map[string][][]string{nasty: {{nasty}, {nasty}}, "only a header": {{"a"}}}},
	} {
		var text strings.Builder
		err := r.writePage(&text)
		if err != nil {
			t.Fatal(err)
		}
		for _, bad := range []string{"<script", "ZgotmplZ", "http://", "https://"} {
			if strings.Contains(text.String(), bad) {
				t.Errorf("%s: the page contains %q", name, bad)
			}
		}
		d := xml.NewDecoder(strings.NewReader(text.String()))
		for err == nil {
			_, err = d.Token()
		}
		if !errors.Is(err, io.EOF) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestReportJudges covers a target against another workload, and a workload with an error.
func TestReportJudges(t *testing.T) {
	b := &bench{rows: []*row{
		{Name: "few", Results: map[string][]result{"coordd": of(took, 2)}},
		{Name: "many", Results: map[string][]result{"coordd": of(took, 3)}, targets: []target{atMost(took, 2).of("coordd", "few"), alone(took, 2)}},
		{Name: "broken", Results: map[string][]result{"coordd": of(took, 1)}, Error: "broken", targets: []target{alone(took, 2)}},
	}}
	r := b.report(t.Context(), time.Now())
	if first := r.Tables["Targets"][1]; r.Good || r.Headline != "1 of 3 targets are met" || first[1] != "1.50" || first[2] != "yes" {
		t.Errorf("the report is %+v", r)
	}
}
