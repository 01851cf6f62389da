package sim

import (
	"cmp"
	"slices"
)

// Minimize searches for a shorter run with fewer faults that still has a violation, and returns its
// options and report. try runs a simulation; apart from the options, all runs must have the same
// randomness.
func Minimize(o Options, try func(Options) *Report) (Options, *Report) {
	report := try(o)
	if report.Violation == "" {
		return o, report
	}
	if o.Faults == nil {
		for i := range report.Faults {
			o.Faults = append(o.Faults, i)
		}
	}
	keep := func(next Options) bool {
		r := try(next)
		if r.Violation != "" {
			o, report = next, r
		}
		return r.Violation != ""
	}
	// Remove half of the faults, then quarters, and so on, down to single faults (Zeller,
	// Simplifying and Isolating Failure-Inducing Input, 2002).
	for size := (len(o.Faults) + 1) / 2; size > 0; size /= 2 {
		for at := 0; at < len(o.Faults); {
			less := o
			less.Faults = slices.Delete(slices.Clone(o.Faults), at, min(at+size, len(o.Faults)))
			if !keep(less) {
				at += size
			}
		}
	}
	for range 8 {
		short := o
		short.Length = cmp.Or(o.Length, report.Time) * 3 / 4
		if !keep(short) {
			break
		}
	}
	return o, report
}
