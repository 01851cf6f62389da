package main

import "fmt"

// target is the limit for a figure of coordd: a multiple of another figure, compared pair by pair, or an absolute number.
type target struct {
	figure figure
	least  bool // bound is a minimum; otherwise a maximum
	bound  float64

	side    string // to compare with; "": the bound is absolute
	against string // the workload to compare with; "": the same
}

func atLeast(f figure, times float64) target { return target{f, true, times, "etcd", ""} }
func atMost(f figure, times float64) target  { return target{f, false, times, "etcd", ""} }
func alone(f figure, most float64) target    { return target{figure: f, bound: most} }

// of returns the target as a multiple of a side's figure in another workload.
func (t target) of(side, workload string) target {
	t.side, t.against = side, workload
	return t
}

func (t target) String() string {
	text := fmt.Sprintf("≤ %.3g", t.bound)
	if t.least {
		text = fmt.Sprintf("≥ %.3g", t.bound)
	}
	if t.side != "" {
		text += " × " + t.side
	}
	if t.against != "" {
		text += ", " + t.against
	}
	return text
}

// judge returns the measurements, as ratios unless the target is absolute, and whether they meet
// the target.
func (t target) judge(other, coordd []result) (measured []float64, met bool) {
	measured = valuesOf(coordd, t.figure)
	if t.side != "" {
		measured = ratios(measured, valuesOf(other, t.figure))
	}
	if len(measured) == 0 {
		return nil, false
	}
	if t.least {
		return measured, median(measured) >= t.bound
	}
	return measured, median(measured) <= t.bound
}
