package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
)

// trial is a mutant with the result of its test.
type trial struct {
	mutant
	Killed  bool    `json:"killed"`
	Hung    bool    `json:"hung,omitempty"`
	Seconds float64 `json:"seconds"`         // from the start of the test to its first failure
	Error   string  `json:"error,omitempty"` // why it could not be tried
}

// verdict returns the result in a word.
func (t trial) verdict() string {
	switch {
	case t.Error != "":
		return "ERROR"
	case !t.Killed:
		return "SURVIVED"
	case t.Hung:
		return "killed (hung)"
	default:
		return "killed"
	}
}

// report says how many mutants were killed, and how soon.
type report struct {
	Killed        int     `json:"killed"`
	MedianSeconds float64 `json:"median_seconds_to_kill"`
	MaxSeconds    float64 `json:"max_seconds_to_kill"`
	Mutants       []trial `json:"mutants"`
}

func reportOf(trials []trial) report {
	var took []float64
	for _, t := range trials {
		if t.Killed {
			took = append(took, t.Seconds)
		}
	}
	r := report{Killed: len(took), Mutants: trials}
	if slices.Sort(took); len(took) > 0 {
		r.MedianSeconds, r.MaxSeconds = took[len(took)/2], took[len(took)-1]
	}
	return r
}

// print writes the totals, and the mutants that were not killed.
func (r report) print(w io.Writer) {
	fmt.Fprintf(w, "\n%d/%d killed (%.1f %%), after a median of %.2f s and at most %.2f s\n",
		r.Killed, len(r.Mutants), 100*float64(r.Killed)/float64(len(r.Mutants)), r.MedianSeconds, r.MaxSeconds)
	for _, m := range r.Mutants {
		if !m.Killed {
			fmt.Fprintf(w, "\n%s %s: %s\n    go run ./e2e/mutants -run '^%[2]s$'\n", m.verdict(), m.Name, cmp.Or(m.Error, m.What))
		}
	}
}

func (r report) write(file string) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(file, append(text, '\n'), 0o644)
}

// verdict returns an error if a mutant was not killed.
func (r report) verdict() error {
	if missed := len(r.Mutants) - r.Killed; missed > 0 {
		return fmt.Errorf("%d survived or could not be tried", missed)
	}
	return nil
}
