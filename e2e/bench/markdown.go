package main

import (
	"fmt"
	"strings"
)

// markdown returns a table for each workload, with medians only, so that lines can be copied into the manual.
func (r report) markdown() ([]byte, error) {
	text := fmt.Appendln(nil, r.Facts)
	for _, w := range r.Workloads {
		text = fmt.Appendf(text, "\n## %s\n\n", w.Name)
		if w.Error != "" {
			text = fmt.Appendf(text, "Failed: %s\n\n", w.Error)
		}
		text = append(text, "| figure | etcd | coordd | ratio | target |\n|---|---|---|---|---|\n"...)
		for _, f := range w.figures {
			target := f.target
			if target != "" && !f.met && w.Results != nil {
				target += ", missed"
			}
			cells := []string{string(f.metric), middle(f.etcd), middle(f.coordd), middle(ratios(f.coordd, f.etcd)), target}
			text = fmt.Appendf(text, "| %s |\n", strings.Join(cells, " | "))
		}
	}
	return text, nil
}

// middle formats the median, if there is one.
func middle(vs []float64) string {
	if len(vs) == 0 {
		return ""
	}
	return write(median(vs))
}
