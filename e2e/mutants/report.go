package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
)

// result is a mutant with the result of its test.
type result struct {
	mutant
	Outcome string  `json:"verdict"`
	Seconds float64 `json:"seconds"`         // from the start of the test to its first failure, or to its end
	Error   string  `json:"error,omitempty"` // why it could not be tried
	output  string
}

// The outcomes.
const killed, hung, survived, notTried = "killed", "killed (hung)", "SURVIVED", "ERROR"

// summarize prints the mutants that were not killed, and the totals. It returns an error unless all were killed.
func summarize(w io.Writer, results []result) error {
	var took []float64
	for _, r := range results {
		if r.Outcome == killed || r.Outcome == hung {
			took = append(took, r.Seconds)
		} else {
			fmt.Fprintf(w, "\n%s %s: %s\n    go run ./e2e/mutants -run '^%[2]s$'\n", r.Outcome, r.Name, cmp.Or(r.Error, r.What))
		}
	}
	slices.Sort(took)
	if len(took) > 0 {
		fmt.Fprintf(w, "\n%d/%d killed (%.1f %%), after a median of %.2f s and at most %.2f s\n",
			len(took), len(results), 100*float64(len(took))/float64(len(results)), took[len(took)/2], took[len(took)-1])
	}
	if missed := len(results) - len(took); missed > 0 {
		return fmt.Errorf("%d survived or could not be tried", missed)
	}
	return nil
}
