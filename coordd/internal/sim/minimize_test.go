//go:build !race

package sim_test

import (
	"slices"
	"testing"
	"time"

	"github.com/coordd/coordd/coordd/internal/sim"
)

// The result has exactly the faults that the violation needs, and is not much longer than
// necessary.
func TestMinimize(t *testing.T) {
	const takes = 40 * time.Second
	kept := func(o sim.Options, fault int) bool { return o.Faults == nil || slices.Contains(o.Faults, fault) }
	try := func(o sim.Options) *sim.Report {
		r := &sim.Report{Time: 100 * time.Second, Faults: make([]string, 11)}
		if kept(o, 3) && kept(o, 7) && (o.Length == 0 || o.Length >= takes) {
			r.Violation = "planted"
		}
		return r
	}
	o, r := sim.Minimize(sim.Options{Seed: 5}, try)
	if !slices.Equal(o.Faults, []int{3, 7}) || o.Seed != 5 {
		t.Errorf("the result has seed %d and the faults %v, want seed 5 with 3 and 7", o.Seed, o.Faults)
	}
	if o.Length < takes || o.Length > takes*4/3 {
		t.Errorf("the result takes %v, the violation needs %v", o.Length, takes)
	}
	if r.Violation == "" {
		t.Error("the minimized run has no violation")
	}
}

// A run without a violation does not change.
func TestMinimizeNothing(t *testing.T) {
	runs := 0
	o, r := sim.Minimize(sim.Options{Seed: 5}, func(sim.Options) *sim.Report {
		runs++
		return &sim.Report{Faults: make([]string, 11)}
	})
	if runs != 1 || o.Faults != nil || o.Length != 0 || r.Violation != "" {
		t.Errorf("%d runs with the result %+v, want one run and no change", runs, o)
	}
}
