package main

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"
	"slices"
)

// The workloads of the chart.
const headlinePuts, headlineMemory = "production: put, 300 clients", "memory: production puts"

//go:embed chart.svg.tmpl
var chartTemplate string

// panel compares one metric. Its bars begin at zero, and the longer one has the full length.
type panel struct {
	Title string
	X, Y  int
	Bars  [2]bar // etcd, coordd
}

type bar struct {
	Value  string
	Length float64
}

// chart draws what a program gets with etcd's client as SVG. Its colors suit light and dark pages.
func (r report) chart() ([]byte, error) {
	const width, height, fullLength = 330, 80, 190
	var panels []panel
	for i, p := range []struct {
		title, workload string
		metric          metric
	}{
		{"Puts per second: more is better", headlinePuts, perSecond},
		{"CPU time of a put, µs", headlinePuts, cpuPerOp},
		{"Peak memory at equal load, MB", headlineMemory, peakMemory},
		{"99th percentile of latency, ms", headlinePuts, p99},
	} {
		etcd, coordd := r.values(p.workload, "etcd", p.metric), r.values(p.workload, "coordd", p.metric)
		if len(etcd) == 0 || len(coordd) == 0 {
			return nil, fmt.Errorf("the chart needs both systems' results of %q", p.workload)
		}
		barOf := func(vs []float64) bar {
			return bar{write(median(vs)), fullLength * median(vs) / max(median(etcd), median(coordd))}
		}
		panels = append(panels, panel{p.title, i % 2 * width, i / 2 * height, [2]bar{barOf(etcd), barOf(coordd)}})
	}
	var svg bytes.Buffer
	err := template.Must(template.New("chart").Parse(chartTemplate)).Execute(&svg, panels)
	return svg.Bytes(), err
}

// values returns a system's measurements in a workload, unless that has failed.
func (r report) values(name, system string, f metric) []float64 {
	i := slices.IndexFunc(r.Workloads, func(w *workload) bool { return w.Name == name && w.Error == "" })
	if i < 0 {
		return nil
	}
	return valuesOf(r.Workloads[i].Results[system], f)
}
