package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// hunter tries mutants of a module.
type hunter struct {
	root    string        // of the module
	timeout time.Duration // for a test that hangs, in addition to slowdown times its usual duration
	atOnce  int           // number of mutants that are tried at a time
}

// slowdown is how much longer a test may take because others run at the same time.
const slowdown = 4

// hunt first runs the tests without mutants. Then it tries each mutant and prints a line to w, perhaps concurrently. It returns an error if a test
// fails without a mutant, or if ctx ends.
func (h hunter) hunt(ctx context.Context, w io.Writer, mutants []mutant) ([]trial, error) {
	usual := map[test]time.Duration{}
	for _, m := range mutants {
		if usual[m.test] != 0 {
			continue
		}
		o, err := h.run(ctx, m.test, nil, time.Hour)
		if err == nil && !o.passed {
			err = errors.New("the test fails without a mutant\n" + o.output)
		}
		if err != nil {
			return nil, fmt.Errorf("%s of %s: %w", m.Function, m.Package, err)
		}
		usual[m.test] = max(o.took, 1)
	}
	trials := make([]trial, len(mutants))
	var group errgroup.Group
	group.SetLimit(max(h.atOnce, 1))
	for i, m := range mutants {
		group.Go(func() error {
			t := h.try(ctx, m, h.timeout+slowdown*usual[m.test])
			if ctx.Err() != nil {
				return ctx.Err()
			}
			trials[i] = t
			_, err := fmt.Fprintf(w, "%-14s%7.2f s  %-36s %s\n", t.verdict(), t.Seconds, m.Name, m.What)
			return err
		})
	}
	return trials, group.Wait()
}

// try runs the test of a mutant with the mutant in the code.
func (h hunter) try(ctx context.Context, m mutant, timeout time.Duration) trial {
	t := trial{mutant: m}
	files, err := m.mutated(h.root)
	var o outcome
	if err == nil {
		o, err = h.run(ctx, m.test, files, timeout)
	}
	if err != nil {
		t.Error = err.Error()
		return t
	}
	t.Killed, t.Hung, t.Seconds = !o.passed, strings.Contains(o.output, "panic: test timed out"), o.took.Seconds()
	return t
}

// outcome is the result of a test that ran.
type outcome struct {
	passed bool
	took   time.Duration // until the first test or subtest failed, or until the end
	output string
}

// run runs a test with some files replaced. It returns an error if the test does not run.
func (h hunter) run(ctx context.Context, t test, files map[string]string, timeout time.Duration) (o outcome, err error) {
	dir, err := os.MkdirTemp("", "mutant-")
	if err != nil {
		return o, err
	}
	defer os.RemoveAll(dir)
	overlay, err := writeOverlay(h.root, dir, files)
	if err != nil {
		return o, err
	}
	args := []string{"test", "-json", "-vet=off", "-count=1", "-failfast", "-ldflags=-s -w", "-overlay", overlay,
		"-timeout", timeout.String(), "-run", "^" + t.Function + "$", t.Package}
	if t.Kind == simTest {
		args = append(args, "-args", "-seeds", "300", "-once")
	}
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = h.root
	cmd.Stderr = os.Stderr
	events, err := cmd.Output()
	if ctx.Err() != nil {
		return o, ctx.Err()
	}
	o, ran := outcomeOf(t.Function, events)
	if o.passed = err == nil; !ran {
		return o, errors.Join(errors.New("the test did not run\n"+o.output), err)
	}
	return o, nil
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
