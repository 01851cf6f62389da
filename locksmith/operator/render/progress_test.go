package render

import (
	"strings"
	"testing"
	"time"

	"github.com/coordd/coordd/locksmith/operator/report"
)

// TestProgressOnATerminal checks that each update erases as many lines as the last one took, and that they fit.
func TestProgressOnATerminal(t *testing.T) {
	var out strings.Builder
	p := &Progress{out: &out, size: func() (int, int) { return 60, 6 }}
	r := &report.Report{Counts: report.Counts{Done: 500, Stuck: 1, Active: 1}, Now: time.Now()}
	r.State, r.Machines, r.ExpectedEnd, r.Expires = report.Running, 1000, r.Now.Add(time.Hour), r.Now.Add(2*time.Hour)
	r.Problems = []report.Problem{{Kind: report.KindStuck, Hostname: "web-3", Why: strings.Repeat("long ", 100)}}
	p.Show(r)
	first := out.String()
	if !strings.Contains(first, "[###############!>-------------] RUNNING") || !strings.Contains(first, "in 1h") || strings.Count(first, "\n") != 5 {
		t.Errorf("the terminal shows\n%s", first)
	}
	out.Reset()
	r.Counts.Done = 600
	if p.Show(r); !strings.HasPrefix(out.String(), "\r\x1b[5A\x1b[J") {
		t.Errorf("the update is %q", out.String())
	}
}
