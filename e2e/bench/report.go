package main

import (
	"bytes"
	"cmp"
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

// report is the result of a run.
type report struct {
	Met, Targets int
	Facts        string     // about the run and the machine
	Table        [][]string // the first line is the header
	Workloads    []*workload
}

// figure is all measurements of one metric in a workload.
type figure struct {
	metric                  metric
	etcd, coordd, zookeeper []float64

	target    string    // "": none
	evaluated []float64 // what is compared with the target
	met       bool
}

// report compares the measurements with the targets. Its table has the medians with the lowest and highest values, and the
// ratios of the pairs. It must run in the source tree.
func (b *bench) report() report {
	r := report{Facts: b.facts(), Workloads: b.done}
	r.Table = [][]string{{"workload", "figure", "etcd", "coordd", "coordd ÷ etcd", "ZooKeeper", "target", "met"}}
	results := map[string]map[string][]result{}
	for _, w := range b.done {
		results[w.Name] = w.Results
		w.figures = w.evaluate(results)
		name := w.Name // only in its first line
		if w.Error != "" {
			r.Table, name = append(r.Table, []string{name, w.Error}), ""
		}
		if len(w.figures) == 0 && w.Results == nil { // for -list
			r.Table = append(r.Table, []string{name, "", "", "", "", "", "", ""})
		}
		for _, f := range w.figures {
			verdict := ""
			if f.target != "" {
				r.Targets++
			}
			if f.met {
				verdict = "yes: " + spread(f.evaluated)
				r.Met++
			} else if f.target != "" && w.Results != nil {
				verdict = "NO: " + spread(f.evaluated)
			}
			line := []string{name, string(f.metric), spread(f.etcd), spread(f.coordd), spread(ratios(f.coordd, f.etcd)), spread(f.zookeeper), f.target, verdict}
			r.Table, name = append(r.Table, line), ""
		}
	}
	return r
}

// evaluate returns the figures that have a target or a value besides 0. results has those of all workloads by name.
func (w *workload) evaluate(results map[string]map[string][]result) (figures []figure) {
	for _, m := range metrics {
		f := figure{metric: m, etcd: valuesOf(w.Results["etcd"], m), coordd: valuesOf(w.Results["coordd"], m), zookeeper: valuesOf(w.Results["ZooKeeper"], m)}
		if i := slices.IndexFunc(w.targets, func(t target) bool { return t.metric == m }); i >= 0 {
			t := w.targets[i]
			f.evaluated, f.met = t.evaluate(results[cmp.Or(t.against, w.Name)][t.system], w.Results["coordd"])
			f.target, f.met = t.String(), f.met && w.Error == ""
		} else if !slices.ContainsFunc(slices.Concat(f.etcd, f.coordd), func(v float64) bool { return v != 0 }) {
			continue
		}
		figures = append(figures, f)
	}
	return figures
}

func (b *bench) facts() string {
	commit, _ := exec.Command("git", "describe", "--always", "--dirty").Output()
	kernel, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	facts := fmt.Sprintf("Commit %s, %s, %s, %s %s, %d processors.", bytes.TrimSpace(commit),
		time.Now().UTC().Format("2 January 2006, 15:04 UTC"), runtime.Version(), runtime.GOOS, bytes.TrimSpace(kernel), runtime.NumCPU())
	if b.shrink > 1 {
		facts += fmt.Sprintf(" The numbers of keys were divided by %d: do not compare these figures.", b.shrink)
	}
	return facts
}

func (r report) print(w io.Writer) error {
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, line := range r.Table {
		fmt.Fprintln(tw, strings.Join(line, "\t"))
	}
	return tw.Flush()
}

func (r report) json() ([]byte, error) { return json.Marshal(r) }

//go:embed page.html
var page string

func (r report) page() ([]byte, error) {
	var html bytes.Buffer
	err := template.Must(template.New("page").Parse(page)).Execute(&html, r)
	return html.Bytes(), err
}
