package main

import "fmt"

// target is the limit for a metric of coordd: a multiple of another metric, compared pair by pair, or an absolute number.
type target struct {
	metric metric
	least  bool // bound is a minimum; otherwise a maximum
	bound  float64

	system  string // to compare with; "": the bound is absolute
	against string // the workload to compare with; "": the same
}

func atLeast(f metric, times float64) target { return target{f, true, times, "etcd", ""} }
func atMost(f metric, times float64) target  { return target{f, false, times, "etcd", ""} }
func alone(f metric, most float64) target    { return target{metric: f, bound: most} }

// of returns the target as a multiple of a system's metric in another workload.
func (t target) of(system, workload string) target {
	t.system, t.against = system, workload
	return t
}

func (t target) String() string {
	text := fmt.Sprintf("≤ %.3g", t.bound)
	if t.least {
		text = fmt.Sprintf("≥ %.3g", t.bound)
	}
	if t.system != "" {
		text += " × " + t.system
	}
	if t.against != "" {
		text += ", " + t.against
	}
	return text
}

// evaluate returns the measurements, as ratios unless the target is absolute, and whether they meet
// the target.
func (t target) evaluate(other, coordd []result) (measured []float64, met bool) {
	measured = valuesOf(coordd, t.metric)
	if t.system != "" {
		measured = ratios(measured, valuesOf(other, t.metric))
	}
	if len(measured) == 0 {
		return nil, false
	}
	if t.least {
		return measured, median(measured) >= t.bound
	}
	return measured, median(measured) <= t.bound
}
