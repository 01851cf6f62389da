package main

import (
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"html/template"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// row holds the results of one workload.
type row struct {
	Name    string
	Results map[string][]result // by the name of the side
	Error   string              `json:",omitempty"` // why measurements are missing
	targets []target
}

func (r *row) add(side string, found result) { r.Results[side] = append(r.Results[side], found) }

// lines returns the figures that are not zero everywhere: the medians with the lowest and highest
// values, and the ratios of the pairs.
func (r *row) lines() (lines [][]string) {
	name := r.Name // only in the first line of a workload
	if r.Error != "" {
		lines, name = append(lines, []string{name, r.Error}), ""
	}
	for _, f := range figures {
		etcd, coordd := valuesOf(r.Results["etcd"], f), valuesOf(r.Results["coordd"], f)
		if !slices.ContainsFunc(slices.Concat(etcd, coordd), func(v float64) bool { return v != 0 }) {
			continue
		}
		lines = append(lines, []string{name, string(f), spread(etcd), spread(coordd), spread(ratios(coordd, etcd)), spread(valuesOf(r.Results["ZooKeeper"], f))})
		name = ""
	}
	return lines
}

// report is the result of a run.
type report struct {
	Headline  string
	Good      bool                  // all targets are met
	Facts     string                // about the run and the machine
	Tables    map[string][][]string // by title; the first line is the header
	Workloads []*row
}

// report compares the measurements with the targets. It must run in the source tree.
func (b *bench) report(ctx context.Context, began time.Time) report {
	lines := [][]string{{"workload", "figure", "etcd", "coordd", "coordd ÷ etcd", "ZooKeeper"}}
	targets := [][]string{{"target", "measured", "met", "what"}}
	results, met := map[string]map[string][]result{}, 0
	for _, r := range b.rows {
		lines, results[r.Name] = append(lines, r.lines()...), r.Results
		for _, t := range r.targets {
			values, good := t.judge(results[cmp.Or(t.against, r.Name)][t.side], r.Results["coordd"])
			answer := "NO"
			if good && r.Error == "" {
				answer = "yes"
				met++
			}
			targets = append(targets, []string{t.String(), spread(values), answer, r.Name + ": " + string(t.figure)})
		}
	}
	commit, _ := exec.CommandContext(ctx, "git", "describe", "--always", "--dirty").Output()
	kernel, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	facts := fmt.Sprintf("Commit %s, %s, %s, %s, %s %s, %d processors.", bytes.TrimSpace(commit), began.UTC().Format("2 January 2006, 15:04 UTC"),
		time.Since(began).Round(time.Second), runtime.Version(), runtime.GOOS, bytes.TrimSpace(kernel), runtime.NumCPU())
	if b.shrink > 1 {
		facts += fmt.Sprintf(" The numbers of keys were divided by %d: do not compare these figures.", b.shrink)
	}
	return report{
		Headline: fmt.Sprintf("%d of %d targets are met", met, len(targets)-1), Good: met == len(targets)-1,
		Facts: facts, Tables: map[string][][]string{"Figures": lines, "Targets": targets}, Workloads: b.rows,
	}
}

func (r report) print(w io.Writer) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, line := range slices.Concat(r.Tables["Figures"], [][]string{nil}, r.Tables["Targets"]) {
		fmt.Fprintln(tw, strings.Join(line, "\t"))
	}
	return tw.Flush()
}

func (r report) writeJSON(w io.Writer) error { return json.NewEncoder(w).Encode(r) }

//go:embed page.html
var page string

func (r report) writePage(w io.Writer) error {
	return template.Must(template.New("page").Parse(page)).Execute(w, r)
}
