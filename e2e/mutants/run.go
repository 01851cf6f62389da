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

	"github.com/coordd/coordd/e2e/internal/experiment"
	"github.com/coordd/coordd/e2e/must"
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
func (h hunter) hunt(t *experiment.T, w io.Writer, mutants []mutant) []result {
	if len(mutants) == 0 {
		t.Fatalf("no mutant's name matches")
	}
	usual := map[test]time.Duration{}
	for _, m := range mutants {
		if _, known := usual[m.test]; !known {
			r := h.run(t, mutant{test: m.test}, time.Hour)
			usual[m.test] = time.Duration(r.Seconds * float64(time.Second))
			if r.Outcome != survived {
				t.Fatalf("%s of %s fails without a mutant\n%s", m.Function, m.Package, r.output)
			}
			fmt.Fprintf(w, "%-14s%7.2f s  %s of %s, without a mutant\n", "passes", r.Seconds, m.Function, m.Package)
		}
	}
	results := make([]result, len(mutants))
	t.Each(atOnce, func(first int) {
		for i := first; i < len(mutants); i += atOnce {
			m, r := mutants[i], &results[i]
			if err := experiment.Run(t, func(t *experiment.T) { *r = h.run(t, m, h.timeout+slowdown*usual[m.test]) }); err != nil {
				t.Check(t.Err())
				*r = result{mutant: m, Outcome: notTried, Error: err.Error()}
			}
			fmt.Fprintf(w, "%-14s%7.2f s  %-36s %s\n", r.Outcome, r.Seconds, m.Name, m.What)
		}
	})
	return results
}

// run runs the test of a mutant with the mutant in the code. It ends the experiment if the test does not run.
func (h hunter) run(t *experiment.T, m mutant, timeout time.Duration) result {
	dir, replace := t.TempDir(), map[string]string{}
	for file, text := range must.Get(m.mutated(h.root)) {
		with := filepath.Join(dir, fmt.Sprint(len(replace), ".go"))
		t.Check(os.WriteFile(with, []byte(text), 0o600))
		replace[filepath.Join(h.root, file)] = with
	}
	t.Check(os.WriteFile(dir+"/overlay", must.Get(json.Marshal(struct{ Replace map[string]string }{replace})), 0o600))
	cmd := exec.CommandContext(t, "go", "test", "-json", "-vet=off", "-count=1", "-failfast", "-ldflags=-s -w", "-overlay", dir+"/overlay",
		"-timeout", timeout.String(), "-run", "^"+m.Function+"$", m.Package)
	switch m.Kind {
	case simTest:
		cmd.Args = append(cmd.Args, "-args", "-seeds", "300", "-once")
	case seededTest:
		cmd.Args = append(cmd.Args, "-args", "-seeds", "300")
	}
	cmd.Dir, cmd.Stderr = h.root, os.Stderr
	events, err := cmd.Output()
	t.Check(t.Err())
	r := result{mutant: m, Outcome: killed}
	switch ran := r.read(events); {
	case !ran:
		t.Fatalf("%s of %s did not run\n%s", m.Function, m.Package, r.output)
	case err == nil:
		r.Outcome = survived
	case strings.Contains(r.output, "panic: test timed out"):
		r.Outcome = hung
	}
	return r
}

// read takes the duration and the output from the events of go test -json. It reports whether the test ran and was not skipped.
func (r *result) read(events []byte) (ran bool) {
	var began time.Time
	for d := json.NewDecoder(bytes.NewReader(events)); ; {
		var e struct {
			Time                 time.Time
			Action, Test, Output string
		}
		if d.Decode(&e) != nil {
			return ran
		}
		r.output += e.Output
		switch {
		case e.Test == r.Function && e.Action == "run":
			began, ran = e.Time, true
		case e.Test == r.Function && e.Action == "skip":
			ran = false
		case r.Seconds == 0 && (e.Action == "fail" || e.Action == "pass" && e.Test == ""):
			r.Seconds = e.Time.Sub(began).Seconds()
		}
	}
}
