package main

import (
	"bytes"
	"cmp"
	_ "embed"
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

// report compares the measurements with the targets. Its table has the medians with the lowest and highest values, and the
// ratios of the pairs. It must run in the source tree.
func (b *bench) report() report {
	r := report{Facts: b.facts(), Workloads: b.done}
	r.Table = [][]string{{"workload", "figure", "etcd", "coordd", "coordd ÷ etcd", "ZooKeeper", "target", "met"}}
	results := map[string]map[string][]result{}
	for _, w := range b.done {
		name := w.Name // only in its first line
		results[name] = w.Results
		if w.Error != "" {
			r.Table, name = append(r.Table, []string{name, w.Error}), ""
		}
		for _, f := range metrics {
			etcd, coordd := valuesOf(w.Results["etcd"], f), valuesOf(w.Results["coordd"], f)
			zookeeper := valuesOf(w.Results["ZooKeeper"], f)
			line := []string{name, string(f), spread(etcd), spread(coordd), spread(ratios(coordd, etcd)), spread(zookeeper), "", ""}
			if i := slices.IndexFunc(w.targets, func(t target) bool { return t.metric == f }); i >= 0 {
				t := w.targets[i]
				values, met := t.evaluate(results[cmp.Or(t.against, w.Name)][t.system], w.Results["coordd"])
				line[6] = t.String()
				if met && w.Error == "" {
					line[7] = "yes: " + spread(values)
					r.Met++
				} else if w.Results != nil {
					line[7] = "NO: " + spread(values)
				}
				r.Targets++
			} else if !slices.ContainsFunc(slices.Concat(etcd, coordd), func(v float64) bool { return v != 0 }) {
				continue
			}
			r.Table, name = append(r.Table, line), ""
		}
	}
	return r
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

//go:embed page.html
var page string

func (r report) page() ([]byte, error) {
	var html bytes.Buffer
	err := template.Must(template.New("page").Parse(page)).Execute(&html, r)
	return html.Bytes(), err
}
