//go:build long

package main

import (
	"encoding/xml"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
)

// TestPageIsWellFormed parses pages, one of them with special characters in every text.
func TestPageIsWellFormed(t *testing.T) {
	const nasty = `<script>alert("1")</script> & '</pre>`
	for name, r := range map[string]report{
		"empty": {Table: [][]string{{"only a header"}}},
		"full":  {Met: 1, Targets: 2, Facts: nasty, Table: [][]string{{nasty}, {nasty}}},
	} {
		text, err := r.page()
		if err != nil {
			t.Fatal(err)
		}
		for _, bad := range []string{"<script", "ZgotmplZ", "http://", "https://"} {
			if strings.Contains(string(text), bad) {
				t.Errorf("%s: the page contains %q", name, bad)
			}
		}
		d := xml.NewDecoder(strings.NewReader(string(text)))
		for err == nil {
			_, err = d.Token()
		}
		if !errors.Is(err, io.EOF) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMarkdownHasMediansAndMissedTargets(t *testing.T) {
	b := &bench{done: []*workload{{
		Name: "puts", targets: []target{atLeast(perSecond, 3), alone(p99, 5)},
		Results: map[string][]result{"etcd": of(perSecond, 1000, 500, 2000), "coordd": slices.Concat(of(perSecond, 2000, 4000, 3000), of(p99, 4))},
	}}}
	const want = `
## puts

| figure | etcd | coordd | ratio | target |
|---|---|---|---|---|
| per second | 1,000 | 3,000 | 2.00 | ≥ 3 × etcd, missed |
| p99, ms |  | 4.00 |  | ≤ 5 |
`
	if text, err := b.report().markdown(); err != nil || !strings.HasSuffix(string(text), want) {
		t.Errorf("got %v and\n%s\nwant at its end\n%s", err, text, want)
	}
}

// TestChartIsToScale draws the workloads of make bench, with made-up results.
func TestChartIsToScale(t *testing.T) {
	r := report{Workloads: slices.Concat(production(1).workloads, memorySetup(1).workloads)}
	if _, err := r.chart(); err == nil {
		t.Error("a chart was drawn without results")
	}
	for _, w := range r.Workloads {
		w.Results = map[string][]result{
			"etcd":   {{perSecond: 1000, cpuPerOp: 100, peakMemory: 40, p99: 5}},
			"coordd": {{perSecond: 2000, cpuPerOp: 10, peakMemory: 40, p99: 25}},
		}
	}
	text, err := r.chart()
	if err != nil {
		t.Fatal(err)
	}
	var svg struct {
		Bars []struct {
			Width float64 `xml:"width,attr"`
		} `xml:"g>rect"`
	}
	if err := xml.Unmarshal(text, &svg); err != nil {
		t.Fatal(err)
	}
	var widths []float64
	for _, bar := range svg.Bars {
		widths = append(widths, bar.Width)
	}
	if want := []float64{95, 190, 190, 19, 190, 190, 38, 190}; !slices.Equal(widths, want) {
		t.Errorf("the bars have the lengths %v, want %v", widths, want)
	}
}

// TestReportEvaluates covers a target against another workload, and a workload with an error.
func TestReportEvaluates(t *testing.T) {
	b := &bench{done: []*workload{
		{Name: "few", Results: map[string][]result{"coordd": of(took, 2)}},
		{Name: "many", Results: map[string][]result{"coordd": of(took, 3)}, targets: []target{atMost(took, 2).of("coordd", "few"), alone(p99, 2)}},
		{Name: "broken", Results: map[string][]result{"coordd": of(took, 1)}, Error: "broken", targets: []target{alone(took, 2)}},
	}}
	r := b.report()
	var met []string
	for _, line := range r.Table[1:] {
		met = append(met, line[len(line)-1])
	}
	if r.Met != 1 || r.Targets != 3 || !slices.Equal(met, []string{"", "NO: -", "yes: 1.50", "broken", "NO: 1.00"}) {
		t.Errorf("the report is %+v", r)
	}
}

// TestEveryTargetIsEvaluated finds two targets for one metric: the report has one line for it.
func TestEveryTargetIsEvaluated(t *testing.T) {
	b, targets := new(bench), 0
	single := []setup{production(1), lockClientSetup(""), equalWorkSetup(1), memorySetup(1), observerSetup(1), overloadSetup(1)}
	for _, r := range slices.Concat(single, plainSetups(100), lockSetups(), sessionSetups(1), fanOutSetups(1), growthSetups(1)) {
		for _, w := range r.workloads {
			b.done, targets = append(b.done, w), targets+len(w.targets)
		}
	}
	if got := b.report().Targets; got != targets {
		t.Errorf("the report has %d of %d targets", got, targets)
	}
}
