package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/coordd/coordd/e2e/trial"
)

// hunter tries mutants of a module.
type hunter struct {
	root    string        // of the module
	timeout time.Duration // for a test that hangs, in addition to slowdown times its usual duration
}

const (
	atOnce   = 2 // number of mutants that are tried at a time
	slowdown = 4 // how much longer a test may take because others run at the same time
)

// hunt first runs the tests without mutants, which must pass. Then it tries each mutant and prints a line to w, concurrently.
func (h hunter) hunt(t *trial.T, w io.Writer, mutants []mutant) []result {
	if len(mutants) == 0 {
		t.Fatalf("no mutant's name matches")
	}
	usual := map[test]time.Duration{}
	for _, m := range mutants {
		if _, known := usual[m.test]; !known {
			o := h.run(t, mutant{test: m.test}, time.Hour)
			if usual[m.test] = o.took; o.verdict != survived {
				t.Fatalf("%s of %s fails without a mutant\n%s", m.Function, m.Package, o.output)
			}
		}
	}
	results := make([]result, len(mutants))
	t.Each(atOnce, func(first int) {
		for i := first; i < len(mutants); i += atOnce {
			m, o := mutants[i], outcome{verdict: notTried}
			if err := trial.Run(t, func(t *trial.T) { o = h.run(t, m, h.timeout+slowdown*usual[m.test]) }); err != nil {
				t.Check(t.Err())
				results[i].Error = err.Error()
			}
			results[i].mutant, results[i].Verdict, results[i].Seconds = m, o.verdict, o.took.Seconds()
			fmt.Fprintf(w, "%-14s%7.2f s  %-36s %s\n", o.verdict, o.took.Seconds(), m.Name, m.What)
		}
	})
	return results
}

// outcome is the result of a test that ran.
type outcome struct {
	verdict string
	took    time.Duration // until the first test or subtest failed, or until the end
	output  string
}

// run runs the test of a mutant with the mutant in the code. It ends the trial if the test does not run.
func (h hunter) run(t *trial.T, m mutant, timeout time.Duration) outcome {
	dir, replace := t.TempDir(), map[string]string{}
	for file, text := range trial.Must(m.mutated(h.root)) {
		with := filepath.Join(dir, fmt.Sprint(len(replace), ".go"))
		t.Check(os.WriteFile(with, []byte(text), 0o600))
		replace[filepath.Join(h.root, file)] = with
	}
	t.Check(os.WriteFile(dir+"/overlay", trial.Must(json.Marshal(struct{ Replace map[string]string }{replace})), 0o600))
	cmd := exec.CommandContext(t, "go", "test", "-json", "-vet=off", "-count=1", "-failfast", "-ldflags=-s -w", "-overlay", dir+"/overlay",
		"-timeout", timeout.String(), "-run", "^"+m.Function+"$", m.Package)
	if m.Kind == simTest {
		cmd.Args = append(cmd.Args, "-args", "-seeds", "300", "-once")
	}
	cmd.Dir, cmd.Stderr = h.root, os.Stderr
	events, err := cmd.Output()
	t.Check(t.Err())
	o, ran := outcomeOf(m.Function, events)
	switch {
	case !ran:
		t.Fatalf("%s of %s did not run\n%s", m.Function, m.Package, o.output)
	case err == nil:
		o.verdict = survived
	case strings.Contains(o.output, "panic: test timed out"):
		o.verdict = hung
	default:
		o.verdict = killed
	}
	return o
}

// outcomeOf reads the output of go test -json. It also reports whether the test ran and was not skipped.
func outcomeOf(function string, events []byte) (o outcome, ran bool) {
	var began time.Time
	for d := json.NewDecoder(bytes.NewReader(events)); ; {
		var e struct {
			Time                 time.Time
			Action, Test, Output string
		}
		if d.Decode(&e) != nil {
			return o, ran
		}
		o.output += e.Output
		switch {
		case e.Test == function && e.Action == "run":
			began, ran = e.Time, true
		case e.Test == function && e.Action == "skip":
			ran = false
		case o.took == 0 && (e.Action == "fail" || e.Action == "pass" && e.Test == ""):
			o.took = e.Time.Sub(began)
		}
	}
}
