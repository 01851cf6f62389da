package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/coordd/coordd/e2e/trial"
)

// try runs a trial whose context ends with it. So its servers, connections and goroutines end too.
func try(ctx context.Context, do func(t *trial.T)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return trial.Run(ctx, do)
}

// apart measures in a trial of its own: all that the measurement starts has ended afterwards.
func (m measure) apart(t *trial.T, s *side, d time.Duration) (r result) {
	t.Check(try(t, func(t *trial.T) { r = m(t, s, d) }))
	return r
}

// together calls do for each number below n, up to 100 at a time, and returns the first error.
func together(n int, do func(i int) error) error {
	var g errgroup.Group
	g.SetLimit(100)
	for i := range n {
		g.Go(func() error { return do(i) })
	}
	return g.Wait()
}

// tempDir returns a new folder, which ends with the trial.
func tempDir(t *trial.T) string {
	dir, err := os.MkdirTemp("", "coordd-bench-")
	t.Check(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// command runs a program. The error contains its output.
func command(ctx context.Context, name string, args ...string) error {
	if out, err := exec.CommandContext(ctx, name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, args[0], err, out)
	}
	return nil
}
